//! Decides who may restore a damaged file.
//!
//! The operator must edit a file that belongs to another user, or one that does not parse and seems to have a new deny
//! rule.

use super::diagnosis::FileDiagnosis;
use super::git;
use super::state::{ApprovalReason, Remedy, TrackedFile};
use rustix::fs::{Access, access};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use zeta_bft_harness::settings_files::SettingsFile;

/// Decides what it takes to repair a damaged file, and the reason for caution if that is the operator's approval.
pub(super) fn choose_remedy(
    file: &SettingsFile,
    tracked: &TrackedFile,
    diagnosis: &FileDiagnosis,
) -> (Remedy, Option<ApprovalReason>) {
    let may_drop_rule = !file.is_cli_state && diagnosis.may_drop_denial;
    if may_drop_rule || diagnosis.repaired_content.is_none() || !is_replaceable(&file.path) {
        return (Remedy::Edit, None);
    }

    let may_be_deliberate = !file.is_cli_state && tracked.was_edited_outside;
    if diagnosis.may_loosen {
        (Remedy::Approval, Some(ApprovalReason::MayLoosen))
    } else if file.is_shared || git::is_tracked(&file.path) {
        (Remedy::Approval, Some(ApprovalReason::Shared))
    } else if may_be_deliberate || tracked.was_put_back || file.path.is_symlink() {
        (Remedy::Approval, None)
    } else {
        (Remedy::Votes, None)
    }
}

/// Whether this user owns the file, if it exists, and can write to its directory.
fn is_replaceable(path: &Path) -> bool {
    let is_writable = |dir: &Path| access(dir, Access::WRITE_OK).is_ok();
    let Ok(real) = path.canonicalize() else {
        return !path.is_symlink() && path.ancestors().find(|dir| dir.exists()).is_some_and(is_writable);
    };

    let is_own = real.metadata().is_ok_and(|meta| meta.uid() == rustix::process::geteuid().as_raw());
    is_own && real.parent().is_some_and(is_writable)
}
