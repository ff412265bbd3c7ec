//! How a unit's run ended: its exit status, its error line, and a process that holds its port.
//!
//! This needs the system journal and other users' processes, so only root gets all of it. A page asks the [`service`].

mod port;
pub mod service;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_host::tools::{Limits, journalctl};
use zeta_bft_untrusted as untrusted;

/// How many of a run's last log entries are searched for its error line.
const LOG_ENTRIES: usize = 40;
const LIMITS: Limits = Limits { lines: usize::MAX, bytes: 256 * 1024, time: Duration::from_secs(10) };
/// `SD_MESSAGE_UNIT_PROCESS_EXIT`, which systemd logs when a process of a unit fails.
const PROCESS_EXIT: &str = "MESSAGE_ID=98e322203f7a4ed290d09fe03c09fe15";
pub(crate) const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// Selects a run of a subject.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) subject: String,
    /// systemd's invocation id, for a unit that is down. `None` selects the last run that failed.
    pub(crate) invocation: Option<String>,
}

/// All text is masked.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Crash {
    pub(crate) exit_code: Option<i32>,
    pub(crate) signal: Option<i32>,
    /// When the process failed, in Unix milliseconds.
    pub(crate) at_ms: Option<u64>,
    pub(crate) error_line: Option<String>,
    /// Such as `8080 is held by node (pid 7, shop.service)`.
    pub(crate) port_holder: Option<String>,
}

impl Crash {
    /// Whether a process is known to have failed, as opposed to ending normally or being asked to stop.
    fn has_failed(&self) -> bool {
        self.exit_code.is_some_and(|code| code != 0) || self.signal.is_some_and(|signal| signal != SIGTERM)
    }
}

/// `None` if the subject is not configured, or this user finds no such run.
pub(crate) async fn read(settings: &Settings, run: &Run) -> Option<Crash> {
    let name = settings.policy.named(&run.subject).ok()?;
    let unit = &settings.policy.subject(&name)?.unit;

    let (failed, crash) = last_failure(unit, run.invocation.as_deref()).await.unzip();
    let invocation = run.invocation.clone().or(failed)?;
    let log = log(unit, &invocation).await;

    let crash = crash.unwrap_or_default();
    let probe = settings.probes.get(&name).map(|probe| probe.target.to_string()).unwrap_or_default();
    Some(Crash {
        error_line: error_line(&log, &crash),
        port_holder: port::holder(unit, &log, &probe, run.invocation.is_some()).await,
        ..crash
    })
}

/// The invocation id and exit status of the unit's last process that failed.
async fn last_failure(unit: &str, invocation: Option<&str>) -> Option<(String, Crash)> {
    let fields = "--output-fields=EXIT_CODE,EXIT_STATUS,INVOCATION_ID";
    let options = ["--output=export", "--lines=1", fields, "_PID=1", PROCESS_EXIT];
    let commands = ["COMMAND=ExecStart", "COMMAND=ExecStartPre"];

    let mut arguments: Vec<_> = options.into_iter().chain(commands).map(str::to_owned).collect();
    arguments.push(format!("UNIT={unit}"));
    arguments.extend(invocation.map(|id| format!("INVOCATION_ID={id}")));
    parse_failure(&journalctl::query(&arguments, LIMITS).await.ok()?)
}

fn parse_failure(entry: &[String]) -> Option<(String, Crash)> {
    let field = |name: &str| entry.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let status = field("EXIT_STATUS")?.parse().ok()?;
    let has_exited = field("EXIT_CODE")? == "exited";

    let crash = Crash {
        exit_code: has_exited.then_some(status),
        signal: (!has_exited).then_some(status),
        at_ms: Some(field("__REALTIME_TIMESTAMP")?.parse::<u64>().ok()? / 1000),
        ..Crash::default()
    };
    Some((field("INVOCATION_ID")?.to_owned(), crash))
}

/// The last lines of one run. Matching the unit too keeps a caller from reading any other unit's log.
async fn log(unit: &str, invocation: &str) -> String {
    let arguments = [
        "--output=cat".to_owned(),
        format!("--lines={LOG_ENTRIES}"),
        format!("_SYSTEMD_UNIT={unit}"),
        format!("_SYSTEMD_INVOCATION_ID={invocation}"),
    ];
    journalctl::query(&arguments, LIMITS).await.unwrap_or_default().join("\n")
}

/// The last log line that mentions an error, or else the last line of a run that failed. Stack frames are skipped.
fn error_line(log: &str, crash: &Crash) -> Option<String> {
    // A killed process had no chance to log the cause.
    if crash.signal == Some(SIGKILL) {
        return None;
    }

    let is_go_frame =
        |line: &str| line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '));
    // Mask the whole log, because a line of a private key is recognised only beside the others.
    let log = untrusted::mask::mask_lines(log);
    let lines =
        || log.lines().rev().filter(|line| line.starts_with(|c: char| !c.is_whitespace()) && !is_go_frame(line));
    let names_error = |line: &&str| {
        let line = line.to_ascii_lowercase();
        ["error", "fatal", "panic", "exception", "failed"].iter().any(|word| line.contains(word))
    };
    lines().find(names_error).or_else(|| lines().next().filter(|_| crash.has_failed())).map(untrusted::line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exited(code: i32) -> Crash {
        Crash { exit_code: Some(code), ..Crash::default() }
    }

    #[test]
    fn an_ordinary_line_is_quoted_only_for_a_run_that_failed() {
        let killed = |signal| Crash { signal: Some(signal), ..Crash::default() };
        for ended in [Crash::default(), exited(0), killed(SIGTERM)] {
            assert_eq!(error_line("starting\n", &ended), None, "{ended:?}");
            assert_eq!(error_line("fatal: no disk\nbye\n", &ended).as_deref(), Some("fatal: no disk"), "{ended:?}");
        }

        assert_eq!(error_line("starting\n", &killed(6)).as_deref(), Some("starting"));
        assert_eq!(error_line("fatal: no disk\n", &killed(SIGKILL)), None);
    }

    #[test]
    fn the_error_line_search_skips_stack_frames_and_trailing_lines() {
        let error_line = |log: &str| error_line(log, &exited(1));
        let log = "starting\nError: Cannot find module 'x'\n    at onError (a.js:1)\n\nNode.js v22.1.0\n";
        assert_eq!(error_line(log).as_deref(), Some("Error: Cannot find module 'x'"));
        assert_eq!(error_line("starting\nport 80 is in use\n").as_deref(), Some("port 80 is in use"));
        assert_eq!(error_line("panic: bad page\nlog.(*L).Panicf(0xc0, 1)\n").as_deref(), Some("panic: bad page"));
        assert_eq!(error_line("\n"), None);
    }

    #[test]
    fn systemds_record_of_a_failed_process_gives_its_status_or_its_signal() {
        let parse = |code: &str| {
            let entry = ["__REALTIME_TIMESTAMP=5000000", code, "EXIT_STATUS=11", "INVOCATION_ID=ab"];
            let (invocation, crash) = parse_failure(&entry.map(str::to_owned)).unwrap();
            (invocation, crash.at_ms, crash.exit_code, crash.signal)
        };
        assert_eq!(parse("EXIT_CODE=exited"), ("ab".into(), Some(5000), Some(11), None));
        assert_eq!(parse("EXIT_CODE=dumped"), ("ab".into(), Some(5000), None, Some(11)));
        assert_eq!(parse_failure(&[]), None);
    }
}
