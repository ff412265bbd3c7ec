//! Decides whether a command may be printed and stored in the world-readable configuration.
//!
//! Doubtful cases count as secret, because a false positive only means that the command must go into a private script.

use zeta_bft_untrusted::is_secret_name;
use zeta_bft_untrusted::mask::mask;

/// Text is treated as a secret key if it mixes letters and digits for at least this many characters in a row.
const MIN_KEY_LENGTH: usize = 16;

/// Whether a command line has a known form of secret, a name that suggests one, or text that looks like a random key.
pub(super) fn may_hold_secret(words: &[String]) -> bool {
    let line = words.join(" ");
    let is_random =
        |run: &str| run.len() >= MIN_KEY_LENGTH && run.contains(char::is_numeric) && run.contains(char::is_alphabetic);
    let names_secret = |word: &String| match word.rsplit_once(['=', ':']) {
        // Matches forms such as `env NAME=value`, `--api-key=value` and `{"token": ...}`.
        Some((name, _)) => {
            name.split(['=', ':', ',', ' ']).any(is_secret_name)
                || name.chars().all(|c| c.is_ascii_uppercase() || c == '_')
        }
        None => word.starts_with('-') && is_secret_name(word),
    };
    mask(&line) != line
        || words.iter().any(names_secret)
        || line.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random)
}
