//! Writes log entries without blocking on a slow reader.
//!
//! An entry is written at once if that cannot block. Otherwise it joins a bounded queue, which a thread empties. That
//! thread starts only when an entry is first queued, so it never starts if journald keeps up. When the queue is full,
//! entries are dropped and counted.

use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::net::{SendFlags, SocketAddrUnix};
use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";
/// Capacity of the queue, in bytes.
const MAX_QUEUED: usize = 1024 * 1024;
/// How long an exiting process waits for queued entries to be written.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

static QUEUE: Mutex<LogQueue> =
    Mutex::new(LogQueue { entries: VecDeque::new(), bytes: 0, dropped: 0, has_thread: false });
static CHANGED: Condvar = Condvar::new();

#[derive(Debug)]
struct LogQueue {
    entries: VecDeque<PendingEntry>,
    /// Total size of `entries` and of the entry being written.
    bytes: usize,
    dropped: u64,
    has_thread: bool,
}

/// The part of one log entry that has not been written yet.
#[derive(Debug)]
struct PendingEntry {
    /// The entry in journald's native protocol, to be sent to journald's socket.
    datagram: Option<String>,
    /// The entry as text for standard error. Used if `datagram` is `None` or journald's socket refuses it.
    line: Vec<u8>,
}

impl PendingEntry {
    fn len(&self) -> usize {
        self.line.len() + self.datagram.as_ref().map_or(0, String::len)
    }

    /// Writes the rest of the entry. Returns `true` once it is written or dropped, and `false` if writing would block
    /// and `may_block` is false.
    fn write(&mut self, may_block: bool) -> bool {
        let flags = if may_block { SendFlags::NOSIGNAL } else { SendFlags::NOSIGNAL | SendFlags::DONTWAIT };
        if let Some(datagram) = &self.datagram {
            match rustix::io::retry_on_intr(|| send_datagram(datagram, flags)) {
                Ok(_) => return true,
                Err(Errno::AGAIN) if !may_block => return false,
                // Fall back to standard error: a sandbox blocks the socket, or the entry is too large for a datagram.
                Err(_) => self.datagram = None,
            }
        }

        while !self.line.is_empty() {
            let written = match *STDERR_TYPE {
                FileType::Socket => rustix::net::send(io::stderr(), &self.line, flags),
                FileType::Fifo | FileType::CharacterDevice if !may_block => return false,
                _ => rustix::io::write(io::stderr(), &self.line),
            };
            match written {
                Ok(count @ 1..) => drop(self.line.drain(..count)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) if !may_block => return false,
                // Drop the entry. The reader is gone or the disk is full, and there is nowhere to report the error.
                Ok(0) | Err(_) => break,
            }
        }
        true
    }
}

static STDERR_TYPE: LazyLock<FileType> = LazyLock::new(|| {
    rustix::fs::fstat(io::stderr()).map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode))
});

/// Sends a datagram to journald. The socket stays unconnected, so it keeps working when journald restarts.
fn send_datagram(datagram: &str, flags: SendFlags) -> rustix::io::Result<usize> {
    static SOCKET: LazyLock<Option<UnixDatagram>> = LazyLock::new(|| UnixDatagram::unbound().ok());
    let socket = SOCKET.as_ref().ok_or(Errno::NOTSOCK)?;
    rustix::net::sendto(socket, datagram.as_bytes(), flags, &SocketAddrUnix::new(JOURNAL_SOCKET)?)
}

fn lock_queue() -> MutexGuard<'static, LogQueue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes `entry` at once if nothing is queued and that does not block. Otherwise queues it for the log thread, which
/// starts on first use. If the queue is full, the entry is dropped and counted.
fn write_or_queue(mut entry: PendingEntry) {
    let mut queue = lock_queue();
    let may_block = false;
    if queue.bytes == 0 && entry.write(may_block) {
        return;
    }

    if !queue.has_thread {
        queue.has_thread = std::thread::Builder::new().name("log".into()).spawn(run_log_thread).is_ok();
    }
    if queue.has_thread && queue.bytes + entry.len() <= MAX_QUEUED {
        queue.bytes += entry.len();
        queue.entries.push_back(entry);
        CHANGED.notify_all();
    } else {
        queue.dropped += 1;
    }
}

/// Runs the log thread, which writes the queued entries and reports how many were dropped.
fn run_log_thread() {
    loop {
        let waiting = CHANGED.wait_while(lock_queue(), |queue| queue.entries.is_empty());
        let Some(mut entry) = waiting.unwrap_or_else(PoisonError::into_inner).entries.pop_front() else { continue };
        let len = entry.len();
        let may_block = true;
        entry.write(may_block);

        let mut queue = lock_queue();
        queue.bytes -= len;
        let dropped = if queue.bytes == 0 { std::mem::take(&mut queue.dropped) } else { 0 };
        drop(queue);

        if dropped > 0 {
            tracing::warn!(dropped, "log entries were dropped because the log reader is too slow");
        }
        CHANGED.notify_all();
    }
}

/// Sends `datagram` to journald's socket. If that fails, writes `line` to standard error.
pub(super) fn send_to_journal(datagram: String, line: String) {
    write_or_queue(PendingEntry { datagram: Some(datagram), line: line.into_bytes() });
}

/// Waits a short time for queued entries to be written. Call it before the process exits.
pub fn flush() {
    drop(CHANGED.wait_timeout_while(lock_queue(), FLUSH_LIMIT, |queue| queue.bytes > 0));
}

/// A writer that logs to standard error. Each write is one log entry, and never blocks or fails.
#[derive(Clone, Copy, Debug)]
pub struct StderrWriter;

impl io::Write for StderrWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_or_queue(PendingEntry { datagram: None, line: bytes.to_vec() });
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
