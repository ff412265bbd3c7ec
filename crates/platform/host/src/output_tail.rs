//! Keeps the end of a running command's output.

use std::collections::VecDeque;
use std::io::{self, PipeReader};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

/// Bytes kept from the end of a command's output.
pub const OUTPUT_MAX: usize = 4096;
/// How long to wait for remaining output after the command has exited.
const OUTPUT_WAIT: Duration = Duration::from_millis(200);

/// Collects the last [`OUTPUT_MAX`] bytes of a command's output.
#[derive(Debug)]
pub struct OutputTail {
    tail: Arc<Mutex<VecDeque<u8>>>,
    reader: tokio::task::JoinHandle<()>,
}

impl OutputTail {
    /// Starts reading the pipe in a background task.
    pub fn collect(output_pipe: PipeReader) -> io::Result<Self> {
        let mut pipe = pipe::Receiver::from_owned_fd(output_pipe.into())?;
        let tail = Arc::new(Mutex::new(VecDeque::with_capacity(OUTPUT_MAX)));
        let shared_tail = Arc::clone(&tail);
        let reader = tokio::spawn(async move {
            let mut chunk = [0; 4096];
            while let Ok(read @ 1..) = pipe.read(&mut chunk).await {
                let mut tail = shared_tail.lock().unwrap_or_else(PoisonError::into_inner);
                tail.extend(&chunk[..read]);
                let surplus = tail.len().saturating_sub(OUTPUT_MAX);
                tail.drain(..surplus);
            }
        });
        Ok(Self { tail, reader })
    }

    /// Waits briefly for remaining output, then returns what was collected.
    pub async fn finish(mut self) -> String {
        if tokio::time::timeout(OUTPUT_WAIT, &mut self.reader).await.is_err() {
            self.reader.abort();
        }

        let mut tail = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let is_cut = tail.len() == OUTPUT_MAX;
        let output = String::from_utf8_lossy(tail.make_contiguous());
        if is_cut { crate::text::drop_partial_start(&output).to_owned() } else { output.into_owned() }
    }
}
