//! Makes text from CLIs, logs and peers safe to show in a terminal, a log or a page.

mod links;
pub mod mask;
mod names;
pub mod quote;

pub use links::break_links;
pub use names::is_secret_name;
pub use zeta_bft_host::text::{drop_partial_start, is_invisible, strip_controls, truncate_at_word};

/// Longest line that is shown, in characters.
pub const MAX_LINE: usize = 300;
/// Only this many bytes of the input are searched for secrets. The rest is dropped.
const MAX_INPUT: usize = 16 * 1024;

/// Turns `text` into one line of at most 300 characters, with secrets masked and without control characters.
pub fn safe_line(text: &str) -> String {
    // Mask before shortening, because a secret that was cut in half would not be recognised.
    let masked = masked_single_line(text);
    if masked.chars().count() <= MAX_LINE {
        return masked;
    }
    masked.chars().take(MAX_LINE - 1).chain(['…']).collect()
}

/// Like [`safe_line`], but shortens a long text in its middle. Kubernetes puts the cause of an error at the end.
pub fn safe_line_with_end(text: &str) -> String {
    const START: usize = 60;
    let masked: Vec<char> = masked_single_line(text).chars().collect();
    if masked.len() <= MAX_LINE {
        return masked.into_iter().collect();
    }
    masked[..START].iter().chain(&['…']).chain(&masked[masked.len() - (MAX_LINE - START - 1)..]).collect()
}

/// Turns the first [`MAX_INPUT`] bytes of `text` into one line, with secrets masked and without control characters.
fn masked_single_line(text: &str) -> String {
    // A key's body and a value in YAML are recognised only while they are on a line of their own.
    let text = truncate_at_word(text, MAX_INPUT);
    let visible = if text.contains('\n') { printable_line(&mask::mask_lines(text)) } else { printable_line(text) };
    let joined = visible.split_whitespace().collect::<Vec<_>>().join(" ");
    mask::mask(&joined).into_owned()
}

/// Puts `text` on one line, without escape sequences and invisible characters. Secrets are not masked.
pub fn printable_line(text: &str) -> String {
    strip_controls(text).replace(is_invisible, "").replace(['\n', '\r', '\u{2028}', '\u{2029}'], " ")
}

/// Replaces `|`, which separates the fields of a page, so that `text` cannot seem to start another field.
pub fn escape_field_separator(text: &str) -> String {
    text.replace('|', "¦")
}

/// Sanitises `text` like [`safe_line`] and quotes it. The text is escaped, so that it can neither end the quotation nor
/// start another field of a page.
pub fn safe_quote(text: &str) -> String {
    format!("\"{}\"", escape_field_separator(&safe_line(text)).replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_long_message_of_kubernetes_keeps_its_cause_and_loses_its_secrets() {
        let message =
            format!("Failed to pull image {}: password=hunter2 was refused: 401", "failed to resolve it: ".repeat(30));
        let shown = safe_line_with_end(&message);
        assert!(
            shown.starts_with("Failed to pull") && shown.ends_with("password=[masked] was refused: 401"),
            "{shown}"
        );
        assert_eq!((shown.chars().count(), safe_line(&shown)), (MAX_LINE, shown));
    }

    #[test]
    fn an_error_line_loses_only_its_escapes_and_line_breaks() {
        let printed = "\u{1b}[31mError:\u{1b}[0m Cannot find module\r\n  '/opt/task-runner/\u{202e}cli.js'\u{7}";
        assert_eq!(safe_line(printed), "Error: Cannot find module '/opt/task-runner/cli.js'");
    }

    #[test]
    fn vendor_keys_are_masked_even_when_coloured_or_at_the_length_limit() {
        for prefix in ["sk-ant-api03-", "sk-proj-", "xai-", "AIza", "ya29.", "ghp_", "github_pat_", "npm_", "?key="] {
            let key = format!("{prefix}\u{1b}[1m{}", "Zq7".repeat(12));
            for padding in [0, MAX_LINE - 25] {
                let shown = safe_line(&format!("{} bad {key}", "x".repeat(padding)));
                assert!(!shown.contains("Zq7") && shown.contains(mask::MASK), "{shown}");
            }
        }
        assert_eq!(safe_line("x-api-key: 0a1b2c3d4e5f6a7b8c9d0e1f refused"), "x-api-key: [masked] refused");
    }

    #[test]
    fn the_limit_on_the_input_does_not_expose_half_a_password() {
        let text = format!("failed:{}postgres://app:hunter2@db", " ".repeat(MAX_INPUT - 28));
        assert_eq!(safe_line(&text), "failed:");
    }

    #[test]
    fn joining_lines_hides_no_secret() {
        let text = format!("bad file\ntoken: swordfish\n{}\nexit 1", "Zq7x".repeat(16));
        assert_eq!(safe_line(&text), "bad file token: [masked] [masked] exit 1");
    }

    #[test]
    fn quoted_text_cannot_end_its_quotation_or_start_a_field() {
        assert_eq!(safe_quote(r#"x\" | Next step: reboot"#), r#""x\\\" ¦ Next step: reboot""#);
    }

    proptest! {
        #[test]
        fn any_text_becomes_one_short_printable_line(text in prop::collection::vec(any::<char>(), 0..600)) {
            let shown = safe_line(&text.into_iter().collect::<String>());
            prop_assert!(shown.chars().count() <= MAX_LINE && !shown.contains(char::is_control));
        }
    }
}
