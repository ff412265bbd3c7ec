//! Reads a tick's stdout and stderr, captures them for classification, and forwards them to the log.

use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::watch;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::relay::{Relay, Sink};
use zeta_bft_harness::{Capture, plain};
use zeta_bft_host::clock;
use zeta_bft_untrusted::mask::Secrets;

/// The longest line that is logged in one piece, in bytes. Longer lines are split.
const LINE: usize = 8 * 1024;
/// The maximum bytes logged from the start of each stream. The limit is needed because journald rate-limits lines, not
/// bytes, so a flood could evict other units' logs.
const FORWARDED: u64 = 512 * 1024;

/// Where a tick's output is forwarded, and the values that must not get there.
#[derive(Clone)]
pub(crate) struct Log {
    pub relay: Relay,
    pub secrets: Arc<Secrets>,
}

/// Reads a stream into `capture`. With a `log`, also forwards the stream's first [`FORWARDED`] bytes and its last
/// bytes. `last_output` gets the time of each read.
pub(crate) async fn read_all(
    mut pipe: impl AsyncRead + Unpin,
    sink: Sink,
    capture: Arc<Mutex<Capture>>,
    log: Option<Log>,
    last_output: watch::Sender<Timestamp>,
) {
    let capture = || capture.lock().unwrap_or_else(PoisonError::into_inner);
    let mut lines = log.map(|log| Lines { log, sink, line: Vec::new(), after_return: false });
    let mut chunk = vec![0; LINE];
    let mut total = 0;
    let mut passed = 0;

    while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
        let bytes = &chunk[..read];
        total += read as u64;
        last_output.send_replace(clock::now());
        match sink {
            Sink::Stdout => capture().push_stdout(bytes),
            Sink::Stderr => capture().push_stderr(bytes),
        }

        if let Some(lines) = lines.as_mut().filter(|_| total <= FORWARDED) {
            lines.pass(bytes).await;
            passed = total;
        }
        // Yield, so that parsing a flood of events does not delay the ping replies on this thread.
        tokio::task::yield_now().await;
    }

    let Some(mut lines) = lines else { return };
    let (left_out, rest) = match sink {
        Sink::Stdout => capture().stdout().after(passed),
        Sink::Stderr => capture().stderr().after(passed),
    };
    if left_out > 0 {
        lines.end().await;
        lines.pass(format!("[zeta-bft: {left_out} bytes of this tick's output are left out]\n").as_bytes()).await;
    }
    lines.pass(&rest).await;
    lines.end().await;
}

/// Forwards an output stream line by line, without terminal escape sequences and the persona's secrets.
struct Lines {
    log: Log,
    sink: Sink,
    line: Vec<u8>,
    after_return: bool,
}

impl Lines {
    async fn pass(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' if self.after_return && self.line.is_empty() => {}
                b'\r' if self.line.is_empty() => {}
                b'\n' | b'\r' => self.end_line().await,
                byte => self.line.push(*byte),
            }
            self.after_return = *byte == b'\r';
            if self.line.len() >= LINE {
                // A secret that is split would not be recognised.
                let kept = self.log.secrets.unfinished_length(&self.line).min(LINE / 2);
                let rest = self.line.split_off(self.line.len() - kept);
                self.end_line().await;
                self.line = rest;
            }
        }
    }

    /// Flushes an unfinished line.
    async fn end(&mut self) {
        if !self.line.is_empty() {
            self.end_line().await;
        }
    }

    async fn end_line(&mut self) {
        let mut text = self.log.secrets.mask_values(&plain(&String::from_utf8_lossy(&self.line)));
        text.push('\n');
        self.line.clear();
        self.log.relay.pass(self.sink, text.into_bytes()).await;
    }
}
