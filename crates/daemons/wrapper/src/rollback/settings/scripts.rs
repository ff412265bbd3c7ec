//! Decides whether a hook's script is damaged. Restoring the script keeps the hook in force; removing the hook would not.

use super::diagnosis::Diagnosis;
use super::hooks::HookScript;
use zeta_bft_published::settings_note::Damage;

impl HookScript {
    /// Finds damage that needs no failed tick as proof. `good` is the script's copy.
    pub fn diagnose(&self, good: &[u8]) -> Option<Diagnosis> {
        self.file.path().symlink_metadata().is_err().then(|| replacement(Damage::Script, good))
    }

    /// Prepares to try the copy. A changed script that can run may be a stricter guard.
    pub fn suspect(&self, good: &[u8], content: &[u8]) -> Diagnosis {
        if self.has_syntax_error(content) {
            replacement(Damage::Script, good)
        } else {
            Diagnosis { may_loosen: true, ..replacement(Damage::Changed, good) }
        }
    }
}

fn replacement(damage: Damage, good: &[u8]) -> Diagnosis {
    Diagnosis { lacks_restriction: true, ..Diagnosis::new(damage, Some(good.to_vec())) }
}
