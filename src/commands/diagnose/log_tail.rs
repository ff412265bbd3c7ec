//! Keeps the end of a log for the models, while the rules read all of it.

use std::collections::VecDeque;
use std::io::{self, Read};

const KEPT_BYTES: usize = 8 * 1024 * 1024;

/// A reader that keeps the last [`KEPT_BYTES`] that pass through it.
pub(super) struct LogTail<R> {
    input: R,
    kept: VecDeque<u8>,
    has_dropped_start: bool,
}

impl<R> LogTail<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, kept: VecDeque::new(), has_dropped_start: false }
    }

    /// The input, for reading it without keeping its end.
    pub(super) fn input_mut(&mut self) -> &mut R {
        &mut self.input
    }

    /// Whether the input had only blank lines and journalctl's own notes, such as `-- No entries --`.
    pub(super) fn has_no_log_lines(&mut self) -> bool {
        let mut lines = self.kept.make_contiguous().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        lines.all(|line| line.is_empty() || (line.starts_with(b"-- ") && line.ends_with(b" --")))
    }

    /// The last whole lines. A partial line could start in the middle of a secret, which would then not be masked.
    pub(super) fn into_lines(self) -> Vec<u8> {
        let line_end = if self.kept.contains(&b'\n') { b'\n' } else { b'\r' };
        let whole_lines = self.kept.into_iter().skip_while(|byte| self.has_dropped_start && *byte != line_end);
        whole_lines.map(|byte| if byte == line_end { b'\n' } else { byte }).collect()
    }
}

impl<R: Read> Read for LogTail<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.kept.extend(&buffer[..count]);

        let excess = self.kept.len().saturating_sub(KEPT_BYTES);
        self.kept.drain(..excess);
        self.has_dropped_start |= excess > 0;
        Ok(count)
    }
}
