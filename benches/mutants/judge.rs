//! Runs the test suites against each mutant, one suite at a time. The code calls such a suite a judge.

use std::fmt;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use zeta_bft_host::clock;

/// A test suite that is run against each mutant.
pub struct Judge {
    pub name: &'static str,
    /// The name of the Cargo test target that holds this suite. For the core library's unit tests, the name is
    /// `zeta_bft_core`.
    target: &'static str,
    /// Extra Cargo arguments for building this suite.
    settings: &'static [&'static str],
    /// The arguments for each successive run of the suite, quickest selection first. The last run includes all tests of
    /// the earlier ones.
    turns: &'static [&'static [&'static str]],
}

/// The unit tests simulate hours, so they get the light optimisation that `cargo test` gives them.
const QUICK_BUILD: &[&str] = &["--config", "profile.sim.opt-level=1", "--config", "profile.sim.incremental=true"];

/// The quickest of the unit tests that catch most mutants.
const FIRST_CLAIMS: &[&str] = &[
    "protocol::warden::tests::votes",
    "protocol::warden::tests::liars",
    "protocol::warden::tests::journal",
    "protocol::warden::tests::challenges",
    "protocol::warden::tests::acts",
    "protocol::certificate",
    "protocol::cpu",
    "protocol::equivocation",
    "protocol::kernel::ledger",
    "--skip=a_full_statement_history_drops",
    "--skip=observe_mode",
    "--skip=two_vendors_that_report_each_other_broken",
    "--skip=a_subject_in_cool_down",
];

/// The `protocol` unit tests, except a dozen slow ones. This set catches nine mutants in ten.
const QUICK_CLAIMS: &[&str] = &[
    "protocol::",
    "--skip=a_persona_asleep_between_ticks",
    "--skip=the_timer_is_never_due_in_the_past",
    "--skip=a_quorum_size_must_be_above_f",
    "--skip=a_full_statement_history_drops",
    "--skip=warden::tests::budgets",
    "--skip=warden::tests::settling::a_restarted_k3s_gets_its_full_recovery_time",
    "--skip=a_restarted_k3s_gets_its_startup_time",
    "--skip=a_held_subject_is_not_repaired_until",
    "--skip=observe_mode",
    "--skip=two_vendors_that_report_each_other_broken",
    "--skip=a_subject_in_cool_down",
];

/// The test suites in the order in which they run, fastest first.
pub const JUDGES: [Judge; 3] = [
    Judge {
        name: "claims",
        target: "zeta_bft_core",
        settings: QUICK_BUILD,
        turns: &[FIRST_CLAIMS, QUICK_CLAIMS, &["protocol::"]],
    },
    Judge { name: "model", target: "model", settings: &[], turns: &[&[]] },
    Judge { name: "simulator", target: "sim", settings: &[], turns: &[&[]] },
];

/// The number of simulator seeds to run.
const SEEDS: &str = "200";

/// A test suite's CPU time limit is this multiple of its run time without mutants, plus [`SPARE`]. The limit stops
/// endless loops. It counts CPU time so that a busy machine does not trigger it.
const SLOWER: u32 = 8;
const SPARE: Duration = Duration::from_secs(60);
/// The wall-clock limit, as a multiple of the CPU time limit.
const IDLE: u32 = 10;
/// The signal that a process gets when it exceeds its CPU time limit.
const SIGXCPU: i32 = 24;

/// Address space limit in KiB, so that a mutant cannot exhaust the machine's memory.
const MEMORY: &str = "12000000";

/// How a test suite caught a mutant.
#[derive(Debug)]
pub enum How {
    /// The name of the first test that failed. The suite was stopped at that point.
    Failed(String),
    /// The test program died, most likely from lack of memory.
    Crashed,
    /// The tests exceeded their CPU time limit ([`SLOWER`]) or wall-clock limit ([`IDLE`]), which suggests an endless
    /// loop. Holds the CPU time limit.
    Endless(Duration),
}

#[derive(Debug)]
pub struct Verdict {
    pub judge: &'static str,
    how: How,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.judge;
        match &self.how {
            How::Failed(test) => write!(f, "{name}: `{}`", test.rsplit("::").next().unwrap_or(test)),
            How::Crashed => write!(f, "{name}: it crashed"),
            How::Endless(limit) => write!(f, "{name}: not done after {} s of CPU time", limit.as_secs()),
        }
    }
}

/// The compiled test suites, which are known to pass with no mutant active.
pub struct Court {
    at: PathBuf,
    judges: Vec<(&'static Judge, PathBuf, Duration)>,
}

impl Court {
    /// Builds the tests in `at`, a copy of the source tree, and checks that they pass with no mutant active.
    pub fn open(at: &Path, judges: &'static [Judge]) -> Self {
        let mut court = Self { at: at.to_path_buf(), judges: Vec::new() };
        for judge in judges {
            let program = build(at, judge);
            let began = clock::now();
            let all = judge.turns.last().expect("a test suite gets to run");
            let noticed = court.ask(all, &program, 0, Duration::from_secs(3600));
            assert!(noticed.is_none(), "{} fails with no mutant enabled: {noticed:?}", judge.name);
            let took = clock::now().saturating_since(began);
            println!("{}: content after {} s with every mutant asleep", judge.name, took.as_secs());
            court.judges.push((judge, program, took));
        }
        court
    }

    /// Runs the test suites against this mutant until one catches it. `None` if the mutant survives.
    pub fn judge(&self, mutant: usize) -> Option<Verdict> {
        self.judges.iter().find_map(|(judge, program, asleep)| {
            let limit = *asleep * SLOWER + SPARE;
            let how = judge.turns.iter().find_map(|turn| self.ask(turn, program, mutant, limit))?;
            Some(Verdict { judge: judge.name, how })
        })
    }

    /// Each test suite's run time with no mutant active.
    pub fn asleep(&self) -> String {
        let each = self.judges.iter().map(|(judge, _, took)| format!("{} {} s", judge.name, took.as_secs()));
        each.collect::<Vec<_>>().join(", ")
    }

    fn ask(&self, arguments: &[&str], program: &Path, mutant: usize, limit: Duration) -> Option<How> {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -v $1 && ulimit -S -t $2 && shift 2 && exec \"$@\"", "sh", MEMORY]);
        command.arg(limit.as_secs().to_string()).arg(program);
        command.args(arguments).current_dir(&self.at);
        command.env("MUTANT", mutant.to_string()).env("RUST_BACKTRACE", "0").env("ZETA_BFT_SEEDS", SEEDS);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());

        let mut running = Running(command.spawn().expect("the test suite starts"));
        let stdout = BufReader::new(running.0.stdout.take().expect("it is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.split(b'\n').map_while(Result::ok) {
                if sender.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                    return;
                }
            }
        });

        let began = clock::now();
        loop {
            let left = (limit * IDLE).saturating_sub(clock::now().saturating_since(began));
            match lines.recv_timeout(left) {
                Ok(line) => {
                    let failed = line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"));
                    if let Some(test) = failed {
                        return Some(How::Failed(test.to_owned()));
                    }
                }
                Err(RecvTimeoutError::Timeout) => return Some(How::Endless(limit)),
                Err(RecvTimeoutError::Disconnected) => {
                    let status = running.0.wait().expect("the test suite's exit status is readable");
                    let how = if status.signal() == Some(SIGXCPU) { How::Endless(limit) } else { How::Crashed };
                    return (!status.success()).then_some(how);
                }
            }
        }
    }
}

/// The process of a running test suite, killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Builds a test suite and returns the path of its executable.
fn build(at: &Path, judge: &Judge) -> PathBuf {
    let mut command = Command::new(env!("CARGO"));
    command.args(["test", "--locked", "--profile", "sim"]);
    command.args(["--no-run", "--message-format", "json-render-diagnostics"]);
    command.args(judge.settings);
    match judge.target {
        "zeta_bft_core" => command.args(["--lib", "--package", "zeta-bft-core"]),
        target => command.args(["--package", &format!("zeta-bft-{target}")]),
    };
    command.current_dir(at).env("CARGO_TARGET_DIR", at.join("target")).stderr(Stdio::inherit());
    let output = command.output().expect("cargo runs");
    assert!(output.status.success(), "the copy in {} cannot be built", at.display());
    let mut messages = output.stdout.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
    let program = messages.find_map(|message: serde_json::Value| {
        let is_it = message["profile"]["test"] == true && message["target"]["name"] == judge.target;
        is_it.then(|| message["executable"].as_str().map(PathBuf::from)).flatten()
    });
    program.expect("Cargo reports the executable's path")
}
