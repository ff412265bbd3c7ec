//! Extends a restore to the persona's other files. The tick that damaged one file may have loosened another, and the
//! restore would let the persona work again without that restriction.

use super::diagnosis::Diagnosis;
use super::state::{Caution, Finding, Remedy, State, Tracked};
use super::trial::{Trial, changed_content};
use super::watched::{Role, Watched};
use zeta_bft_published::settings_note::Damage;

impl Trial {
    /// Makes an unattended restore bring back the restrictions that other files have lost. If one of those files needs
    /// the operator, so does the whole restore. Call this whenever the findings or the files may have changed.
    pub(super) fn include_loosened_files(&self, state: &mut State, files: &[Watched]) {
        state.files.values_mut().for_each(undo_inclusion);
        let unattended = state.findings().find(|finding| finding.remedy == Remedy::Votes);
        let Some(suspicion) = unattended.map(|finding| finding.suspicion) else { return };

        let mut needs_operator = false;
        for watched in files.iter().filter(|it| !it.file.is_state) {
            let Some(tracked) = state.files.get_mut(&watched.file.path) else { continue };
            if tracked.finding.is_none()
                && let Some(diagnosis) = self.loosening(watched, tracked)
            {
                let finding = self.prepare(watched, tracked, diagnosis);
                tracked.finding = Some(Finding { suspicion, is_only_loosened: true, ..finding });
            }
            needs_operator |= tracked.finding.as_ref().is_some_and(stays_loosened);
        }

        if needs_operator {
            let findings = state.files.values_mut().filter_map(|tracked| tracked.finding.as_mut());
            for finding in findings.filter(|finding| finding.remedy == Remedy::Votes) {
                finding.remedy = Remedy::Approval;
                finding.caution = Some(Caution::OtherFileLoosened);
            }
        }
    }

    /// `None` if the file has every restriction of its good copy, or if a commit has changed it.
    fn loosening(&self, watched: &Watched, tracked: &Tracked) -> Option<Diagnosis> {
        let baseline = self.baseline(watched)?;
        let content =
            changed_content(watched, tracked, &baseline).filter(|_| !tracked.is_committed(&watched.file.path))?;

        match &watched.role {
            Role::Settings => baseline.tighten(&content),
            Role::Script(script) => script.is_guard.then(|| script.suspect(&baseline.good, &content)),
            Role::UnusedScript => None,
        }
    }
}

fn undo_inclusion(tracked: &mut Tracked) {
    tracked.finding.take_if(|finding| finding.is_only_loosened);
    if let Some(finding) = tracked.finding.as_mut().filter(|it| it.caution == Some(Caution::OtherFileLoosened)) {
        finding.remedy = Remedy::Votes;
        finding.caution = None;
    }
}

/// Whether the file lacks a restriction that only the operator can bring back. A CLI may ignore a file that does not parse.
fn stays_loosened(finding: &Finding) -> bool {
    finding.remedy > Remedy::Votes && (finding.lacks_restriction || finding.damage == Damage::Syntax)
}
