//! A bounded buffer that keeps the end of an untrusted byte stream.

use std::collections::VecDeque;
use zeta_bft_untrusted::mask::mask_continuations;
use zeta_bft_untrusted::{drop_partial_start, strip_controls};

/// The last [`StreamTail::KEPT`] bytes of a stream, and the stream's total length.
#[derive(Clone, Debug, Default)]
pub struct StreamTail {
    kept: VecDeque<u8>,
    total: u64,
}

impl StreamTail {
    /// The buffer's capacity in bytes.
    pub const KEPT: usize = 16 * 1024;

    pub fn new() -> Self {
        Self::default()
    }

    /// Appends bytes, dropping the oldest ones beyond the capacity.
    pub fn push(&mut self, bytes: &[u8]) {
        self.total = self.total.saturating_add(bytes.len() as u64);
        let bytes = &bytes[bytes.len().saturating_sub(Self::KEPT)..];
        let excess = (self.kept.len() + bytes.len()).saturating_sub(Self::KEPT);
        self.kept.drain(..excess);
        self.kept.extend(bytes);
    }

    /// The number of bytes pushed so far, including dropped ones.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns `(lost, bytes)` for the output after the first `seen` bytes. `lost` counts the bytes that have already
    /// been dropped from the buffer, and `bytes` is the remainder.
    pub fn after(&self, seen: u64) -> (u64, Vec<u8>) {
        let unseen = self.total.saturating_sub(seen);
        let kept = usize::try_from(unseen).map_or(self.kept.len(), |unseen| unseen.min(self.kept.len()));
        let last = self.kept.range(self.kept.len() - kept..).copied().collect();
        (unseen.saturating_sub(kept as u64), last)
    }

    /// The kept bytes as text, without terminal escapes. Secrets that span lines are masked here, because a single line
    /// of one could no longer be recognised as a secret.
    pub(super) fn text(&self) -> String {
        let bytes: Vec<u8> = self.kept.iter().copied().collect();
        let text = String::from_utf8_lossy(&bytes);
        let is_truncated = self.total > Self::KEPT as u64;
        mask_continuations(&strip_controls(if is_truncated { drop_partial_start(&text) } else { &text }))
    }

    /// The non-empty lines, trimmed and without terminal escapes or control characters.
    pub fn lines(&self) -> Vec<String> {
        self.text().split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_of_a_tail_shows_the_rest_of_a_secret() {
        let mut tail = StreamTail::new();
        tail.push(b"- name: API_TOKEN\n  value: swordfish\n");
        assert_eq!(tail.lines(), ["- name: API_TOKEN", "value: [masked]"]);
    }
}
