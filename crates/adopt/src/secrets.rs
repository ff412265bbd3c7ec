//! Decides whether a command may be printed and stored in the world-readable configuration.
//!
//! Doubtful cases count as secret, because a false positive only means that the command must go into a private script.

use zeta_bft_untrusted::mask::mask;

const SECRET_NAMES: [&str; 8] = ["key", "token", "secret", "pass", "auth", "cred", "header", "cookie"];
/// Text is treated as a secret key if it mixes letters and digits for at least this many characters in a row.
const RANDOM_LENGTH: usize = 16;

/// Whether the name of an option or variable suggests a secret value.
pub(super) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace("bypass", "");
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

pub(super) fn may_hold_secret(words: &[String]) -> bool {
    let line = words.join(" ");
    let is_random =
        |run: &str| run.len() >= RANDOM_LENGTH && run.contains(char::is_numeric) && run.contains(char::is_alphabetic);
    let names_secret = |word: &String| match word.rsplit_once(['=', ':']) {
        // Matches forms such as `env NAME=value`, `--api-key=value` and `{"token": ...}`.
        Some((name, _)) => is_secret_name(name) || name.chars().all(|c| c.is_ascii_uppercase() || c == '_'),
        None => word.starts_with('-') && is_secret_name(word),
    };
    mask(&line) != line
        || words.iter().any(names_secret)
        || line.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random)
}
