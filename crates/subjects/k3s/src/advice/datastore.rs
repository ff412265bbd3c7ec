//! The advice on a damaged datastore that needs more than a sample: the record of changes, or this host's files.

use super::changes::Changes;
use super::changes::record::Record;
use crate::collector::etcd_files::{Membership, Survey};
use crate::decision::classify::Finding;
use crate::decision::datastore::advise;
use crate::settings::rules::{ETCD_DAMAGED, is_damage};
use std::path::Path;

/// The changes that may have caused `finding`. On another file system, the real datastore may be intact.
pub(crate) fn weigh_changes(record: &Record, finding: &Finding) -> Option<Changes> {
    let changes = record.changes_for(&format!("{} {}", finding.row, finding.detail))?;
    Some(if record.has_untried_volume() { changes } else { withdraw_rollback(changes, finding) })
}

/// Withdraws the advice to undo `changes` if the datastore is damaged, because no rollback repairs that.
pub fn withdraw_rollback(changes: Changes, finding: &Finding) -> Changes {
    if !is_damage(&finding.row) {
        return changes;
    }

    let way_back = "None. Undoing a change does not repair a damaged datastore.".to_owned();
    Changes { way_back, has_new_binary: false, ..changes }
}

/// Fits the advice for a damaged etcd to the files of this host's `k3s.service`, if they can be read.
pub fn advise_from_local_files(finding: &mut Finding) {
    if finding.row == ETCD_DAMAGED
        && let Ok(setup) = crate::settings::discovery::discover(Path::new("/"), "k3s.service")
    {
        let survey = Survey::new(&setup.data_dir, &setup.etcd, Membership::read(&setup.data_dir));
        advise(finding, &survey);
    }
}
