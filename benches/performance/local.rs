//! Starts local processes, such as a committee under `up`, and measures their CPU and memory.

use rustix::process::{Pid, Signal, kill_process};
use std::fmt::Write as _;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use testkit::program;
use testkit::system::lab::{Unavailable, await_true};
use zeta_bft_backend::process::protocol::{UpAnswer, UpRequest};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_host::paths::Paths;

pub const PATIENCE: Duration = Duration::from_secs(60);

const VENDORS: [&str; 7] = ["anthropic", "openai", "google-gemini", "xai-grok", "mistral", "deepseek", "cohere"];

/// A child that is stopped on drop.
pub struct Process(Child);

impl Process {
    pub fn spawn(command: &mut Command) -> Result<Self, Unavailable> {
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        child.map(Self).map_err(|error| Unavailable(format!("{}: {error}", command.get_program().display())))
    }

    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        signal(self.pid(), Signal::TERM);
        let _ = self.0.wait();
    }
}

pub fn signal(pid: u32, signal: Signal) {
    let _ = kill_process(pid.try_into().ok().and_then(Pid::from_raw).expect("a pid"), signal);
}

/// A committee of personas named `p0`, `p1` and so on, from up to seven vendors. Each persona ticks once an hour.
pub struct Committee {
    binary: String,
    up: Process,
    dir: tempfile::TempDir,
}

impl Committee {
    /// Starts the committee and waits until it is healthy. `tables` is added to the configuration.
    pub fn start(members: usize, tables: &str) -> Result<Self, Unavailable> {
        Self::in_mode("act", members, tables)
    }

    pub fn in_mode(mode: &str, members: usize, tables: &str) -> Result<Self, Unavailable> {
        Self::of_build(program(), mode, members, tables)
    }

    pub fn of_build(binary: &str, mode: &str, members: usize, tables: &str) -> Result<Self, Unavailable> {
        let mut config = format!("cluster = 'bench'\nnode = 'bench'\nmode = '{mode}'\nf = 1\nq = 2\n");
        for (n, vendor) in (0..members).zip(VENDORS.iter().cycle()) {
            let _ = writeln!(config, "[personas.p{n}]\nvendor = '{vendor}'\ncommand = ['date']\ntick_interval = '1h'");
        }
        config += "[metrics]\nwarden = '127.0.0.1:0'\nagents = '127.0.0.1:0'\nwrappers = '127.0.0.1:0'\n";
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("given.toml");
        fs::write(&file, config + tables)?;
        let mut up = Command::new(binary);
        let up = Process::spawn(up.arg("--dir").arg(dir.path()).args(["up", "--drill", "--config"]).arg(file))?;
        let committee = Self { binary: binary.to_owned(), up, dir };
        committee.await_healthy();
        Ok(committee)
    }

    pub fn run(&self, args: &[&str]) -> (Option<i32>, String) {
        let output = Command::new(&self.binary).arg("--dir").arg(self.dir.path()).args(args).output().expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub fn await_healthy(&self) {
        let healthy = await_true(PATIENCE, || self.run(&["quorum"]).0 == Some(0));
        assert!(healthy, "the committee is not healthy:\n{}", self.run(&["quorum"]).1);
    }

    pub fn unit(&self, subject: &str) -> UnitState {
        let socket = Paths::below(self.dir.path()).pid1_socket();
        let mut stream = BufReader::new(UnixStream::connect(socket).expect("`up` listens"));
        let request = serde_json::to_string(&UpRequest::Read { subject: subject.into() }).expect("JSON");
        writeln!(stream.get_mut(), "{request}").expect("`up` reads");
        let mut line = String::new();
        stream.read_line(&mut line).expect("`up` answers");
        match serde_json::from_str(&line) {
            Ok(UpAnswer::Unit(report)) => report.read().expect("a valid report").1,
            _ => panic!("unexpected answer for {subject}: {line}"),
        }
    }

    /// The pids of the daemons, without `up` itself.
    pub fn daemons(&self) -> Vec<u32> {
        let pids =
            fs::read_dir("/proc").expect("/proc").filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let parent = format!("\nPPid:\t{}\n", self.up.pid());
        pids.filter(|pid| {
            fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains(&parent))
        })
        .collect()
    }
}

/// The CPU and memory use of a group of processes.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Percent of one core.
    pub cpu: f64,
    /// Memory use as proportional set size (Pss), in MiB.
    pub memory: f64,
}

/// Measures each group of processes over the same period. Memory is read at the end.
pub fn usage<const N: usize>(groups: [&[u32]; N], time: Duration) -> [Usage; N] {
    let mut before = groups.map(cpu_nanos).into_iter();
    std::thread::sleep(time);
    groups.map(|pids| Usage {
        cpu: (cpu_nanos(pids) - before.next().expect("one per group")) / 1e7 / time.as_secs_f64(),
        memory: pss_mib(pids),
    })
}

pub fn cpu_nanos(pids: &[u32]) -> f64 {
    let threads = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).expect("it still runs"));
    let nanos = |thread: fs::DirEntry| {
        fs::read_to_string(thread.path().join("schedstat")).ok()?.split(' ').next()?.parse::<f64>().ok()
    };
    threads.flatten().filter_map(nanos).sum()
}

pub fn pss_mib(pids: &[u32]) -> f64 {
    let kib = |pid: &u32| {
        let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("it still runs");
        let field = rollup.lines().find_map(|line| line.strip_prefix("Pss:")?.trim().strip_suffix(" kB"));
        field.and_then(|kib| kib.parse::<f64>().ok()).expect("the kernel reports Pss")
    };
    pids.iter().map(kib).sum::<f64>() / 1024.0
}

/// Waits until the agents are idle, as they are before a real hang, and then for a random part of their period.
pub fn rest_before_hang() {
    let phase = RandomState::new().hash_one(0) % 1000;
    std::thread::sleep(Duration::from_millis(9000 + phase));
}
