//! A committee in a temporary directory: its configuration, its `up` process, and queries against it.

use crate::poll;
use crate::process::{is_alive, kill};
use crate::quorum::Quorum;
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;
use zeta_bft_backend::process::protocol::{UpAnswer, UpRequest};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::statement::{Codec as _, Receipt, ReceiptKind};
use zeta_bft_core::wire::Proto;

/// The timeout for any wait whose duration is not under test.
pub const PATIENCE: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(10);
pub const PERSONAS: [(&str, &str); 3] = [("otto", "anthropic"), ("lior", "google-gemini"), ("vera", "openai")];

/// Builds `node.toml`. Metrics use free ports, and by default each persona runs `date` every second.
#[derive(Clone)]
pub struct Config {
    /// The body of each `[personas.NAME]` table.
    personas: BTreeMap<&'static str, String>,
    head: String,
    tail: String,
}

impl Default for Config {
    fn default() -> Self {
        let quiet = |(persona, _): (&'static str, _)| (persona, tick("date", "1s"));
        Self { personas: PERSONAS.map(quiet).into(), head: "mode = \"act\"\n".into(), tail: String::new() }
    }
}

/// The options of a persona whose tick is a shell script.
pub fn tick(script: &str, interval: &str) -> String {
    assert!(!script.contains("'''"));
    format!("command = [\"/bin/sh\", \"-c\", '''{script}''']\ntick_interval = \"{interval}\"\n")
}

impl Config {
    /// Replaces one persona's options.
    pub fn persona(mut self, persona: &'static str, options: String) -> Self {
        self.personas.insert(persona, options);
        self
    }

    /// Replaces the options of all personas.
    pub fn all_personas(self, options: &str) -> Self {
        PERSONAS.iter().fold(self, |config, (persona, _)| config.persona(persona, options.to_owned()))
    }

    pub fn with(mut self, tables: &str) -> Self {
        self.tail.push_str(tables);
        self
    }

    /// Adds a page command that appends each page to `file`.
    pub fn paging(self, file: &str) -> Self {
        self.with(&format!(
            "[page]\ncommand = [\"/bin/sh\", \"-c\", 'echo \"$ZETA_BFT_PAGE_TEXT\" >> {file}', \"page\"]\n"
        ))
    }

    pub fn observing(mut self) -> Self {
        self.head = "mode = \"observe\"\n".into();
        self
    }

    pub fn text(&self) -> String {
        let mut text = format!("cluster = \"test\"\nnode = \"test\"\n{}f = 1\nq = 2\n", self.head);
        for (persona, vendor) in PERSONAS {
            let _ = write!(text, "[personas.{persona}]\nvendor = \"{vendor}\"\n{}", self.personas[persona]);
        }
        text.push_str("[metrics]\n");
        for part in ["warden", "agents", "wrappers"] {
            let _ = writeln!(text, "{part} = \"127.0.0.1:0\"");
        }
        text + &self.tail
    }
}

/// A temporary directory for one committee.
pub struct TestDir {
    dir: tempfile::TempDir,
    variables: Vec<(&'static str, &'static str)>,
}

impl Default for TestDir {
    fn default() -> Self {
        Self::new()
    }
}

impl TestDir {
    pub fn new() -> Self {
        Self { dir: tempfile::Builder::new().prefix("zeta-bft-").tempdir().unwrap(), variables: Vec::new() }
    }

    /// Sets `RUST_LOG` for the committee.
    pub fn logging(self, filter: &'static str) -> Self {
        self.with_variable("RUST_LOG", filter)
    }

    /// Sets an environment variable for the committee.
    pub fn with_variable(mut self, name: &'static str, value: &'static str) -> Self {
        self.variables.push((name, value));
        self
    }

    /// The path of a file in the directory, for communication between ticks and the test.
    pub fn file(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Starts the committee with full logs and waits until it is ready.
    pub fn up(self, config: &Config, args: &[&str]) -> Node {
        self.up_with(config, &[args, &["--verbose"]].concat())
    }

    /// Starts the committee with exactly these flags and waits until it is ready.
    pub fn up_with(self, config: &Config, args: &[&str]) -> Node {
        let node = self.up_unchecked(config, args);
        assert!(node.banner().contains(" vendors, quorum of "), "not healthy at the start:\n{}", node.banner());
        // Wait instead of asserting, because on a busy machine a verdict can be stale for a moment.
        node.wait_healthy();
        node
    }

    /// Starts the committee and waits until `up` prints its start-up message, whether or not the committee is healthy.
    pub fn up_unchecked(self, config: &Config, args: &[&str]) -> Node {
        let given = self.dir.path().join("given.toml");
        std::fs::write(&given, config.text()).unwrap();
        self.up_from_file(given.to_str().unwrap(), args)
    }

    /// Like [`Self::up_unchecked`], with an existing configuration file.
    pub fn up_from_file(self, given: &str, args: &[&str]) -> Node {
        let mut all = vec!["--config", given];
        all.extend(args);
        Node {
            up: Up::start(self.dir.path(), &all, &self.variables),
            paths: Paths::below(self.dir.path()),
            directory: self,
        }
    }
}

pub struct Node {
    up: Up,
    pub paths: Paths,
    directory: TestDir,
}

impl Node {
    pub fn file(&self, name: &str) -> String {
        self.directory.file(name)
    }

    /// Runs a `zeta-bft` command on this directory and waits for it to exit.
    pub fn run(&self, args: &[&str]) -> Output {
        command(self.directory.dir.path()).args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub fn ask(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "`{}` failed with {}: {text}", args.join(" "), output.status);
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn quorum(&self) -> Quorum {
        let output = self.run(&["quorum", "--json"]);
        Quorum::read(output.status.code().unwrap_or(-1), &String::from_utf8_lossy(&output.stdout))
    }

    /// The output of `history --json`, one value per line.
    pub fn history(&self) -> Vec<Value> {
        self.ask(&["history", "--json"]).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Every record of the journal's file.
    pub fn journal(&self) -> Vec<Record> {
        let scan = zeta_bft_journal::scan(&std::fs::read(self.paths.journal()).unwrap());
        assert!(scan.damage.is_none(), "{:?}", scan.damage);
        scan.records.iter().map(|stored| Proto.decode(&stored.encoded).unwrap()).collect()
    }

    /// Every receipt in the journal's file.
    pub fn receipts(&self) -> Vec<Receipt> {
        let payload = |record: &Record| match record {
            Record::Receipt(envelope) => Some(Proto.decode(&envelope.payload).unwrap()),
            _ => None,
        };
        self.journal().iter().filter_map(payload).collect()
    }

    pub fn intents(&self, name: &str) -> Vec<Receipt> {
        let about = |receipt: &Receipt| receipt.kind == ReceiptKind::Intent && receipt.subject.as_str() == name;
        self.receipts().into_iter().filter(about).collect()
    }

    /// Checks that `zeta-bft verify` accepts the exported history and the journal, given only the roster.
    pub fn verify(&self) {
        let export = self.file("history.jsonl");
        std::fs::write(&export, self.ask(&["history", "--json"])).unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        for file in ["roster", "journal", "history.jsonl"] {
            let from = match file {
                "roster" => self.paths.roster(),
                "journal" => self.paths.journal(),
                other => PathBuf::from(self.file(other)),
            };
            std::fs::copy(from, elsewhere.path().join(file)).unwrap();
        }
        let mut verify = command(&elsewhere.path().join("nothing"));
        verify.current_dir(elsewhere.path()).args(["verify", "--roster", "roster", "journal", "history.jsonl"]);
        let output = verify.output().unwrap();
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{out}{err}");
    }

    /// Reads a unit's state from the socket of `zeta-bft up`. This is faster than running a command.
    pub fn unit(&self, name: &str) -> UnitState {
        let mut stream = BufReader::new(UnixStream::connect(self.paths.pid1_socket()).unwrap());
        let request = UpRequest::Read { subject: name.into() };
        writeln!(stream.get_mut(), "{}", serde_json::to_string(&request).unwrap()).unwrap();
        let mut line = String::new();
        stream.read_line(&mut line).unwrap();
        match serde_json::from_str(&line).unwrap() {
            UpAnswer::Unit(report) => report.read().unwrap().1,
            other => panic!("unexpected answer about {name}: {other:?}"),
        }
    }

    /// The main process of a subject.
    pub fn pid(&self, name: &str) -> u32 {
        self.unit(name).main_pid.unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// The warden's pid, if it is running.
    pub fn warden(&self) -> Option<u32> {
        let warden = |pid: &u32| arguments(*pid).iter().any(|word| word == "warden");
        children(self.up.pid()).into_iter().find(warden)
    }

    /// Kills the warden, and waits until a new one has heartbeats from all agents.
    pub fn replace_warden(&self) {
        let old = self.warden().expect("the warden runs");
        kill(old, Signal::KILL);
        self.wait_until(PATIENCE, "a new warden has heartbeats from all agents", || {
            self.warden().is_some_and(|new| new != old) && self.quorum().view["vendors_live"] == 3
        });
    }

    /// How often `up` has started a unit.
    pub fn starts(&self, name: &str) -> usize {
        let line = format!("started unit={name} ");
        self.log().lines().filter(|text| text.contains(&line)).count()
    }

    /// The metrics of a daemon, such as `warden`, `agent-otto` or `wrap-otto`.
    pub fn scrape(&self, daemon: &str) -> String {
        self.get(daemon, "/metrics")
    }

    /// A daemon's HTTP response for `path`.
    pub fn get(&self, daemon: &str, path: &str) -> String {
        let address = std::fs::read_to_string(self.paths.metrics_address(daemon)).unwrap();
        let mut stream = TcpStream::connect(address.trim()).unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes())
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Sums the series of one warden metric that have all of `labels`.
    pub fn metric(&self, family: &str, labels: &[&str]) -> f64 {
        let scrape = self.scrape("warden");
        let mine = |line: &&str| {
            let name = line.split(['{', ' ']).next();
            name == Some(family) && labels.iter().all(|label| line.contains(label))
        };
        let lines: Vec<_> = scrape.lines().filter(mine).collect();
        assert!(!lines.is_empty(), "no {family} with {labels:?} in\n{scrape}");
        lines.iter().map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    }

    /// Asserts that no agent is quarantined or was accused of equivocation.
    pub fn assert_no_equivocation(&self) {
        assert_eq!(self.metric("zeta_bft_equivocations_total", &[]), 0.0);
        let quorum = self.quorum();
        for persona in quorum.view["personas"].as_array().unwrap() {
            assert_eq!(persona["quarantined"], false, "{quorum}");
        }
        assert!(!self.journal().iter().any(|record| matches!(record, Record::Quarantine { .. })));
    }

    /// Waits for a condition. On timeout, panics with `what` and the quorum's state.
    pub fn wait_until(&self, limit: Duration, what: &str, holds: impl FnMut() -> bool) {
        if !poll::until(limit, PAUSE, holds) {
            panic!("not within {limit:?}: {what}\n{}", self.quorum());
        }
    }

    pub fn wait_healthy(&self) {
        self.wait_until(PATIENCE, "everything is healthy", || self.quorum().code == 0);
    }

    /// Waits until the subject is healthy with a newer process than `old`.
    pub fn wait_replaced(&self, name: &str, old: &UnitState) {
        self.wait_until(PATIENCE, &format!("a new run of {name} is healthy"), || {
            // Read the unit first. A state that is read earlier can be the `healthy` from before the fault.
            self.unit(name).incarnation != old.incarnation && self.quorum().state(name) == "healthy"
        });
    }

    /// Asserts that a condition stays true for `time`.
    pub fn holds_for(&self, time: Duration, what: &str, mut holds: impl FnMut() -> bool) {
        let broke = poll::until(time, PAUSE, || !holds());
        assert!(!broke, "no longer: {what}\n{}", self.quorum());
    }

    /// Stops `up` with a signal. Returns its exit status, and the directory for another run.
    pub fn stop(mut self, signal: Signal) -> (ExitStatus, TestDir) {
        kill(self.up.pid(), signal);
        let status = self.up.end(PATIENCE).expect("`up` ends");
        (status, self.directory)
    }

    /// The committee's directory. Every process of the committee has it in its arguments or environment.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Sends SIGKILL to `up`. Surviving children are cleaned up when the `Node` is dropped.
    pub fn kill_up(&mut self) {
        kill(self.up.pid(), Signal::KILL);
        self.up.end(PATIENCE).expect("`up` ends");
    }

    /// The stdout of `up`, to the end of its start-up message.
    pub fn banner(&self) -> &str {
        &self.up.banner
    }

    /// The stderr of `up` and its children so far.
    pub fn log(&self) -> String {
        self.up.log()
    }
}

impl TestDir {
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// The `up` process. It is stopped on drop.
struct Up {
    child: Child,
    log: PathBuf,
    dir: PathBuf,
    banner: String,
    /// Kept open, so that output after the banner does not hit a closed pipe.
    _out: BufReader<std::process::ChildStdout>,
}

impl Up {
    fn start(dir: &Path, args: &[&str], variables: &[(&str, &str)]) -> Self {
        let log = dir.join("stderr");
        let stderr = File::options().create(true).append(true).open(&log).unwrap();
        let mut up = command(dir);
        // A wrapper copies and restores the CLI settings in its home, which must not be the developer's.
        up.env("HOME", dir).env_remove("CLAUDE_CONFIG_DIR").env_remove("CODEX_HOME");
        for key in ["ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "CLAUDE_CODE_OAUTH_TOKEN"] {
            up.env_remove(key);
        }
        up.envs(variables.iter().copied());
        up.arg("up").args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = up.spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut text = String::new();
        while out.read_line(&mut text).unwrap() > 0 {
            if text.ends_with("Ctrl-C to stop.\n") {
                return Self { child, log, dir: dir.to_owned(), banner: text, _out: out };
            }
        }
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        panic!("`up` never was ready: {}\n{text}{log}", child.wait().unwrap());
    }

    fn pid(&self) -> u32 {
        self.child.id()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn end(&mut self, limit: Duration) -> Option<ExitStatus> {
        let mut status = None;
        comes_true(limit, &mut || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            eprintln!("---- end of the committee's stderr ----");
            lines[lines.len().saturating_sub(120)..].iter().for_each(|line| eprintln!("{line}"));
        }
        if self.child.try_wait().is_ok_and(|status| status.is_none()) {
            kill(self.child.id(), Signal::TERM);
            if self.end(Duration::from_secs(20)).is_none() {
                let _ = self.child.kill();
                let _ = self.child.wait();
            }
        }
        for pid in processes_naming(&self.dir) {
            kill(pid, Signal::KILL);
        }
    }
}

pub fn command(dir: &Path) -> Command {
    let mut command = Command::new(crate::program());
    command.arg("--dir").arg(dir).env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").env_remove("INVOCATION_ID");
    command.env_remove("RUST_LOG");
    command
}

/// Polls until a condition is true, sleeping for `PAUSE` between polls. Returns false on timeout.
pub fn comes_true(limit: Duration, holds: &mut dyn FnMut() -> bool) -> bool {
    let deadline = clock::now() + limit;
    loop {
        if holds() {
            return true;
        }
        if clock::now() >= deadline {
            return false;
        }
        std::thread::sleep(PAUSE);
    }
}

/// Keeps processes stopped with SIGSTOP, and resumes them on drop.
pub struct Frozen(Vec<u32>);

impl Frozen {
    pub fn new(pids: &[u32]) -> Self {
        pids.iter().for_each(|pid| kill(*pid, Signal::STOP));
        Self(pids.to_vec())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.0.iter().for_each(|pid| kill(*pid, Signal::CONT));
    }
}

pub fn lines_in(file: &str) -> usize {
    std::fs::read_to_string(file).unwrap_or_default().lines().count()
}

fn arguments(pid: u32) -> Vec<String> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

fn all_processes() -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").unwrap();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
}

fn children(parent: u32) -> Vec<u32> {
    let is_child = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        after_name.split_whitespace().nth(1) == Some(&parent.to_string())
    };
    all_processes().into_iter().filter(is_child).collect()
}

/// The running processes that have `dir` in their arguments or environment.
pub fn processes_naming(dir: &Path) -> Vec<u32> {
    let name = dir.as_os_str().as_encoded_bytes();
    let names =
        |file: String| std::fs::read(file).is_ok_and(|bytes| bytes.windows(name.len()).any(|part| part == name));
    let mut found = all_processes();
    found.retain(|pid| {
        *pid != std::process::id()
            && is_alive(*pid)
            && (names(format!("/proc/{pid}/cmdline")) || names(format!("/proc/{pid}/environ")))
    });
    found
}
