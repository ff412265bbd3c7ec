//! Reads a tick's stdout and stderr, captures them for classification, and forwards them to the log.

use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::watch;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::relay::{OutputRelay, StandardStream};
use zeta_bft_harness::{OutputCapture, strip_controls};
use zeta_bft_host::clock;
use zeta_bft_untrusted::mask::KnownSecrets;

/// The longest line that is logged in one piece, in bytes. Longer lines are split.
const MAX_LINE_BYTES: usize = 8 * 1024;
/// The maximum bytes logged from the start of each stream. The limit is needed because journald rate-limits lines, not
/// bytes, so a flood could evict other units' logs.
const MAX_FORWARDED_BYTES: u64 = 512 * 1024;

/// The relay to which a tick's output is forwarded, and the secrets to mask in it.
#[derive(Clone)]
pub(crate) struct OutputLog {
    pub relay: OutputRelay,
    pub secrets: Arc<KnownSecrets>,
}

/// Reads a stream into `capture`. With a `log`, also forwards the stream's first [`MAX_FORWARDED_BYTES`] and its last
/// bytes. `last_output` gets the time of each read, unless the CLI only says that it retries.
pub(crate) async fn capture_stream(
    mut pipe: impl AsyncRead + Unpin,
    stream: StandardStream,
    capture: Arc<Mutex<OutputCapture>>,
    log: Option<OutputLog>,
    last_output: watch::Sender<Timestamp>,
) {
    let capture = || capture.lock().unwrap_or_else(PoisonError::into_inner);
    let mut lines =
        log.map(|log| LineForwarder { log, sink: stream, line: Vec::new(), follows_carriage_return: false });
    let mut chunk = vec![0; MAX_LINE_BYTES];
    let mut total = 0;
    let mut forwarded = 0;

    while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
        let bytes = &chunk[..read];
        total += read as u64;
        match stream {
            StandardStream::Stdout => capture().push_stdout(bytes),
            StandardStream::Stderr => capture().push_stderr(bytes),
        }
        if !capture().is_retrying() {
            last_output.send_replace(clock::now());
        }

        if total <= MAX_FORWARDED_BYTES
            && let Some(lines) = &mut lines
        {
            lines.push(bytes).await;
            forwarded = total;
        }
        // Yield, so that parsing a flood of events does not delay the ping replies on this thread.
        tokio::task::yield_now().await;
    }

    let Some(mut lines) = lines else { return };
    let (left_out, rest) = match stream {
        StandardStream::Stdout => capture().stdout().after(forwarded),
        StandardStream::Stderr => capture().stderr().after(forwarded),
    };
    if left_out > 0 {
        lines.flush().await;
        lines.push(format!("[zeta-bft: {left_out} bytes of this tick's output are left out]\n").as_bytes()).await;
    }
    lines.push(&rest).await;
    lines.flush().await;
}

/// Forwards an output stream line by line, without terminal escape sequences and the persona's secrets.
struct LineForwarder {
    log: OutputLog,
    sink: StandardStream,
    line: Vec<u8>,
    /// Whether the previous byte was a carriage return.
    follows_carriage_return: bool,
}

impl LineForwarder {
    /// Adds `bytes` to the current line, and forwards each line that is complete or too long.
    async fn push(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' if self.follows_carriage_return && self.line.is_empty() => {}
                b'\r' if self.line.is_empty() => {}
                b'\n' | b'\r' => self.forward_line().await,
                byte => self.line.push(*byte),
            }
            self.follows_carriage_return = *byte == b'\r';
            if self.line.len() >= MAX_LINE_BYTES {
                // A secret that is split would not be recognised.
                let kept = self.log.secrets.partial_secret_len_at_end(&self.line).min(MAX_LINE_BYTES / 2);
                let rest = self.line.split_off(self.line.len() - kept);
                self.forward_line().await;
                self.line = rest;
            }
        }
    }

    /// Flushes an unfinished line.
    async fn flush(&mut self) {
        if !self.line.is_empty() {
            self.forward_line().await;
        }
    }

    async fn forward_line(&mut self) {
        let mut text = self.log.secrets.mask_known_values(&strip_controls(&String::from_utf8_lossy(&self.line)));
        text.push('\n');
        self.line.clear();
        self.log.relay.queue_line(self.sink, text.into_bytes()).await;
    }
}
