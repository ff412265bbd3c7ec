//! Decides whether a hook's script is damaged. The repair restores the script, because that keeps the hook in force.

use super::diagnosis::FileDiagnosis;
use super::hooks::{HookScript, ScriptFile};
use super::state::RunBit;
use zeta_bft_published::settings_note::SettingsDamage;

impl HookScript {
    /// Finds damage that needs no failed tick as proof: the script has lost its execute permission, or is missing.
    /// `good` is the script's copy.
    pub fn diagnose(&self, good: &[u8], content: &[u8], run_bit: RunBit) -> Option<FileDiagnosis> {
        if run_bit == RunBit::Lost {
            let may_loosen = content != good && self.diagnose_suspect(good, content).may_loosen;
            let missing = vec![self.file.clone()];
            return Some(FileDiagnosis {
                broken_scripts: missing,
                may_loosen,
                ..self.diagnosis_from_copy(SettingsDamage::Script, good)
            });
        }

        let is_missing = self.file.path().symlink_metadata().is_err();
        is_missing.then(|| self.diagnosis_from_copy(SettingsDamage::Script, good))
    }

    /// The state of the script's execute permission, given its state at the last check.
    pub(crate) fn current_run_bit(&self, before: RunBit) -> RunBit {
        match &self.file {
            ScriptFile::Executed(_) if self.runs_before_tool && self.file.can_start() => RunBit::Set,
            ScriptFile::Executed(path) if self.runs_before_tool && path.exists() && before != RunBit::Unseen => {
                RunBit::Lost
            }
            _ => RunBit::Unseen,
        }
    }

    /// Prepares to try the `good` copy in place of a changed script. If the changed one has no syntax error, it may be
    /// a stricter guard, so the copy may loosen it.
    pub(crate) fn diagnose_suspect(&self, good: &[u8], content: &[u8]) -> FileDiagnosis {
        if self.has_syntax_error(content) {
            self.diagnosis_from_copy(SettingsDamage::Script, good)
        } else {
            FileDiagnosis { may_loosen: true, ..self.diagnosis_from_copy(SettingsDamage::Changed, good) }
        }
    }

    /// The diagnosis whose repair replaces the script with its `good` copy.
    fn diagnosis_from_copy(&self, damage: SettingsDamage, good: &[u8]) -> FileDiagnosis {
        FileDiagnosis { lacks_restriction: self.runs_before_tool, ..FileDiagnosis::new(damage, Some(good.to_vec())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_guard_without_its_run_bit_is_not_replaced_unasked() {
        let script =
            HookScript { file: ScriptFile::Executed("/no/guard".into()), interpreter: None, runs_before_tool: true };
        let may_loosen = |content: &[u8]| script.diagnose(b"deny a", content, RunBit::Lost).unwrap().may_loosen;

        assert!(!may_loosen(b"deny a"));
        assert!(may_loosen(b"deny a; deny b"));
    }
}
