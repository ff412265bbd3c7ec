//! Extends a restore to the persona's other files. The tick that damaged one file may have loosened another, and the
//! restore would let the persona work again without that restriction.

use super::diagnosis::Diagnosis;
use super::state::{Caution, Finding, Remedy, State, Tracked};
use super::trial::{Trial, changed_content};
use super::watched::{Role, Watched};
use crate::rollback::error::RollbackError;
use zeta_bft_status::settings_note::Damage;

impl Trial {
    /// Makes an unattended restore bring back every restriction that the persona's own ticks removed. If one of those
    /// files needs the operator, so does the whole restore.
    pub(super) fn include_loosened_files(&self, state: &mut State, files: &[Watched]) -> Result<(), RollbackError> {
        let unattended = state.findings().find(|finding| finding.remedy == Remedy::Votes);
        let Some(suspicion) = unattended.map(|finding| finding.suspicion) else { return Ok(()) };
        let mut needs_operator = false;

        for watched in files.iter().filter(|it| !it.file.is_state) {
            let tracked = state.files.get_mut(&watched.file.path).filter(|it| !it.was_edited_outside);
            let Some(tracked) = tracked else { continue };

            if tracked.finding.is_none()
                && let Some(diagnosis) = self.loosening(watched, tracked)
            {
                tracked.finding = Some(Finding { suspicion, ..self.prepare(watched, tracked, diagnosis)? });
            }
            needs_operator |= tracked.finding.as_ref().is_some_and(stays_loosened);
        }

        if needs_operator {
            let findings = state.files.values_mut().filter_map(|tracked| tracked.finding.as_mut());
            for finding in findings.filter(|finding| finding.remedy == Remedy::Votes) {
                finding.remedy = Remedy::Approval;
                finding.caution = Some(Caution::MayLoosen);
            }
        }
        Ok(())
    }

    /// `None` if the file has every restriction of its good copy.
    fn loosening(&self, watched: &Watched, tracked: &Tracked) -> Option<Diagnosis> {
        let baseline = self.baseline(watched)?;
        let content = changed_content(watched, tracked, &baseline)?;

        match &watched.role {
            Role::Settings => baseline.tighten(&content),
            Role::Script(script) => Some(script.suspect(&baseline.good, &content)).filter(|it| it.may_loosen),
            Role::UnusedScript => None,
        }
    }
}

/// Whether the file lacks a restriction that only the operator can bring back. A CLI may ignore a file that does not parse.
fn stays_loosened(finding: &Finding) -> bool {
    finding.remedy > Remedy::Votes && (finding.lacks_restriction || finding.damage == Damage::Syntax)
}
