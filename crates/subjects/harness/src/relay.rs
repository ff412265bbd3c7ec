//! Forwards output through a bounded queue. If the reader stalls, lines are dropped so that the process keeps running.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};

const QUEUE_LINES: usize = 256;
/// How long a line waits for space in the queue before it is dropped.
const SEND_LIMIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandardStream {
    Stdout,
    Stderr,
}

/// A handle for queueing lines of output. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OutputRelay {
    sender: mpsc::Sender<RelayMessage>,
    dropped_lines: Arc<AtomicU64>,
}

#[derive(Debug)]
enum RelayMessage {
    Write(StandardStream, Vec<u8>),
    End,
}

/// Signals that the writer thread has finished.
#[derive(Debug)]
pub struct WriterFinished(oneshot::Receiver<()>);

impl OutputRelay {
    /// Starts the thread that writes to this process's stdout and stderr.
    pub fn start() -> std::io::Result<(Self, WriterFinished)> {
        let (lines, mut queue) = mpsc::channel(QUEUE_LINES);
        let (done, written) = oneshot::channel();
        let dropped = Arc::new(AtomicU64::new(0));
        let dropped_by_senders = Arc::clone(&dropped);

        std::thread::Builder::new().name("output".into()).spawn(move || {
            while let Some(RelayMessage::Write(sink, line)) = queue.blocking_recv() {
                // Ignore write errors: if the reader is gone, there is nowhere to report them.
                let _ = match sink {
                    StandardStream::Stdout => {
                        std::io::stdout().lock().write_all(&line).and_then(|()| std::io::stdout().flush())
                    }
                    StandardStream::Stderr => std::io::stderr().lock().write_all(&line),
                };
                let missing = dropped_by_senders.swap(0, Ordering::Relaxed);
                if missing > 0 {
                    let _ = writeln!(
                        std::io::stderr(),
                        "dropped {missing} lines of output because the log reader is too slow"
                    );
                }
            }
            let _ = done.send(());
        })?;
        Ok((Self { sender: lines, dropped_lines: dropped }, WriterFinished(written)))
    }

    /// A relay whose lines go to the returned stream. The stream ends when every clone of the relay is dropped.
    pub fn with_stream() -> (Self, impl Stream<Item = (StandardStream, Vec<u8>)> + Send + 'static) {
        let (lines, queue) = mpsc::channel(QUEUE_LINES);
        let stream = ReceiverStream::new(queue).map_while(|message| match message {
            RelayMessage::Write(sink, line) => Some((sink, line)),
            RelayMessage::End => None,
        });
        (Self { sender: lines, dropped_lines: Arc::default() }, stream)
    }

    /// Completes when the receiving side is gone.
    pub async fn closed(&self) {
        self.sender.closed().await;
    }

    /// Queues a line, or drops it if the queue stays full for [`SEND_LIMIT`].
    pub async fn queue_line(&self, sink: StandardStream, line: Vec<u8>) {
        // While the writer thread is stuck, drop lines without waiting.
        let stuck = self.dropped_lines.load(Ordering::Relaxed) > 0;
        let limit = if stuck { Duration::ZERO } else { SEND_LIMIT };
        if tokio::time::timeout(limit, self.sender.send(RelayMessage::Write(sink, line))).await.is_err() {
            self.dropped_lines.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A relay that drops every line.
    pub fn discarding() -> Self {
        Self { sender: mpsc::channel(1).0, dropped_lines: Arc::default() }
    }

    /// Stops the writer after the lines that are already queued.
    pub async fn close(&self) {
        let _ = tokio::time::timeout(SEND_LIMIT, self.sender.send(RelayMessage::End)).await;
    }
}

/// Lets the relay serve as the log writer. It never blocks.
impl std::io::Write for OutputRelay {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.sender.try_send(RelayMessage::Write(StandardStream::Stderr, bytes.to_vec())).is_err() {
            self.dropped_lines.fetch_add(1, Ordering::Relaxed);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl WriterFinished {
    /// Waits at most `limit` for the lines queued before [`OutputRelay::close`] to be written.
    pub async fn wait(self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.0).await;
    }
}
