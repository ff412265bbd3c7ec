//! Extends a restore to the persona's other files. The tick that damaged one file may have loosened another, and the
//! restore would let the persona work again without that restriction.

use super::diagnosis::FileDiagnosis;
use super::state::{ApprovalReason, DamageFinding, Remedy, SettingsState, TrackedFile};
use super::trial::{SettingsTracker, changed_content};
use super::watched::{FileRole, WatchedFile};
use zeta_bft_published::settings_note::SettingsDamage;

impl SettingsTracker {
    /// Makes an unattended restore bring back the restrictions that other files have lost. If one of those files needs
    /// the operator, so does the whole restore. Call this whenever the findings or the files may have changed.
    pub(super) fn include_loosened_files(&self, state: &mut SettingsState, files: &[WatchedFile]) {
        state.files.values_mut().for_each(reset_loosened_finding);
        let unattended = state.findings().find(|finding| finding.remedy == Remedy::Votes);
        let Some(suspicion) = unattended.map(|finding| finding.suspicion) else { return };

        let mut needs_operator = false;
        for watched in files.iter().filter(|watched| !watched.file.is_cli_state) {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            if tracked.finding.is_none()
                && let Some(diagnosis) = self.diagnose_loosening(watched, tracked)
            {
                let finding = self.build_finding(watched, tracked, diagnosis);
                tracked.finding = Some(DamageFinding { suspicion, is_only_loosened: true, ..finding });
            }
            needs_operator |= tracked.finding.as_ref().is_some_and(stays_loosened);
        }

        if needs_operator {
            let findings = state.files.values_mut().filter_map(|tracked| tracked.finding.as_mut());
            for finding in findings.filter(|finding| finding.remedy == Remedy::Votes) {
                finding.remedy = Remedy::Approval;
                finding.caution = Some(ApprovalReason::OtherFileLoosened);
            }
        }
    }

    /// Prepares to bring back the restrictions that a file has lost. Returns `None` if the file has every restriction
    /// of its good copy, or if a commit has changed it.
    fn diagnose_loosening(&self, watched: &WatchedFile, tracked: &TrackedFile) -> Option<FileDiagnosis> {
        let baseline = self.read_baseline(watched)?;
        let content = changed_content(watched, tracked, &baseline)?;
        if tracked.is_committed(&watched.file.path) {
            return None;
        }

        match &watched.role {
            FileRole::Settings => baseline.prepare_tightening(&content),
            FileRole::Script(script) if script.runs_before_tool => {
                Some(script.diagnose_suspect(&baseline.good, &content))
            }
            FileRole::Script(_) | FileRole::UnusedScript => None,
        }
    }
}

/// Undoes what an earlier call of `include_loosened_files` did to this file's finding.
fn reset_loosened_finding(tracked: &mut TrackedFile) {
    tracked.finding.take_if(|finding| finding.is_only_loosened);
    if let Some(finding) = &mut tracked.finding
        && finding.caution == Some(ApprovalReason::OtherFileLoosened)
    {
        finding.remedy = Remedy::Votes;
        finding.caution = None;
    }
}

/// Whether the file lacks a restriction that only the operator can bring back. A file that does not parse counts too,
/// because a CLI may ignore it.
fn stays_loosened(finding: &DamageFinding) -> bool {
    finding.remedy > Remedy::Votes && (finding.lacks_restriction || finding.damage == SettingsDamage::Syntax)
}
