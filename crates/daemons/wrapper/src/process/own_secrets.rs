//! The persona's own secrets. Its error lines and diagnoses reach pages and other vendors' models, and only the wrapper
//! knows these values.

use std::ffi::OsString;
use zeta_bft_untrusted::mask::Secrets;

/// Masks `text`, including the values of the secret variables of this process and of those among `extra`.
pub(crate) fn mask(text: &str, extra: &[(String, OsString)]) -> String {
    let own = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));

    let mut secrets = Secrets::default();
    for (name, value) in own.chain(extra.iter().cloned()) {
        secrets.learn(&name, &value.to_string_lossy());
    }
    secrets.mask_lines(text)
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
}
