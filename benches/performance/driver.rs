//! Runs inside the test node: sends SIGKILL or SIGSTOP to each benchmarked service in turn, and records when systemd
//! restarted it.

use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Timing;

/// Polling interval. It does not affect precision, because the times come from systemd's own timestamps.
const POLL: Duration = Duration::from_millis(20);
/// How long a service runs before it is killed again.
const REST: Duration = Duration::from_millis(200);
/// After killing or stopping a service, wait this long before each check for its new process, so that running
/// `systemctl` does not slow the repair.
const HANDS_OFF: Duration = Duration::from_millis(150);
/// A service that has not restarted within this time fails the trial.
const PATIENCE: Duration = Duration::from_secs(60);

struct Contestant {
    name: &'static str,
    unit: &'static str,
    /// The subject name, if zeta-bft repairs this service.
    subject: Option<&'static str>,
}

const KILLED: [Contestant; 5] = [
    Contestant { name: "restart-0", unit: "restart-0.service", subject: None },
    Contestant { name: "floor", unit: "floored.service", subject: None },
    Contestant { name: "floor, wrapper's settings", unit: "floored-wrapper.service", subject: None },
    Contestant { name: "unit", unit: "bench.service", subject: Some("bench") },
    Contestant { name: "wrapper", unit: "zeta-otto.service", subject: Some("otto") },
];
const STOPPED: [Contestant; 2] = [
    Contestant { name: "watchdog", unit: "watchdog.service", subject: None },
    Contestant { name: "wrapper", unit: "zeta-lior.service", subject: Some("lior") },
];

/// One repair. Times are microseconds on `CLOCK_MONOTONIC`.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Trial {
    pub fault: String,
    pub name: String,
    pub struck: u64,
    pub exit_seen: u64,
    pub job_began: u64,
    pub forked: u64,
    pub ready: u64,
}

impl Trial {
    pub fn is(&self, fault: &str, name: &str) -> bool {
        self.fault == fault && self.name == name
    }

    pub fn ms_until(&self, at: u64) -> f64 {
        at.saturating_sub(self.struck) as f64 / 1000.0
    }

    pub fn total_ms(&self) -> f64 {
        self.ms_until(self.forked)
    }
}

/// Prints one line of JSON per trial.
pub fn run(kills: usize, stops: usize) {
    let series = [("kill", Signal::KILL, &KILLED[..], kills), ("stop", Signal::STOP, &STOPPED[..], stops)];
    for (fault, signal, contestants, rounds) in series {
        for _ in 0..rounds {
            for contestant in contestants {
                println!("{}", json!(strike(fault, contestant, signal)));
            }
        }
    }
}

fn strike(fault: &str, contestant: &Contestant, signal: Signal) -> Trial {
    let unit = contestant.unit;
    let calm = || contestant.subject.is_none_or(|subject| state(subject) == "healthy");
    let pid = poll(unit, || running(unit).filter(|_| calm())).number("MainPID");
    if signal == Signal::STOP {
        crate::local::rest_before_hang();
    } else {
        std::thread::sleep(REST);
    }
    let struck = monotonic();
    kill_process(pid.try_into().ok().and_then(Pid::from_raw).expect("a pid"), signal).expect("the process runs");
    let new = poll(unit, || {
        std::thread::sleep(HANDS_OFF);
        running(unit).filter(|now| now.number("MainPID") != pid)
    });
    let [exit_seen, job_began, forked, ready] = STAMPS.map(|stamp| new.number(stamp));
    Trial { fault: fault.into(), name: contestant.name.into(), struck, exit_seen, job_began, forked, ready }
}

fn poll<T>(unit: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = monotonic() + PATIENCE.as_secs() * 1_000_000;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(monotonic() < deadline, "{unit} was not running and healthy within {PATIENCE:?}");
        std::thread::sleep(POLL);
    }
}

const STAMPS: [&str; 4] = [
    "ActiveExitTimestampMonotonic",
    "ConditionTimestampMonotonic",
    "ExecMainStartTimestampMonotonic",
    "ActiveEnterTimestampMonotonic",
];

/// The output of `systemctl show`.
struct Properties(String);

impl Properties {
    fn number(&self, name: &str) -> u64 {
        let value = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')?.parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {}", self.0))
    }
}

fn running(unit: &str) -> Option<Properties> {
    let shown = output("systemctl", &["show", "-p", &format!("ActiveState,MainPID,{}", STAMPS.join(",")), unit]);
    shown.lines().any(|line| line == "ActiveState=active").then_some(Properties(shown))
}

fn state(subject: &str) -> String {
    let told: Value = serde_json::from_str(&output("zeta-bft", &["quorum", subject, "--json"])).unwrap_or_default();
    told["subjects"][0]["state"].as_str().unwrap_or_default().to_owned()
}

fn output(program: &str, arguments: &[&str]) -> String {
    let done = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

fn monotonic() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0) / 1000
}

/// A minimal service that feeds systemd's watchdog as often as a wrapper is pinged.
pub fn feed() {
    sd_notify::notify(&[sd_notify::NotifyState::Ready]).expect("systemd listens");
    loop {
        sd_notify::notify(&[sd_notify::NotifyState::Watchdog]).expect("systemd listens");
        std::thread::sleep(Timing::default().ping);
    }
}
