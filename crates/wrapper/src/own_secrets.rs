//! Masks the persona's own secrets in an error line. The line reaches pages and other vendors' models, and only the
//! wrapper knows these values.

use std::cmp::Reverse;
use std::ffi::OsString;

/// A variable is secret if one of the words in its name ends like this.
const SECRET_WORDS: [&str; 9] =
    ["TOKEN", "KEY", "SECRET", "PASSWORD", "PASSWD", "PASS", "PAT", "CREDENTIALS", "HEADERS"];
/// A shorter value would also match ordinary words.
const MIN_LENGTH: usize = 8;

/// Masks the secret variables of this process, and those among `extra`.
pub(crate) fn mask(line: String, extra: &[(String, OsString)]) -> String {
    let own = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    let secret = own.chain(extra.iter().cloned()).filter(|(name, _)| is_secret(name));

    let mut values: Vec<_> = secret.filter_map(|(_, value)| value.into_string().ok()).collect();
    values.retain(|value| value.len() >= MIN_LENGTH && !value.starts_with('/'));
    values.sort_by_key(|value| Reverse(value.len()));
    values.iter().fold(line, |line, value| line.replace(value, "[masked]"))
}

fn is_secret(name: &str) -> bool {
    name.to_ascii_uppercase().split('_').any(|word| SECRET_WORDS.iter().any(|secret| word.ends_with(secret)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_of_secret_variables_are_masked() {
        let variables = [("GATEWAY_TOKEN", "planted-value"), ("MODEL", "model-number-5"), ("KEY_FILE", "/etc/a/key")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.into()));

        let masked = mask("model-number-5 refuses planted-value of /etc/a/key".to_owned(), &variables);
        assert_eq!(masked, "model-number-5 refuses [masked] of /etc/a/key");
    }
}
