//! The advice on a damaged datastore that needs this host's files.

use crate::collector::etcd_files::{EtcdMembership, EtcdSurvey};
use crate::decision::classify::Finding;
use crate::decision::datastore::advise_on_damaged_etcd;
use crate::settings::rules::ETCD_DAMAGED_RULE;
use std::path::Path;

/// Fits the advice for a damaged etcd to the files of this host's `k3s.service`, if they can be read.
pub fn advise_from_local_files(finding: &mut Finding) {
    if finding.row == ETCD_DAMAGED_RULE
        && let Ok(setup) = crate::settings::discovery::discover(Path::new("/"), "k3s.service")
    {
        let survey = EtcdSurvey::new(&setup.data_dir, &setup.etcd, EtcdMembership::read(&setup.data_dir));
        advise_on_damaged_etcd(finding, &survey);
    }
}
