//! Decides whether a hook's script is damaged. Restoring the script keeps the hook in force; removing the hook would not.

use super::diagnosis::Diagnosis;
use super::hooks::{HookScript, Script};
use super::state::RunBit;
use zeta_bft_published::settings_note::Damage;

impl HookScript {
    /// Finds damage that needs no failed tick as proof. `good` is the script's copy.
    pub fn diagnose(&self, good: &[u8], content: &[u8], run_bit: RunBit) -> Option<Diagnosis> {
        if run_bit == RunBit::Lost {
            let may_loosen = content != good && self.suspect(good, content).may_loosen;
            let missing = vec![self.file.clone()];
            return Some(Diagnosis { missing, may_loosen, ..self.replacement(Damage::Script, good) });
        }
        self.file.path().symlink_metadata().is_err().then(|| self.replacement(Damage::Script, good))
    }

    /// The state of the run bit, given its state at the last check.
    pub fn run_bit(&self, before: RunBit) -> RunBit {
        match &self.file {
            Script::Executed(_) if self.is_guard && self.file.can_start() => RunBit::Set,
            Script::Executed(path) if self.is_guard && path.exists() && before != RunBit::Unseen => RunBit::Lost,
            _ => RunBit::Unseen,
        }
    }

    /// Prepares to try the copy. A changed script that can run may be a stricter guard.
    pub fn suspect(&self, good: &[u8], content: &[u8]) -> Diagnosis {
        if self.has_syntax_error(content) {
            self.replacement(Damage::Script, good)
        } else {
            Diagnosis { may_loosen: true, ..self.replacement(Damage::Changed, good) }
        }
    }

    fn replacement(&self, damage: Damage, good: &[u8]) -> Diagnosis {
        Diagnosis { lacks_restriction: self.is_guard, ..Diagnosis::new(damage, Some(good.to_vec())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_guard_without_its_run_bit_is_not_replaced_unasked() {
        let script = HookScript { file: Script::Executed("/no/guard".into()), interpreter: None, is_guard: true };
        let may_loosen = |content: &[u8]| script.diagnose(b"deny a", content, RunBit::Lost).unwrap().may_loosen;

        assert!(!may_loosen(b"deny a"));
        assert!(may_loosen(b"deny a; deny b"));
    }
}
