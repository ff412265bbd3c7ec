//! A test node in a temporary directory, and its child processes.

use crate::poll;
use crate::process::kill;
use rustix::process::Signal;
use serde_json::Value;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use zeta_bft_host::paths::Paths;

const PATIENCE: Duration = Duration::from_secs(90);

fn comes_true(limit: Duration, holds: impl FnMut() -> bool) -> bool {
    poll::until(limit, Duration::from_millis(250), holds)
}

#[track_caller]
pub fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    assert!(comes_true(PATIENCE, holds), "not within {PATIENCE:?}: {what}");
}

#[track_caller]
pub fn stays_true(seconds: u64, what: &str, mut holds: impl FnMut() -> bool) {
    assert!(!comes_true(Duration::from_secs(seconds), || !holds()), "no longer true: {what}");
}

/// A child process that is killed on drop. A failing test prints the end of its log.
pub struct Process {
    child: Child,
    log: PathBuf,
    /// The signal to send on drop.
    end: Signal,
}

impl Process {
    pub fn spawn(command: &mut Command, log: &Path) -> Self {
        let file = File::options().create(true).append(true).open(log).unwrap();
        let child = command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { child, log: log.to_owned(), end: Signal::KILL }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().filter(|line| !line.contains("tick")).collect();
            eprintln!("---- {} ----\n{}", self.log.display(), lines[lines.len().saturating_sub(20)..].join("\n"));
        }
        kill(self.pid(), self.end);
        let _ = self.child.wait();
    }
}

/// A command's combined stdout and stderr, and its exit code.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub text: String,
}

pub struct Node {
    pub process: Option<Process>,
    pub name: String,
    pub paths: Paths,
    pub program: PathBuf,
    directory: tempfile::TempDir,
}

impl Node {
    /// Writes the node's configuration, with `tables` appended. No process is started yet.
    pub fn new(name: &str, tables: &str) -> Self {
        let directory = tempfile::Builder::new().prefix("zbft-").tempdir().unwrap();
        let paths = Paths::below(directory.path());
        let pages = directory.path().join("pages");
        let mut text = format!("cluster = \"zeta\"\nnode = \"{name}\"\nmode = \"act\"\n");
        for (persona, vendor) in [("otto", "anthropic"), ("lior", "google-gemini"), ("vera", "openai")] {
            text += &format!("[personas.{persona}]\nvendor = \"{vendor}\"\ncommand = [\"/bin/date\"]\n");
        }
        text += "[metrics]\nwarden = \"127.0.0.1:0\"\nagents = \"127.0.0.1:0\"\nwrappers = \"127.0.0.1:0\"\n";
        text += &format!(
            "[page]\ncommand = [\"/bin/sh\", \"-c\", 'echo \"$ZETA_BFT_PAGE_TEXT\" >> {}', \"page\"]\n",
            pages.display()
        );
        fs::create_dir_all(paths.config()).unwrap();
        fs::write(paths.node_toml(), text + tables).unwrap();
        Self { process: None, name: name.to_owned(), paths, program: crate::program().into(), directory }
    }

    /// A node with a whole committee under `up`.
    pub fn up(name: &str, tables: &str) -> Self {
        Self::new(name, tables).started()
    }

    pub fn started(mut self) -> Self {
        self.start_committee();
        self
    }

    pub fn start_up(&mut self) {
        self.start(&["up"]);
        self.process.as_mut().unwrap().end = Signal::TERM;
    }

    /// Starts `up` and waits until the committee is healthy. Until `up` says that it is ready, a failing daemon ends it.
    pub fn start_committee(&mut self) {
        let ready_lines = |node: &Self| node.read("log").matches("ready: ").count();
        let earlier = ready_lines(self);

        self.start_up();
        wait_until("`up` is ready", || ready_lines(self) > earlier);
        wait_until("the committee is healthy", || self.run(&["quorum"]).code == 0);
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--dir").arg(self.directory.path()).env_remove("NOTIFY_SOCKET").env_remove("INVOCATION_ID");
        command
    }

    /// Kills the node's current process, and starts this long-running command.
    pub fn start(&mut self, args: &[&str]) {
        self.process = None;
        self.process = Some(Process::spawn(self.command().args(args), &self.file("log")));
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    pub fn run(&self, args: &[&str]) -> Ran {
        let done = self.command().args(args).stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        Ran { code: done.status.code().unwrap_or(-1), text }
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub fn ask(&self, args: &[&str]) -> String {
        let ran = self.run(args);
        assert_eq!(ran.code, 0, "{args:?}: {}", ran.text);
        ran.text
    }

    /// The output of `fleet --json`. Null if the node has no view of the fleet.
    pub fn view(&self) -> Value {
        serde_json::from_str(&self.run(&["fleet", "--json"]).text).unwrap_or_default()
    }

    /// One node's entry in `fleet --json`; null if it is not listed.
    pub fn sees(&self, name: &str) -> Value {
        let view = self.view();
        view["nodes"].as_array().into_iter().flatten().find(|node| node["node"] == name).cloned().unwrap_or_default()
    }

    /// The names of the nodes that hold a fleet repair slot. `None` if this node has no view of the fleet.
    pub fn holders(&self) -> Option<Vec<String>> {
        let name = |slot: &Value| slot["node"].as_str().unwrap_or("?").to_owned();
        Some(self.view()["slots"].as_array()?.iter().map(name).collect())
    }

    pub fn enroll(&self, other: &Self) {
        wait_until("it has a key", || other.run(&["fleet", "key"]).code == 0);
        let key = other.ask(&["fleet", "key"]);
        self.ask(&["fleet", "enroll"].into_iter().chain(key.split_whitespace()).collect::<Vec<_>>());
    }

    /// The child of `up` that has all these arguments.
    pub fn child(&self, args: &[&str]) -> Option<u32> {
        let up = self.process.as_ref()?.pid();
        let children = fs::read_to_string(format!("/proc/{up}/task/{up}/children")).ok()?;
        children.split_whitespace().filter_map(|pid| pid.parse().ok()).find(|pid: &u32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            args.iter().all(|wanted| line.split('\0').any(|arg| arg == *wanted))
        })
    }

    /// Kills the child of `up` that has these arguments, and returns its pid.
    pub fn kill(&self, args: &[&str]) -> u32 {
        let pid = self.child(args).unwrap_or_else(|| panic!("{args:?} does not run"));
        kill(pid, Signal::KILL);
        pid
    }
}

/// Sends an HTTP GET to a loopback address, and returns the whole response, including the headers.
pub fn http_get(address: &str, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
