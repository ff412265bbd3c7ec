//! Reads a tick's stdout and stderr, captures them for classification, and forwards them to the log.

use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::watch;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::relay::{OutputRelay, StandardStream};
use zeta_bft_harness::{Narrator, OutputCapture, StreamTail};
use zeta_bft_host::clock;
use zeta_bft_untrusted::drop_partial_start;
use zeta_bft_untrusted::mask::{KnownSecrets, StreamMasker};

const READ_BYTES: usize = 8 * 1024;
/// The longest line that is logged in one piece, in bytes. A longer one is split after it is masked.
const MAX_LINE_BYTES: usize = 8 * 1024;
/// How many bytes are logged from the start of each stream, up to the end of a line. The limit is needed because
/// journald rate-limits lines, not bytes, so a flood could evict other units' logs.
const MAX_FORWARDED_BYTES: u64 = 512 * 1024;

/// Reads a stream into `capture`, and forwards it to `log`. `last_output` gets the time of each read, unless the CLI
/// only says that it retries.
pub(crate) async fn capture_stream(
    mut pipe: impl AsyncRead + Unpin,
    stream: StandardStream,
    capture: Arc<Mutex<OutputCapture>>,
    mut log: Option<OutputLog>,
    last_output: watch::Sender<Timestamp>,
) {
    let capture = || capture.lock().unwrap_or_else(PoisonError::into_inner);
    let mut chunk = vec![0; READ_BYTES];

    while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
        let bytes = &chunk[..read];
        match stream {
            StandardStream::Stdout => capture().push_stdout(bytes),
            StandardStream::Stderr => capture().push_stderr(bytes),
        }
        if !capture().is_retrying() {
            last_output.send_replace(clock::now());
        }

        if let Some(log) = &mut log {
            log.push(bytes).await;
        }
        // Yield, so that parsing a flood of events does not delay the ping replies on this thread.
        tokio::task::yield_now().await;
    }

    if let Some(log) = log {
        log.finish().await;
    }
}

/// Logs one output stream as masked lines: its start at once, and its last bytes when it ends.
pub(crate) struct OutputLog {
    relay: OutputRelay,
    sink: StandardStream,
    /// Replaces the CLI's events with readable lines. Only stdout has one.
    narrator: Option<Narrator>,
    masker: StreamMasker,
    forwarded_bytes: u64,
    /// The output after [`MAX_FORWARDED_BYTES`]. `None` until that limit is reached.
    rest: Option<StreamTail>,
}

impl OutputLog {
    pub(super) fn for_stdout(relay: &OutputRelay, secrets: &Arc<KnownSecrets>, narrator: Narrator) -> Self {
        Self { sink: StandardStream::Stdout, narrator: Some(narrator), ..Self::for_stderr(relay, secrets) }
    }

    pub(super) fn for_stderr(relay: &OutputRelay, secrets: &Arc<KnownSecrets>) -> Self {
        Self {
            relay: relay.clone(),
            sink: StandardStream::Stderr,
            narrator: None,
            masker: StreamMasker::new(Arc::clone(secrets)),
            forwarded_bytes: 0,
            rest: None,
        }
    }

    async fn push(&mut self, bytes: &[u8]) {
        let narrated = self.narrator.as_mut().map(|narrator| narrator.push(bytes));
        self.forward_within_limit(narrated.as_deref().unwrap_or(bytes)).await;
    }

    async fn forward_within_limit(&mut self, mut bytes: &[u8]) {
        while self.rest.is_none()
            && let Some(byte) = bytes.split_off_first()
        {
            self.forwarded_bytes += 1;
            let Some(line) = self.masker.push(*byte) else { continue };

            self.queue_line(&line).await;
            if self.forwarded_bytes >= MAX_FORWARDED_BYTES {
                self.rest = Some(StreamTail::new());
            }
        }

        if let Some(rest) = &mut self.rest {
            rest.push(bytes);
        }
    }

    async fn finish(mut self) {
        if let Some(narrator) = self.narrator.take() {
            self.forward_within_limit(&narrator.finish()).await;
        }

        let (left_out, rest) = self.rest.take().unwrap_or_default().after(0);
        let rest = String::from_utf8_lossy(&rest);
        let mut kept = &*rest;
        if left_out > 0 {
            kept = rest.split_once('\n').map_or_else(|| drop_partial_start(&rest), |(_, whole_lines)| whole_lines);
            let left_out = left_out + (rest.len() - kept.len()) as u64;
            self.queue_line(&format!("[zeta-bft: {left_out} bytes of this tick's output are left out]")).await;
        }

        for byte in kept.bytes() {
            if let Some(line) = self.masker.push(byte) {
                self.queue_line(&line).await;
            }
        }
        if let Some(line) = self.masker.finish_line() {
            self.queue_line(&line).await;
        }
    }

    async fn queue_line(&self, mut line: &str) {
        loop {
            let (piece, rest) = line.split_at(line.floor_char_boundary(MAX_LINE_BYTES));
            self.relay.queue_line(self.sink, format!("{piece}\n").into_bytes()).await;
            if rest.is_empty() {
                return;
            }
            line = rest;
        }
    }
}
