//! The advice on a damaged datastore that needs this host's files.

use crate::collector::etcd_files::{Membership, Survey};
use crate::decision::classify::Finding;
use crate::decision::datastore::advise;
use crate::settings::rules::ETCD_DAMAGED;
use std::path::Path;

/// Fits the advice for a damaged etcd to the files of this host's `k3s.service`, if they can be read.
pub fn advise_from_local_files(finding: &mut Finding) {
    if finding.row == ETCD_DAMAGED
        && let Ok(setup) = crate::settings::discovery::discover(Path::new("/"), "k3s.service")
    {
        let survey = Survey::new(&setup.data_dir, &setup.etcd, Membership::read(&setup.data_dir));
        advise(finding, &survey);
    }
}
