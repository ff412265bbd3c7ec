//! Keeps the end of a log for the models, while the rules read all of it.

use std::collections::VecDeque;
use std::io::{self, Read};

const KEPT_BYTES: usize = 8 * 1024 * 1024;

pub(super) struct LogTail<R> {
    input: R,
    kept: VecDeque<u8>,
    is_cut: bool,
}

impl<R> LogTail<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, kept: VecDeque::new(), is_cut: false }
    }

    /// The last whole lines. A partial line could start in the middle of a secret, which would then not be masked.
    pub(super) fn into_lines(self) -> Vec<u8> {
        self.kept.into_iter().skip_while(|byte| self.is_cut && *byte != b'\n').collect()
    }
}

impl<R: Read> Read for LogTail<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.kept.extend(&buffer[..count]);

        let excess = self.kept.len().saturating_sub(KEPT_BYTES);
        self.kept.drain(..excess);
        self.is_cut |= excess > 0;
        Ok(count)
    }
}
