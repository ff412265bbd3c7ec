//! Starves the node of CPU, I/O and memory with `stress-ng`, and of file descriptors with connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// The open-file limit that this benchmark sets for each zeta-bft and serf process. For comparison, an idle warden has
/// 24 files open.
pub const FILES: u8 = 40;
/// How long the flooding connections stay open, and then how long they stay closed. The aim is to disturb the warden's
/// check of a hang, which reads the process's CPU time twice, one challenge timeout apart. With this period, the warden
/// has no free file descriptor for one of the two reads.
const CROWDED: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// No extra load.
    Quiet,
    /// Two busy loops for every core.
    Cpu,
    /// Processes that write and sync files, or call `sync`.
    Io,
    /// Most free memory is allocated and touched repeatedly.
    Memory,
    /// Repeated bursts of connections that exhaust file descriptors.
    Files,
    /// All kinds of pressure at once.
    Everything,
}

impl Pressure {
    pub const ALL: [Self; 6] = [Self::Quiet, Self::Cpu, Self::Io, Self::Memory, Self::Files, Self::Everything];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Quiet => "quiet",
            Self::Cpu => "cpu",
            Self::Io => "io",
            Self::Memory => "memory",
            Self::Files => "files",
            Self::Everything => "everything",
        }
    }

    fn arguments(self) -> Vec<String> {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let words = |text: &str| text.split(' ').map(str::to_owned).collect();
        match self {
            Self::Quiet | Self::Files => Vec::new(),
            Self::Cpu => words(&format!("--cpu {}", cores * 2)),
            Self::Io => words("--hdd 2 --hdd-bytes 256M --hdd-opts fsync --io 2"),
            Self::Memory => words("--vm 2 --vm-bytes 60% --vm-method flip"),
            Self::Everything => [Self::Cpu, Self::Io, Self::Memory].into_iter().flat_map(Self::arguments).collect(),
        }
    }

    /// Applies the pressure until the returned value is dropped.
    pub fn begin(self, directory: &Path, sockets: &[Socket]) -> Starving {
        let crowd = matches!(self, Self::Files | Self::Everything).then(|| crowd(sockets.to_vec()));
        Starving { stress: self.stress(directory), _crowd: crowd }
    }

    fn stress(self, directory: &Path) -> Option<Child> {
        let arguments = self.arguments();
        if arguments.is_empty() {
            return None;
        }
        let mut stress = Command::new("stress-ng");
        // Some stressors ignore `--temp-path` and write to the working directory.
        stress.current_dir(directory).args(["--quiet", "--temp-path"]).arg(directory).args(arguments);
        stress.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Some(stress.spawn().expect("stress-ng is installed"))
    }
}

/// Runs `start` with the open-file limit set to [`FILES`], which its child processes inherit.
pub fn with_few_files<T>(start: impl FnOnce() -> T) -> T {
    let own = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(FILES.into()), ..own }).expect("less is always allowed");
    let started = start();
    setrlimit(Resource::Nofile, own).expect("it was allowed before");
    started
}

#[derive(Clone, Debug)]
pub enum Socket {
    Unix(PathBuf),
    Tcp(SocketAddr),
}

impl Socket {
    fn connect(&self) -> Option<OwnedFd> {
        match self {
            Self::Unix(path) => UnixStream::connect(path).ok().map(OwnedFd::from),
            Self::Tcp(address) => TcpStream::connect(address).ok().map(OwnedFd::from),
        }
    }
}

/// Opens and drops bursts of connections until the returned sender is dropped.
fn crowd(sockets: Vec<Socket>) -> Sender<()> {
    let (end, ended) = channel();
    std::thread::spawn(move || {
        let goes_on = || ended.recv_timeout(CROWDED) == Err(RecvTimeoutError::Timeout);
        loop {
            let connections: Vec<_> =
                sockets.iter().flat_map(|socket| (0..FILES).map_while(|_| socket.connect())).collect();
            let held = goes_on();
            drop(connections);
            if !held || !goes_on() {
                return;
            }
        }
    });
    end
}

/// Keeps the pressure on until this value is dropped.
pub struct Starving {
    stress: Option<Child>,
    _crowd: Option<Sender<()>>,
}

impl Starving {
    /// Whether the load is still being applied. It is not if the load relies on `stress-ng` and that process has
    /// exited.
    pub fn holds(&mut self) -> bool {
        self.stress.as_mut().is_none_or(|stress| stress.try_wait().is_ok_and(|ended| ended.is_none()))
    }
}

impl Drop for Starving {
    fn drop(&mut self) {
        if let Some(mut stress) = self.stress.take() {
            // Send SIGTERM rather than SIGKILL, so that `stress-ng` stops its workers too.
            testkit::process::kill(stress.id(), rustix::process::Signal::TERM);
            let _ = stress.wait();
        }
    }
}
