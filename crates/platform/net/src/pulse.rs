//! A pulse is a small file that a process rewrites every interval to show that it is alive. Agents read the file
//! without waking the process.
//!
//! Pulses are only an optimisation: a fresh pulse lets an agent skip a ping or a heartbeat. If a pulse is missing, late
//! or malformed, pings and heartbeats resume at the full rate. A process that writes no pulses is therefore still
//! checked.
//!
//! The file is `pulse`, beside the process's socket. It is always in memory, because a write to a busy disk would stall
//! the event loop. Where the directory is on a disk, as under `up`, `pulse` is a link to a memfd.
//!
//! Format 1 consists of little-endian 64-bit words: the format number, the writer's pid, `CLOCK_BOOTTIME` in ns, a
//! change counter, then [`MAX_READS`] words that list the pids whose pulses this writer reads (0 if unused). An agent
//! appends a length-delimited `Heartbeat` message with only `heads`, which identify the newest statement received from
//! each peer.

use crate::v1;
use prost::Message as _;
use rustix::fs::{MemfdFlags, Mode, OFlags};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::statement::Head;
use zeta_bft_core::protocol::types::Timestamp;

const FORMAT: u64 = 1;
/// Maximum number of peers whose pulse files (liveness timestamps) one agent reads.
const MAX_READS: usize = 15;
const HEADER_WORDS: usize = 4;
const WORDS: usize = HEADER_WORDS + MAX_READS;
const HEADS_OFFSET: u64 = WORDS as u64 * 8;
/// Bytes reserved for all [`Head`]s, at 256 bytes per peer. A head identifies a peer's newest statement.
const MAX_HEADS_BYTES: usize = MAX_READS * 256;

/// One pulse: the timestamp and counters that a process keeps rewriting in a file to show that it is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pulse {
    pub at: Timestamp,
    /// A counter that tells readers when there is something new to fetch. A wrapper increments it when its tick state
    /// changes, and sends the same counter in ping responses. An agent increments it when its newest statement from any
    /// peer ([`Head`]) changes.
    pub changes: u64,
    reads: [u64; MAX_READS],
}

impl Pulse {
    /// Whether the process that wrote this pulse reads the pulse of process `pid`.
    pub fn reads_pulse_of(&self, pid: u32) -> bool {
        self.reads.contains(&u64::from(pid))
    }
}

fn pulse_path(socket: &Path) -> PathBuf {
    socket.with_file_name("pulse")
}

/// Whether `file` is in memory instead of on a disk. Only files in memory support `fcntl(F_GET_SEALS)`.
fn is_in_memory(file: &File) -> bool {
    rustix::fs::fcntl_get_seals(file).is_ok()
}

/// Writes this process's pulse, the file that shows other processes that it is alive. The file is removed on drop.
#[derive(Debug)]
pub struct PulseWriter {
    file: File,
    path: PathBuf,
    pid: u32,
}

impl PulseWriter {
    /// Creates the pulse file beside `socket`, which this process must be serving. A failure is only logged: without a
    /// pulse, agents check this process by pings and heartbeats, which just cost more CPU time.
    pub fn create(socket: &Path) -> Option<Self> {
        let path = pulse_path(socket);
        match create_file(&path) {
            Ok(file) => Some(Self { file, path, pid: std::process::id() }),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot create the pulse file; idle CPU use will be higher");
                None
            }
        }
    }

    /// Writes a pulse. `watched_pids` lists the pids of the processes whose pulses this process reads.
    pub fn write(&self, at: Timestamp, change_count: u64, watched_pids: &[u32]) {
        let header = [FORMAT, self.pid.into(), at.as_nanos(), change_count];
        let words = header.into_iter().chain(watched_pids.iter().copied().map(u64::from));
        let mut bytes = [[0; 8]; WORDS];
        bytes.iter_mut().zip(words).for_each(|(slot, word)| *slot = word.to_le_bytes());
        // Ignore a write error: readers notice that the pulse is stale.
        let _ = self.file.write_all_at(bytes.as_flattened(), 0);
    }

    /// Writes the [`Head`]s, which identify the newest statement that this agent has received from each peer. Readers
    /// reload them when [`Pulse::changes`] changes.
    pub fn write_heads(&self, heads: &[Head]) {
        let message = v1::Heartbeat { heads: heads.iter().map(Into::into).collect(), ..Default::default() };
        // Ignore a write error. The heads share one memory page with the pulse, so pulse writes then fail too, and
        // readers notice that the pulse is stale.
        let _ = self.file.write_all_at(&message.encode_length_delimited_to_vec(), HEADS_OFFSET);
    }
}

impl Drop for PulseWriter {
    fn drop(&mut self) {
        // Remove only this process's own file. A newer process may have replaced it.
        let inode = |file: std::fs::Metadata| std::os::unix::fs::MetadataExt::ino(&file);
        if std::fs::metadata(&self.path).map(inode).ok() == self.file.metadata().map(inode).ok() {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Creates the pulse file at `path`. If that directory is on a disk, creates a memfd and links `path` to it.
fn create_file(path: &Path) -> io::Result<File> {
    // Ignore a failure to remove the old file, because creating the new file then reports the error.
    let _ = std::fs::remove_file(path);
    let mut file = File::create_new(path)?;
    if !is_in_memory(&file) {
        file = rustix::fs::memfd_create("pulse", MemfdFlags::CLOEXEC)?.into();
        std::fs::remove_file(path)?;
        std::os::unix::fs::symlink(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()), path)?;
    }
    file.set_permissions(Permissions::from_mode(0o644))?;
    Ok(file)
}

/// Reads another process's pulse, the file that the process keeps rewriting to show that it is alive.
#[derive(Debug)]
pub struct PulseReader {
    path: PathBuf,
    file: Option<File>,
}

impl PulseReader {
    pub fn new(socket: &Path) -> Self {
        Self { path: pulse_path(socket), file: None }
    }

    /// Reads the latest pulse, if process `pid` wrote one. The file is in memory, so reading it cannot block. Opening
    /// it can block on the path lookup. That adds no new risk, because the caller also connects to a socket in the same
    /// directory.
    pub fn read(&mut self, pid: u32) -> Option<Pulse> {
        // Try the file that is already open. If it has no pulse from `pid`, close it and open the path again.
        if let Some(file) = &self.file
            && let Some(pulse) = read_pulse(file, pid)
        {
            return Some(pulse);
        }
        self.close();

        let file = self.open()?;
        let pulse = read_pulse(&file, pid)?;
        self.file = Some(file);
        Some(pulse)
    }

    /// Reads the statement digests ([`Head`]s) that the agent wrote after its pulse, from the file that [`Self::read`]
    /// last opened. `None` if they are malformed, as they can be during a write.
    pub fn read_heads(&self) -> Option<Vec<Head>> {
        let mut bytes = [0; MAX_HEADS_BYTES];
        let length = self.file.as_ref()?.read_at(&mut bytes, HEADS_OFFSET).ok()?;
        let message = v1::Heartbeat::decode_length_delimited(&bytes[..length]).ok()?;
        message.heads.into_iter().map(|head| head.try_into().ok()).collect()
    }

    /// Closes the file until the next read. An open file would keep its writer's runtime directory from being
    /// unmounted.
    pub fn close(&mut self) {
        self.file = None;
    }

    /// Opens the pulse file, if it is a regular file in memory.
    fn open(&self) -> Option<File> {
        // Open only a regular file, because another user controls the path and could make it a FIFO or a link to a
        // device.
        if !std::fs::metadata(&self.path).ok()?.is_file() {
            return None;
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&self.path, flags, Mode::empty()).ok()?);
        is_in_memory(&file).then_some(file)
    }
}

/// Reads the pulse in `file`. Returns `None` unless it has the known format and process `pid` wrote it.
fn read_pulse(file: &File, pid: u32) -> Option<Pulse> {
    let mut bytes = [[0; 8]; WORDS];
    file.read_exact_at(bytes.as_flattened_mut(), 0).ok()?;
    let [format, writer, at, changes, reads @ ..] = bytes.map(u64::from_le_bytes);
    if format != FORMAT || writer != u64::from(pid) {
        return None;
    }
    Some(Pulse { at: Timestamp::from_nanos(at), changes, reads })
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Timestamp = Timestamp::from_nanos(7);

    #[test]
    fn a_liveness_file_is_readable_whether_its_directory_is_on_tmpfs_or_on_disk() {
        for parent in ["/dev/shm", "/var/tmp"] {
            let dir = tempfile::tempdir_in(parent).unwrap();
            let socket = dir.path().join("wrap.sock");
            let me = std::process::id();
            let mut reader = PulseReader::new(&socket);
            let writer = PulseWriter::create(&socket).unwrap();
            assert_eq!(reader.read(me), None, "nothing is written yet");
            writer.write(AT, 3, &[11, 12]);
            let pulse = reader.read(me).unwrap();
            assert_eq!(
                (pulse.at, pulse.changes, pulse.reads_pulse_of(12), pulse.reads_pulse_of(13)),
                (AT, 3, true, false)
            );
            assert_eq!(reader.read(me + 1), None, "it is another process's");
            drop(writer);
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn statement_digests_in_a_liveness_file_round_trip_for_small_and_maximum_rosters() {
        use zeta_bft_core::protocol::types::{Digest, PersonaId, PublicKey};
        let longest = (1..100).map_while(|length| PersonaId::new(&"a".repeat(length)).ok()).last().unwrap();
        let head = Head { persona: longest, session_key: PublicKey([1; 32]), seq: u64::MAX, digest: Digest([2; 32]) };
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let socket = dir.path().join("agent.sock");
        let writer = PulseWriter::create(&socket).unwrap();
        let mut reader = PulseReader::new(&socket);
        for count in [MAX_READS, 1, 0] {
            writer.write_heads(&vec![head.clone(); count]);
            writer.write(AT, 1, &[]);
            reader.read(std::process::id()).unwrap();
            assert_eq!(reader.read_heads(), Some(vec![head.clone(); count]));
        }
        writer.file.write_all_at(&[0xff; 16], HEADS_OFFSET).unwrap();
        assert_eq!(reader.read_heads(), None);
    }

    #[test]
    fn a_fifo_a_device_or_a_short_file_is_not_accepted_as_a_liveness_file() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let socket = dir.path().join("wrap.sock");
        let path = dir.path().join("pulse");
        let makers: [&dyn Fn(); 3] = [
            &|| rustix::fs::mkfifoat(rustix::fs::CWD, &path, Mode::RWXU).unwrap(),
            &|| std::os::unix::fs::symlink("/dev/zero", &path).unwrap(),
            &|| std::fs::write(&path, FORMAT.to_le_bytes()).unwrap(),
        ];
        for make in makers {
            make();
            assert_eq!(PulseReader::new(&socket).read(0), None);
            std::fs::remove_file(&path).unwrap();
        }
    }
}
