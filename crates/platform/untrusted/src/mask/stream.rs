//! Masks a program's output while it is being read.

use super::{KnownSecrets, MultilineMasker};
use crate::{printable_line, truncate_at_word};
use std::sync::Arc;

/// The most bytes that are kept of one line. It is cut and not split, because half a secret would not be recognised.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// Turns a stream of bytes into masked lines without control characters. How the stream is split into reads makes no
/// difference, because a line is masked only when it is whole.
pub struct StreamMasker {
    secrets: Arc<KnownSecrets>,
    continuations: MultilineMasker,
    /// The start of the unfinished line. It has one byte more than [`MAX_LINE_BYTES`] if the line is too long.
    line: Vec<u8>,
    follows_carriage_return: bool,
}

impl StreamMasker {
    pub fn new(secrets: Arc<KnownSecrets>) -> Self {
        Self { secrets, continuations: MultilineMasker::default(), line: Vec::new(), follows_carriage_return: false }
    }

    /// Adds one byte, and returns the line that it ends. A carriage return ends a line too.
    pub fn push(&mut self, byte: u8) -> Option<String> {
        let follows_carriage_return = std::mem::replace(&mut self.follows_carriage_return, byte == b'\r');
        match byte {
            b'\n' if follows_carriage_return => None,
            b'\n' => Some(self.take_line()),
            b'\r' => self.finish_line(),
            _ => {
                if self.line.len() <= MAX_LINE_BYTES {
                    self.line.push(byte);
                }
                None
            }
        }
    }

    /// Returns the unfinished line, if there is one.
    pub fn finish_line(&mut self) -> Option<String> {
        if self.line.is_empty() { None } else { Some(self.take_line()) }
    }

    fn take_line(&mut self) -> String {
        let bytes = std::mem::take(&mut self.line);
        let text = String::from_utf8_lossy(&bytes);
        let kept = truncate_at_word(&text, MAX_LINE_BYTES);

        let line = self.secrets.mask_known_values(&printable_line(kept));
        let masked = self.secrets.mask(&self.continuations.mask_continuation(&line));
        if kept.len() < text.len() { format!("{masked} […]") } else { masked }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked_lines(stream: &str) -> Vec<String> {
        let mut secrets = KnownSecrets::default();
        secrets.learn("TOKEN", "plum and pear");

        let mut masker = StreamMasker::new(Arc::new(secrets));
        let mut lines: Vec<_> = stream.bytes().filter_map(|byte| masker.push(byte)).collect();
        lines.extend(masker.finish_line());
        lines
    }

    #[test]
    fn every_kind_of_secret_is_masked_in_a_stream() {
        for (stream, expected) in [
            ("it is plum and pear\n", &["it is [masked]"][..]),
            ("it is plum \u{1b}[1mand\u{200b} pear\n", &["it is [masked]"]),
            ("killed at plum and p", &["killed at [masked]"]),
            ("https://otto:hunter2@git\r\n\nok", &["https://[masked]@git", "", "ok"]),
            ("password:\n  swordfish\nok\n", &["password:", "  [masked]", "ok"]),
        ] {
            assert_eq!(masked_lines(stream), expected, "{stream:?}");
        }
    }

    #[test]
    fn a_line_has_no_character_that_could_hide_a_part_of_it() {
        assert_eq!(masked_lines("rm -rf #\r\u{202e}git\u{9b} status\u{2028}ok"), ["rm -rf #", "git status ok"]);
    }

    #[test]
    fn the_cut_of_a_long_line_exposes_no_part_of_a_secret() {
        for (secret, telling_part) in [("plum and pear", "plum and"), ("https://otto:hunter2@git", "hunt")] {
            for inside in 1..=secret.len() {
                let lines = masked_lines(&format!("{}{secret} and more\nnext", " ".repeat(MAX_LINE_BYTES - inside)));
                assert!(!lines[0].contains(telling_part) && lines[0].ends_with(" […]"), "{}", lines[0].trim());
                assert_eq!(lines[1..], ["next"]);
            }
        }
    }
}
