//! How a unit's run ended: its exit status, its error line, and a process that holds its port.
//!
//! This needs the system journal and other users' processes, so only root gets all of it. A page asks the [`service`].

mod disk;
mod port;
pub mod service;
mod usual;
pub mod workloads;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_host::clock;
use zeta_bft_host::tools::{OutputLimits, journalctl, systemctl};
use zeta_bft_k3s::settings::discovery::secrets::read_secrets;
use zeta_bft_status::response::details::{QuotedLineKind, RunDetails};
use zeta_bft_untrusted::mask::KnownSecrets;
use zeta_bft_untrusted::quote::{self, AlwaysQuote};
use zeta_bft_untrusted::{self as untrusted, MAX_LINE};

/// How many of a run's last log entries are searched for its error line.
const LOG_ENTRIES: usize = 200;
/// How many of a run's last lines are kept. `systemctl status` shows as many.
const LAST_LINES: usize = 10;
/// In a run that printed at most this many lines, the first may be the error, whatever its words.
const FEW_LINES: usize = 6;
/// How far a run's own lines may lie outside systemd's entries about it. The default `RestartSec=` is twice that.
const SLACK_US: u64 = 50_000;
/// Marks the line that systemd logs when it cannot start a program. The line before that one has the cause.
const FAILED_STEP: &str = "Failed at step ";
const SHOW_LIMIT: Duration = Duration::from_secs(1);
const JOURNAL_LIMITS: OutputLimits =
    OutputLimits { lines: usize::MAX, bytes: 1024 * 1024, time: Duration::from_secs(10) };
/// `SD_MESSAGE_UNIT_PROCESS_EXIT`, which systemd logs when a process of a unit fails.
const PROCESS_EXIT: &str = "MESSAGE_ID=98e322203f7a4ed290d09fe03c09fe15";

/// Selects a run of a subject.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunQuery {
    pub(crate) subject: String,
    /// systemd's invocation id. `None` selects the last run that failed.
    pub(crate) invocation: Option<String>,
    /// When the subject's outage began, in Unix milliseconds.
    pub(crate) since_ms: Option<u64>,
    /// Whether the run has not ended. Its last line then means nothing.
    #[serde(default)]
    pub(crate) is_running: bool,
    /// What its probe got, to be masked with the unit's secrets.
    pub(crate) probe_line: Option<String>,
}

/// Reads from the journal how `run` ended and what it logged. `None` if the subject is not configured, or this user
/// finds no such run.
pub(crate) async fn read_details(settings: &Settings, run: &RunQuery) -> Option<RunDetails> {
    let name = settings.policy.named(&run.subject).ok()?;
    let policy = settings.policy.subject(&name)?;
    // The journal has only a unit's primary name, and the configuration may have an alias.
    let shown = systemctl::show(&[&policy.unit], "Id", SHOW_LIMIT).await.unwrap_or_default();
    let unit = shown.get("Id").unwrap_or(&policy.unit);

    let (failed_invocation, crash) = last_failure(unit, run.invocation.as_deref()).await.unzip();
    let invocation = run.invocation.clone().or(failed_invocation)?;
    let mut log = read_run_log(unit, &invocation).await;
    if policy.kind == SubjectKind::Unit && !log.text.is_empty() {
        log.usual_lines = usual::read_usual_lines(unit, &invocation, run.since_ms.unwrap_or_else(clock::unix_ms)).await;
    }
    let k3s_data = settings.k3s.get(&name).map(|k3s| k3s.data().to_owned());
    let unit_name = unit.to_owned();
    let secrets = read_on_thread(move || read_secrets("/".as_ref(), &unit_name, k3s_data.as_deref())).await?;
    log.mask(&secrets);

    let crash = crash.unwrap_or_default();
    let probe = settings.probes.get(&name).map(|probe| probe.target.to_string()).unwrap_or_default();
    let quote = if run.is_running {
        // A service that still runs may have logged much since its outage began.
        let mut early_lines = String::new();
        if let Some(since_ms) = run.since_ms
            && new_errors(&log.text, &log.usual_lines).is_none()
        {
            early_lines = secrets.mask_lines(&usual::read_lines_at_start_of_outage(unit, &invocation, since_ms).await);
        }
        pick_running_line(&log, &early_lines)
    } else {
        pick_error_line(&log, &policy.kind)
    };
    let (error_line, quoted) = quote.unzip();

    let running_unit = run.is_running.then(|| unit.to_owned());
    Some(RunDetails {
        disk: read_on_thread(move || disk::find_unwritable_disk(&running_unit?)).await.flatten(),
        error_line,
        error_line_kind: quoted.unwrap_or_default(),
        port_holder: port::find_holder(unit, &log.text, &probe).await,
        probe_line: run.probe_line.as_deref().map(|line| secrets.mask(line)),
        last_lines: masked_last_lines(&log.text),
        ..crash
    })
}

/// Picks the text to quote about a service that still runs: its new errors, or else those among the `early_lines` of
/// its outage, or else the unusual line that it repeats most.
fn pick_running_line(log: &InvocationLog, early_lines: &str) -> Option<(String, QuotedLineKind)> {
    if let Some(errors) = new_errors(&log.text, &log.usual_lines).or_else(|| new_errors(early_lines, &log.usual_lines))
    {
        return Some((errors, QuotedLineKind::Error));
    }

    let unusual_lines = usual::remove_usual_lines(&log.text, &log.usual_lines);
    Some((quote::most_repeated_line(&unusual_lines, MAX_LINE)?, QuotedLineKind::LastLine))
}

/// The errors in a running service's `log` that are not among its `usual` lines.
fn new_errors(log: &str, usual: &str) -> Option<String> {
    quote::error_excerpt(&usual::remove_usual_lines(log, usual), AlwaysQuote::Nothing, MAX_LINE)
}

/// Reads on a detached thread, so that a disk that hangs cannot keep the process from ending.
async fn read_on_thread<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(read()))).ok()?;
    receiver.await.ok()
}

/// The invocation id and exit status of the unit's last process that failed.
async fn last_failure(unit: &str, invocation: Option<&str>) -> Option<(String, RunDetails)> {
    let fields = "--output-fields=EXIT_CODE,EXIT_STATUS,INVOCATION_ID";
    let options = ["--output=export", "--lines=1", fields, "_PID=1", PROCESS_EXIT];
    let commands = ["COMMAND=ExecStart", "COMMAND=ExecStartPre"];

    let mut arguments: Vec<_> = options.into_iter().chain(commands).map(str::to_owned).collect();
    arguments.push(format!("UNIT={unit}"));
    arguments.extend(invocation.map(|id| format!("INVOCATION_ID={id}")));
    parse_failure(&journalctl::query(&arguments, JOURNAL_LIMITS).await.ok()?)
}

/// Parses systemd's journal entry about a failed process into its invocation id and exit status.
fn parse_failure(entry: &[String]) -> Option<(String, RunDetails)> {
    let status = export_field(entry, "EXIT_STATUS")?.parse().ok()?;
    let has_exited = export_field(entry, "EXIT_CODE")? == "exited";

    let crash = RunDetails {
        exit_code: has_exited.then_some(status),
        signal: (!has_exited).then_some(status),
        ended_ms: Some(entry_time_us(entry)? / 1000),
        ..RunDetails::default()
    };
    Some((export_field(entry, "INVOCATION_ID")?.to_owned(), crash))
}

/// A field of an entry in the journal's export format.
fn export_field<'a>(entry: &'a [String], name: &str) -> Option<&'a str> {
    entry.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

fn entry_time_us(entry: &[String]) -> Option<u64> {
    export_field(entry, "__REALTIME_TIMESTAMP")?.parse().ok()
}

/// What was logged during one run.
#[derive(Debug, Default)]
struct InvocationLog {
    /// The last lines of the unit's own processes.
    text: String,
    /// systemd's warnings about the run, without those that it logs for every failure.
    warnings: Vec<String>,
    /// What the unit also logged while it last worked.
    usual_lines: String,
}

impl InvocationLog {
    fn mask(&mut self, secrets: &KnownSecrets) {
        for text in [&mut self.text, &mut self.usual_lines].into_iter().chain(&mut self.warnings) {
            *text = secrets.mask_lines(text);
        }
    }
}

/// Reads what the unit and systemd logged during one invocation. The queries match the unit as well as the invocation,
/// so that a caller cannot read any other unit's log.
async fn read_run_log(unit: &str, invocation: &str) -> InvocationLog {
    let options = ["--output=export", "--output-fields=MESSAGE,MESSAGE_ID,PRIORITY", "_PID=1"].map(str::to_owned);
    let run_filters = [format!("--lines={LOG_ENTRIES}"), format!("UNIT={unit}"), format!("INVOCATION_ID={invocation}")];
    let exported = journalctl::query(&[&options[..], &run_filters].concat(), JOURNAL_LIMITS).await.unwrap_or_default();
    let entries = || exported.split(String::is_empty);

    // Priority 4 is a warning, and lower is worse. The entries that systemd logs for every failure have a `MESSAGE_ID`.
    let is_warning =
        |entry: &&[String]| export_field(entry, "PRIORITY") <= Some("4") && export_field(entry, "MESSAGE_ID").is_none();
    let warnings =
        entries().filter(is_warning).filter_map(|entry| export_field(entry, "MESSAGE")).map(str::to_owned).collect();

    let mut text = read_unit_lines(unit, &[format!("_SYSTEMD_INVOCATION_ID={invocation}")]).await;
    // With `RestartMode=direct`, journald gives the lines of every run the first run's id.
    let times = || entries().filter_map(entry_time_us);
    if text.is_empty()
        && let Some(began) = times().min()
        && let Some(ended) = times().max()
    {
        let at = |us: u64| format!("@{}.{:06}", us / 1_000_000, us % 1_000_000);
        let span =
            [format!("--since={}", at(began.saturating_sub(SLACK_US))), format!("--until={}", at(ended + SLACK_US))];
        text = read_unit_lines(unit, &span).await;
    }
    InvocationLog { text, warnings, ..InvocationLog::default() }
}

async fn read_unit_lines(unit: &str, filters: &[String]) -> String {
    let options = ["--output=cat".to_owned(), format!("--lines={LOG_ENTRIES}"), format!("_SYSTEMD_UNIT={unit}")];
    journalctl::query(&[&options[..], filters].concat(), JOURNAL_LIMITS).await.unwrap_or_default().join("\n")
}

/// Picks the text to quote about a run that has ended, and says which kind it is: the run's errors, or else systemd's
/// reason, or else its last line. Lines that the unit also logged while it worked are used only if there are no others.
fn pick_error_line(log: &InvocationLog, kind: &SubjectKind) -> Option<(String, QuotedLineKind)> {
    let text = usual::remove_usual_lines(&log.text, &log.usual_lines);
    let lines = quote::message_lines(&text);
    let always = if lines.len() <= FEW_LINES { AlwaysQuote::FirstAndLastLine } else { AlwaysQuote::LastLine };

    if let Some(last_error) = lines.iter().rfind(|line| quote::is_error_line(line)) {
        // k3s and our own daemons log errors that they survive, and end with the one that they do not.
        if *kind != SubjectKind::Unit && !last_error.contains(FAILED_STEP) {
            return Some((untrusted::safe_line(last_error), QuotedLineKind::Error));
        }
        return Some((quote::error_excerpt(&text, always, MAX_LINE)?, QuotedLineKind::Error));
    }
    if let Some(reason) = systemd_failure_reason(&log.warnings) {
        return Some((untrusted::safe_line(reason), QuotedLineKind::Error));
    }

    if lines.is_empty() {
        return Some((untrusted::safe_line(quote::message_lines(&log.text).last()?), QuotedLineKind::UsualLine));
    }
    Some((quote::error_excerpt(&text, always, MAX_LINE)?, QuotedLineKind::LastLine))
}

/// The first of systemd's `warnings` about a run that says why the run failed.
fn systemd_failure_reason(warnings: &[String]) -> Option<&String> {
    warnings.iter().find(|warning| {
        let line = warning.to_ascii_lowercase();
        let is_time_out = line.contains("timed out") || line.contains("timeout");
        (quote::is_error_line(&line) || is_time_out) && !line.contains("ignoring")
    })
}

fn masked_last_lines(log: &str) -> Vec<String> {
    // Mask the whole log, because a line of a private key is recognised only beside the others.
    let log = untrusted::mask::mask_lines(log);
    let mut lines: Vec<_> = log.lines().map(untrusted::safe_line).filter(|line| !line.is_empty()).collect();
    lines.split_off(lines.len().saturating_sub(LAST_LINES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_ended_is_quoted_by_its_errors_or_else_by_its_last_line() {
        let long_run = format!("{}run.sh: line 2: 71 Killed worker", "serving\n".repeat(20));
        for (text, usual, expected) in [
            ("FATAL: cannot allocate 4 GiB\n", "", Some(("FATAL: cannot allocate 4 GiB", QuotedLineKind::Error))),
            ("error: a\nport in use\n", "", Some(("error: a / port in use", QuotedLineKind::Error))),
            (&long_run, "", Some(("run.sh: line 2: 71 Killed worker", QuotedLineKind::LastLine))),
            ("using password=swordfish\n", "", Some(("using password=[masked]", QuotedLineKind::LastLine))),
            ("cannot find my name\n", "cannot find my name", Some(("cannot find my name", QuotedLineKind::UsualLine))),
            ("", "", None),
        ] {
            let log =
                InvocationLog { text: text.to_owned(), usual_lines: usual.to_owned(), ..InvocationLog::default() };
            let expected = expected.map(|(line, quoted)| (line.to_owned(), quoted));
            assert_eq!(pick_error_line(&log, &SubjectKind::Unit), expected, "{text}");
        }
    }

    /// Constructed in gunicorn's format.
    #[test]
    fn a_running_service_is_quoted_by_its_errors_or_else_by_its_most_repeated_unusual_line() {
        let usual = "[INFO] Booting worker with pid: 7\n";
        let timeout = "[CRITICAL] WORKER TIMEOUT (pid:8)";
        let gone = "worker 8 is gone";
        for (text, early_lines, expected) in [
            (format!("{timeout}\n{usual}").repeat(10), "", Some((timeout, QuotedLineKind::Error))),
            (format!("{gone}\n"), timeout, Some((timeout, QuotedLineKind::Error))),
            (format!("{gone}\n{usual}{usual}").repeat(10) + "reloaded", "", Some((gone, QuotedLineKind::LastLine))),
            (usual.repeat(10), "", None),
        ] {
            let log = InvocationLog { text, usual_lines: usual.to_owned(), ..InvocationLog::default() };
            let expected = expected.map(|(line, quoted)| (line.to_owned(), quoted));
            assert_eq!(pick_running_line(&log, early_lines), expected, "{}", log.text);
        }
    }

    #[test]
    fn the_last_line_of_a_killed_run_does_not_tell_its_faults_apart() {
        let killed = RunDetails {
            error_line: Some("GET /".into()),
            error_line_kind: QuotedLineKind::LastLine,
            ..RunDetails::default()
        };
        assert_eq!(killed.cause_line(), None);
        assert_eq!(RunDetails { exit_code: Some(1), ..killed }.cause_line(), Some("GET /"));
    }

    fn error_line_of_failed_service(text: &str) -> String {
        pick_error_line(&InvocationLog { text: text.to_owned(), ..InvocationLog::default() }, &SubjectKind::Unit)
            .unwrap()
            .0
    }

    /// Recorded from MariaDB 10.11.18, except for the notes.
    #[test]
    fn the_first_error_is_quoted_however_many_notes_follow() {
        let lines = [
            "[ERROR] mariadbd: Got error 'Size of control file is smaller than expected' when trying to use aria control \
             file '/var/lib/mysql/aria_log_control'",
            "[ERROR] Plugin 'Aria' registration as a STORAGE ENGINE failed.",
            &"[Note] InnoDB: starting\n".repeat(20),
            "[ERROR] Could not open mysql.plugin table: \"Unknown storage engine 'Aria'\". Some plugins may be not loaded",
            "[ERROR] Failed to initialize plugins.",
            "[ERROR] Aborting",
        ];
        let quote = error_line_of_failed_service(&lines.map(|line| format!("2027-01-03  4:18:10 0 {line}")).join("\n"));

        assert!(quote.starts_with("[ERROR] mariadbd: Got error 'Size of control file"), "{quote}");
        assert!(quote.contains("/aria_log_control'") && quote.ends_with("[ERROR] Aborting"), "{quote}");
    }

    #[test]
    fn a_short_run_keeps_its_first_line_beside_the_hint_that_follows() {
        assert_eq!(error_line_of_failed_service("db is busy\nsince 4:18\ntry later\n"), "db is busy / try later");
        assert_eq!(error_line_of_failed_service(&format!("{}port in use", "serving\n".repeat(20))), "port in use");
    }

    #[test]
    fn systemds_reason_is_no_warning_that_it_ignores() {
        let warnings = [
            "a.service: Failed to kill control group, ignoring: Invalid argument",
            "a.service: Start request repeated too quickly.",
            "a.service: Failed to load environment files: No such file or directory",
        ]
        .map(str::to_owned);
        assert_eq!(systemd_failure_reason(&warnings), Some(&warnings[2]));
        assert_eq!(systemd_failure_reason(&warnings[..2]), None);
    }

    #[tokio::test]
    async fn the_last_ten_lines_are_masked_and_never_leave_the_process() {
        let log = "early\n".repeat(5) + "password: |\n" + &"  swordfish\n".repeat(9) + "\n\x1b[2Jbye\n";
        let crash = RunDetails { last_lines: masked_last_lines(&log), ..RunDetails::default() };
        assert_eq!(crash.last_lines, [["[masked]"; 9].as_slice(), &["bye"]].concat());

        let mut sent = Vec::new();
        zeta_bft_host::socket::write_line(&mut sent, &crash).await.unwrap();
        assert!(!String::from_utf8(sent).unwrap().contains("bye"));
    }

    #[test]
    fn systemds_record_of_a_failed_process_gives_its_status_or_its_signal() {
        let parse = |code: &str| {
            let entry = ["__REALTIME_TIMESTAMP=5000000", code, "EXIT_STATUS=11", "INVOCATION_ID=ab"];
            let (invocation, crash) = parse_failure(&entry.map(str::to_owned)).unwrap();
            (invocation, crash.ended_ms, crash.exit_code, crash.signal)
        };
        assert_eq!(parse("EXIT_CODE=exited"), ("ab".into(), Some(5000), Some(11), None));
        assert_eq!(parse("EXIT_CODE=dumped"), ("ab".into(), Some(5000), None, Some(11)));
        assert_eq!(parse_failure(&[]), None);
    }
}
