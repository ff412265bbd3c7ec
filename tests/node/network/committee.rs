//! Test harness: a committee of real processes, with each agent in its own network namespace.

use crate::net::{self, Net, PERSONAS};
use rustix::process::{Pid, Signal};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tokio::runtime::Runtime;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::connect;
use zeta_bft_net::v1;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;

/// How long `Committee::until` waits for a condition.
pub const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
const VENDORS: [&str; 3] = ["google-gemini", "anthropic", "openai"];

/// Each subject's current invocation ID.
pub type Runs = BTreeMap<String, String>;

pub struct Committee {
    up: Child,
    runtime: Runtime,
    pub paths: Paths,
    pub dir: tempfile::TempDir,
    /// Declared after `up`, so that the network is dropped last.
    pub net: Net,
}

impl Committee {
    /// Starts a committee, and waits until it is healthy and fully connected.
    pub fn set() -> Self {
        let dir = tempfile::Builder::new().prefix("zeta-bft-").tempdir().unwrap();
        let paths = Paths::below(dir.path());
        std::fs::create_dir_all(paths.config()).unwrap();
        std::fs::write(paths.node_toml(), node_toml()).unwrap();
        let made = command(dir.path(), &["init"]);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let net = Net::set();
        let (name, value) = net.environment();
        let mut up = Command::new(std::env::current_exe().unwrap());
        up.arg("--dir")
            .arg(dir.path())
            .args(["up", "--drill"])
            .env(name, value)
            .env(testkit::BINARY, testkit::program());
        up.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").env("RUST_LOG", "info,zeta_bft::agent::peers=debug");
        let log = std::fs::File::create(dir.path().join("log")).unwrap();
        let mut up = up.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let said = up.stdout.take().expect("it was asked for");
        // Drain the output, or `up` would block on a full pipe.
        std::thread::spawn(move || BufReader::new(said).lines().for_each(drop));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let committee = Self { up, runtime, paths, dir, net };
        committee.all_is_well();
        committee
    }

    /// Waits until every subject is healthy and every agent hears the others.
    pub fn all_is_well(&self) {
        self.until("everything is healthy, and all see each other", || {
            let healthy = |view: v1::QuorumView| {
                view.vendors_live == 3 && view.subjects.iter().all(|subject| &*subject.state == "healthy")
            };
            self.view().is_some_and(healthy) && PERSONAS.iter().all(|persona| self.hears(persona).len() == 2)
        });
    }

    pub fn view(&self) -> Option<v1::QuorumView> {
        self.ask(&self.paths.inspect_socket())
    }

    fn ask(&self, socket: &Path) -> Option<v1::QuorumView> {
        self.runtime.block_on(async {
            let asked = async {
                let connection = connect(socket).await.ok()?;
                let view = InspectServiceClient::new(connection.channel).quorum(v1::QuorumRequest::default()).await;
                view.ok().map(tonic::Response::into_inner)
            };
            tokio::time::timeout(Duration::from_secs(5), asked).await.ok().flatten()
        })
    }

    /// The peers that an agent currently sees as live.
    pub fn hears(&self, persona: &str) -> Vec<String> {
        let socket = self.paths.agent_socket(&PersonaId::new(persona).unwrap());
        let others = |view: v1::QuorumView| {
            let others = view.personas.into_iter().filter(|other| other.live && other.persona != persona);
            others.map(|other| other.persona).collect()
        };
        self.ask(&socket).map(others).unwrap_or_default()
    }

    /// Whether two agents have lost contact in both directions.
    pub fn apart(&self, one: &str, other: &str) -> bool {
        !self.hears(one).iter().any(|heard| heard == other) && !self.hears(other).iter().any(|heard| heard == one)
    }

    pub fn runs(&self) -> Runs {
        let view = self.view().expect("the warden answers");
        view.subjects.into_iter().map(|subject| (subject.name, subject.incarnation)).collect()
    }

    /// Kills a subject's process, waits for its replacement to run, and returns the time that this took.
    pub fn kill(&self, subject: &str) -> Duration {
        let of = |view: v1::QuorumView| {
            view.subjects.into_iter().find(|shown| shown.name == subject).expect("it is configured")
        };
        let before = of(self.view().expect("the warden answers"));
        let pid = i32::try_from(before.pid.expect("it runs")).unwrap();
        let killed_at = clock::now();
        rustix::process::kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
        self.until("it was repaired", || {
            self.view().map(of).is_some_and(|now| now.incarnation != before.incarnation && now.pid.is_some())
        });
        clock::now().saturating_since(killed_at)
    }

    pub fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let end = clock::now() + PATIENCE;
        while !holds() {
            assert!(clock::now() < end, "timed out waiting for: {what}; {:#?}", self.view().map(|view| view.subjects));
            std::thread::sleep(PAUSE);
        }
    }

    /// Asserts that no subject is restarted during `time`.
    pub fn nobody_is_restarted_for(&self, time: Duration, before: &Runs) {
        let end = clock::now() + time;
        while clock::now() < end {
            assert_eq!(self.runs(), *before, "a process was restarted");
            std::thread::sleep(PAUSE * 4);
        }
    }

    /// Runs a `zeta-bft` command against this committee.
    pub fn command(&self, words: &[&str]) -> Output {
        command(self.dir.path(), words)
    }

    /// Runs `zeta-bft` in the router's namespace, without access to the committee's directory.
    pub fn run_elsewhere(&self, words: &[&str]) -> Output {
        let mut command = net::command_in(&self.net.router(), testkit::program());
        command.arg("--dir").arg("/nonexistent").args(words).env_remove("ZETA_BFT_DIR").output().unwrap()
    }

    /// The number of "peer connected" log lines so far. Both ends log one, so each connection counts twice.
    pub fn connections_logged(&self) -> usize {
        self.log().matches("peer connected").count()
    }

    /// The log of all the committee's processes.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub fn say_last(&self) {
        let log = self.log();
        let lines: Vec<_> = log.lines().filter(|line| !line.contains("tick succeeded")).collect();
        let last = lines.len().saturating_sub(80);
        eprintln!("--- the end of the committee's log ---\n{}\n---", lines[last..].join("\n"));
    }
}

impl Drop for Committee {
    fn drop(&mut self) {
        let up = Pid::from_raw(i32::try_from(self.up.id()).unwrap()).unwrap();
        let _ = rustix::process::kill_process(up, Signal::TERM);
        for _ in 0..300 {
            if matches!(self.up.try_wait(), Ok(Some(_))) {
                return;
            }
            std::thread::sleep(PAUSE);
        }
        // Killing `up` is enough, because its children exit when it dies.
        let _ = self.up.kill();
        let _ = self.up.wait();
    }
}

fn command(dir: &Path, words: &[&str]) -> Output {
    Command::new(testkit::program()).arg("--dir").arg(dir).args(words).env_remove("ZETA_BFT_DIR").output().unwrap()
}

fn node_toml() -> String {
    let mut text = "cluster = \"test\"\nnode = \"test\"\nmode = \"act\"\nf = 1\nq = 2\n".to_owned();
    for (persona, vendor) in PERSONAS.iter().zip(VENDORS) {
        let _ = write!(
            text,
            "[personas.{persona}]\nvendor = \"{vendor}\"\ncommand = [\"date\"]\ntick_interval = \"1s\"\n\
             [tcp.{persona}]\nlisten = \"{}\"\naddress = \"{}\"\n",
            net::listens(persona),
            net::found(persona)
        );
    }
    text + "[metrics]\nwarden = \"127.0.0.1:0\"\nagents = \"127.0.0.1:0\"\nwrappers = \"127.0.0.1:0\"\n"
}
