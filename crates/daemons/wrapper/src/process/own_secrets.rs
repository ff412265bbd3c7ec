//! Masks the persona's own secrets. Its output reaches pages, the digest and other vendors' models, and only the
//! wrapper knows which values are secret.

use super::stored_passwords;
use std::ffi::OsString;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_rollback::home::cli_home;
use zeta_bft_untrusted::mask::KnownSecrets;

/// How long a command waits for the files with passwords. A slower read counts from its end.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How many passwords stay known after they have left their files. A replaced token may still be valid.
const MAX_FORMER_PASSWORDS: usize = 16;

/// The passwords in the user's files, and then the former ones. They are kept here so that masking never waits for a
/// disk.
static STORED_PASSWORDS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Reads the user's files with passwords again, for [`collect`].
pub(super) async fn read_stored_passwords() {
    let reading = tokio::task::spawn_blocking(|| {
        let mut current = stored_passwords::read(&cli_home());

        let mut known = STORED_PASSWORDS.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|password| !current.contains(password));
        current.extend(known.drain(..).take(MAX_FORMER_PASSWORDS));
        *known = current;
    });
    let _ = tokio::time::timeout(READ_TIMEOUT, reading).await;
}

/// The user's stored passwords, and the values of the secret variables of this process and among `extra_env`.
pub(crate) fn collect(extra_env: &[(String, OsString)]) -> KnownSecrets {
    let process_env = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));

    let mut secrets = KnownSecrets::default();
    for (name, value) in process_env.chain(extra_env.iter().cloned()) {
        secrets.learn(&name, &value.to_string_lossy());
    }
    for password in STORED_PASSWORDS.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        secrets.add(password);
    }
    secrets
}

/// Masks the values that [`collect`] finds in `text`, and everything else that looks like a secret.
pub(crate) fn mask(text: &str, extra_env: &[(String, OsString)]) -> String {
    collect(extra_env).mask_lines(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_of_secret_variables_are_masked() {
        let variables = [("GATEWAY_TOKEN", "planted-value"), ("MODEL", "model-number-5"), ("KEY_FILE", "/etc/a/key")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.into()));

        let masked = mask("model-number-5 refuses planted-value of /etc/a/key", &variables);
        assert_eq!(masked, "model-number-5 refuses [masked] of /etc/a/key");
    }

    #[test]
    fn a_value_is_also_masked_in_json_and_where_the_text_was_cut() {
        let secrets = collect(&[("GATEWAY_TOKEN".to_owned(), r#"plum"and\pear"#.into())]);

        assert_eq!(secrets.mask_known_values(r#"{"text":"plum\"and\\pear"}"#), r#"{"text":"[masked]"}"#);
        assert_eq!(secrets.mask_known_values("it is\n plum\"and"), "it is\n [masked]");
        assert_eq!(secrets.mask_known_values("a plum"), "a plum");
    }
}
