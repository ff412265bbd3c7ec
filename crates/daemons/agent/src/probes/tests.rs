//! Tests probes against real sockets and processes, and tests how their outcomes are counted.

use super::outcome::ProbeFailure::{self, Dead, Moved, NotOpenYet, Silent, Starved, Unavailable, Unclear};
use super::*;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use zeta_bft_backend::starvation::ProcessCondition;
use zeta_bft_core::protocol::cpu::SilenceExcuse;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::policy::RepairRules;

const PATIENCE: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(100);

/// A server that reads one request, sends `reply` and closes.
async fn replying(reply: impl Into<Vec<u8>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let reply = reply.into();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.read(&mut [0; 1024]).await;
        let _ = stream.write_all(&reply).await;
    });
    address
}

async fn get(reply: &str) -> ProbeOutcome {
    network::probe_http(replying(reply).await, "localhost", "/", PATIENCE).await
}

async fn sh(script: &str, limit: Duration) -> ProbeOutcome {
    exec::run(&["/bin/sh", "-c", script].map(String::from), false, limit).await
}

#[tokio::test]
async fn an_http_probe_checks_the_status_code() {
    let status = async |code: u16| get(&format!("HTTP/1.1 {code} X\r\nContent-Length: 0\r\n\r\n")).await;
    for code in [200, 204, 302] {
        assert_eq!(status(code).await, ProbeOutcome::Passed, "{code}");
    }
    assert_eq!(status(503).await, ProbeOutcome::Failed(Unavailable, "status 503 Service Unavailable".into()));
    for code in [400, 404, 500, 502, 504, 505] {
        assert!(matches!(status(code).await, ProbeOutcome::Failed(Unavailable, _)), "{code}");
    }
    for code in [401, 403, 429] {
        assert!(matches!(status(code).await, ProbeOutcome::Unable(_)), "{code}");
    }
    for reply in ["", "SSH-2.0\r\n", &format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(1 << 20))] {
        assert!(matches!(get(reply).await, ProbeOutcome::Failed(Silent, _)));
    }
}

#[tokio::test]
async fn a_tcp_probe_compares_the_reply() {
    let ping = async |reply: &str| network::probe_tcp(replying(reply).await, "PING\r\n", "PONG", PATIENCE).await;
    assert_eq!(ping("+PONG\r\n").await, ProbeOutcome::Passed);
    assert_eq!(ping("-BUSY").await, ProbeOutcome::Failed(Unavailable, "expected \"PONG\", got \"-BUSY\"".into()));
    assert!(matches!(ping(&("x".repeat(5000) + "PONG")).await, ProbeOutcome::Failed(Unavailable, _)));
    assert!(matches!(ping("").await, ProbeOutcome::Failed(Silent, _)));
}

#[tokio::test]
async fn a_tcp_probe_reports_a_wrong_reply_on_a_connection_that_stays_open() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"-MISCONF\r\n").await.unwrap();
        stream
    };
    let probe = network::probe_tcp(listener.local_addr().unwrap(), "PING\r\n", "PONG", Duration::from_secs(3));
    let (_open, outcome) = tokio::join!(server, probe);
    assert_eq!(outcome, ProbeOutcome::Failed(Unavailable, "expected \"PONG\", got \"-MISCONF\"".into()));
}

#[tokio::test]
async fn a_server_that_never_accepts_fails_every_probe_that_waits_for_a_reply() {
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = hung.local_addr().unwrap();
    assert_eq!(network::probe_http(address, "localhost", "/", SHORT).await, ProbeOutcome::timed_out(SHORT));
    assert_eq!(network::probe_tcp(address, "", "220", SHORT).await, ProbeOutcome::timed_out(SHORT));
    assert_eq!(network::probe_tcp(address, "", "", PATIENCE).await, ProbeOutcome::Passed, "the kernel accepts for it");
}

#[tokio::test]
async fn a_closed_port_fails_the_probe_but_a_local_error_leaves_the_health_unknown() {
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    assert!(matches!(
        network::probe_tcp(closed.local_addr().unwrap(), "", "", PATIENCE).await,
        ProbeOutcome::Failed(Dead, _)
    ));
    use rustix::io::Errno;
    for errno in [Errno::PERM, Errno::MFILE, Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL] {
        assert!(matches!(network::classify_io_error(&errno.into()), ProbeOutcome::Unable(_)), "{errno}");
    }
}

#[tokio::test]
async fn an_exec_probe_checks_the_exit_status_and_inherits_no_environment() {
    assert_eq!(sh("test -z \"$CARGO_MANIFEST_DIR$HOME\"", PATIENCE).await, ProbeOutcome::Passed);
    let failed = sh("echo first; echo no reply >&2; exit 2", PATIENCE).await;
    assert_eq!(failed, ProbeOutcome::Failed(Unclear, "exit status 2: first / no reply".into()));
    for script in ["/nonexistent", "/etc/passwd", "kill -KILL $$"] {
        assert!(matches!(sh(script, PATIENCE).await, ProbeOutcome::Unable(_)), "{script}");
    }
    for program in ["/nonexistent", "/etc/passwd"] {
        assert!(matches!(exec::run(&[program.into()], false, PATIENCE).await, ProbeOutcome::Unable(_)), "{program}");
    }
}

#[tokio::test]
async fn an_exec_probe_does_not_run_a_program_that_other_users_can_replace() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("check");
    std::fs::write(&program, "#!/bin/sh\n").unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o777)).unwrap();
    let outcome = exec::run(&[program.display().to_string()], true, PATIENCE).await;
    assert!(matches!(&outcome, ProbeOutcome::Unable(why) if why.starts_with("refused")), "{outcome:?}");
}

#[tokio::test]
async fn an_exec_probe_is_killed_at_its_limit_and_leaves_no_children() {
    assert_eq!(sh("sleep 1000", SHORT).await, ProbeOutcome::timed_out(SHORT));
    let ProbeOutcome::Failed(_, text) = sh("sleep 1000 & echo $!; exit 1", PATIENCE).await else {
        panic!("it exits 1")
    };
    let stat = format!("/proc/{}/stat", text.rsplit(' ').next().unwrap());
    let deadline = clock::now() + PATIENCE;
    while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
        assert!(clock::now() < deadline, "the child still runs");
        tokio::time::sleep(SHORT).await;
    }
}

#[tokio::test]
async fn a_command_that_waits_for_over_half_of_its_limit_counts_as_a_time_out() {
    let outcome = sh("sleep 1.1; exit 2", Duration::from_secs(2)).await;
    assert!(matches!(outcome, ProbeOutcome::Failed(Silent, _)), "{outcome:?}");
}

#[test]
fn the_services_processes_decide_what_a_time_out_or_a_quick_failure_shows() {
    let starved = ProcessCondition::CouldNotRun(SilenceExcuse::Starved);
    for (failure, processes, expected) in [
        (Silent, starved, Starved),
        (Silent, ProcessCondition::Stuck, Starved),
        (Silent, ProcessCondition::Running, Silent),
        (Silent, ProcessCondition::Stopped, Dead),
        (Unclear, ProcessCondition::Stopped, Dead),
        (Moved, ProcessCondition::Stopped, Dead),
        (Moved, ProcessCondition::Running, Moved),
        (Unclear, ProcessCondition::Running, Unclear),
        (Unclear, starved, Unclear),
        (Dead, starved, Dead),
        (Unavailable, ProcessCondition::Stopped, Unavailable),
    ] {
        let outcome = ProbeOutcome::Failed(failure, String::new()).corrected_by(processes);
        assert!(matches!(outcome, ProbeOutcome::Failed(found, _) if found == expected), "{failure:?} {processes:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Pass,
    Fail(ProbeFailure),
    FailInGrace,
    FailInReload,
    CannotRun,
    Restart,
    Reload,
}

const DEAD: Event = Event::Fail(Dead);

fn status_after(events: &[Event], is_eager: bool) -> ProbeStatus {
    status_with(if is_eager { zeta_bft_core::fixture::EAGER_RULES } else { RepairRules::default() }, events)
}

/// The events are 10 s apart.
fn status_with(rules: RepairRules, events: &[Event]) -> ProbeStatus {
    let target = ProbeTarget::Exec { argv: vec!["/bin/true".into()] };
    let probe = Probe { target, interval: SHORT, timeout: SHORT, failures: 3, grace: SHORT };
    let mut streak = FailureStreak::new(false, rules);
    let mut status = ProbeStatus::Starting;
    for (number, event) in (0..).zip(events) {
        let now = Timestamp::ZERO + Duration::from_secs(10 * number);
        let outcome = match event {
            Event::Pass => ProbeOutcome::Passed,
            Event::Fail(failure) => ProbeOutcome::Failed(*failure, String::new()),
            Event::FailInGrace | Event::FailInReload => ProbeOutcome::Failed(Dead, String::new()),
            Event::CannotRun => ProbeOutcome::Unable(String::new()),
            Event::Restart => {
                streak.reset_failures();
                streak.forget_silence_before(now);
                continue;
            }
            Event::Reload => {
                streak.reset_failures();
                continue;
            }
        };
        let excused = match event {
            Event::FailInGrace => Some(ProbeStatus::Starting),
            Event::FailInReload => Some(ProbeStatus::JobPending),
            _ => None,
        };
        status = streak.record(now, &outcome, excused, &probe);
        assert!(streak.has_confirmed_failure(&probe) || status.verdict().1 != Some(FaultClass::Broken));
    }
    status
}

#[test]
fn a_service_is_broken_only_if_its_probe_once_passed_and_now_fails_repeatedly() {
    use Event::{CannotRun, FailInGrace, Pass, Restart};
    for (events, expected) in [
        (&[Pass, DEAD, DEAD, DEAD][..], ProbeStatus::Broken),
        (&[Pass, Restart, FailInGrace, FailInGrace, DEAD, DEAD, DEAD], ProbeStatus::Broken),
        (&[Pass, DEAD, DEAD], ProbeStatus::Failing(2)),
        (&[Pass, DEAD, DEAD, Pass, DEAD, DEAD], ProbeStatus::Failing(2)),
        (&[Pass, DEAD, DEAD, CannotRun, DEAD], ProbeStatus::Failing(1)),
        (&[Pass, DEAD, DEAD, Restart, DEAD], ProbeStatus::Failing(1)),
        (&[Pass, FailInGrace, FailInGrace, FailInGrace, FailInGrace], ProbeStatus::Starting),
        (&[Pass, FailInGrace, FailInGrace, DEAD], ProbeStatus::Failing(1)),
        (&[Pass, CannotRun, CannotRun, CannotRun], ProbeStatus::Unable),
        (&[DEAD, DEAD, DEAD, DEAD], ProbeStatus::NeverPassed),
        (&[Pass, DEAD, DEAD, DEAD, Pass], ProbeStatus::Passing),
    ] {
        assert_eq!(status_after(events, false), expected, "{events:?}");
    }
}

#[test]
fn a_probe_that_fails_during_a_reload_is_reported_as_failing_but_never_as_broken() {
    let events = [&[Event::Pass][..], &[Event::FailInReload; 1000]].concat();
    let (_, class, reason) = status_after(&events, false).verdict();

    assert_eq!((class, reason.as_str()), (Some(FaultClass::Unknown), "probe_failed"));
}

#[test]
fn a_restart_needs_a_whole_series_of_failures_that_suggest_one() {
    for (failure, expected, with_written_ladder) in [
        (Unavailable, ProbeStatus::Unavailable, ProbeStatus::Broken),
        (Unclear, ProbeStatus::Unclear, ProbeStatus::Broken),
        (Moved, ProbeStatus::Moved, ProbeStatus::Broken),
        (NotOpenYet, ProbeStatus::NotOpenYet, ProbeStatus::Broken),
        (Starved, ProbeStatus::Starved, ProbeStatus::Starved),
    ] {
        let busy = Event::Fail(failure);
        assert_eq!(status_after(&[Event::Pass, busy, busy, busy], false), expected);
        assert_eq!(status_after(&[Event::Pass, busy, busy, busy], true), with_written_ladder);
        assert_eq!(status_after(&[Event::Pass, DEAD, DEAD, DEAD, busy], false), expected);
        assert_eq!(status_after(&[Event::Pass, busy, DEAD, DEAD], false), expected);
        assert_eq!(status_after(&[Event::Pass, busy, DEAD, DEAD, DEAD], false), ProbeStatus::Broken);
    }
}

#[test]
fn a_running_service_is_broken_only_after_three_minutes_without_any_answer() {
    let waits = ProbeStatus::Silent(Duration::from_mins(3));
    let silent = Event::Fail(Silent);
    for (halfway, seconds, expected) in [
        (silent, 170, waits),
        (silent, 180, ProbeStatus::Broken),
        (Event::Reload, 180, ProbeStatus::Broken),
        (Event::CannotRun, 180, ProbeStatus::Broken),
        (Event::Fail(Starved), 180, ProbeStatus::Broken),
        (Event::Pass, 180, waits),
        (Event::Fail(Unavailable), 180, waits),
        (Event::Restart, 180, waits),
    ] {
        let mut events = vec![silent; seconds / 10 + 2];
        events[0] = Event::Pass;
        events[9] = halfway;
        assert_eq!(status_after(&events, false), expected, "{halfway:?} {seconds}");
    }
    assert_eq!(status_after(&[Event::Pass, silent, silent, silent, DEAD], false), ProbeStatus::Broken);
}

#[test]
fn the_wait_for_a_silent_service_and_the_restart_of_one_that_answers_are_separate_switches() {
    let thrice = |failure| [Event::Pass, Event::Fail(failure), Event::Fail(failure), Event::Fail(failure)];
    let no_silence = RepairRules { max_silence: Duration::ZERO, ..RepairRules::default() };
    assert_eq!(status_with(no_silence, &thrice(Silent)), ProbeStatus::Broken);
    assert_eq!(status_with(no_silence, &thrice(Unavailable)), ProbeStatus::Unavailable);

    let on_error = RepairRules { restarts_on_error: true, ..RepairRules::default() };
    assert_eq!(status_with(on_error, &thrice(Silent)), ProbeStatus::Silent(on_error.max_silence));
    assert_eq!(status_with(on_error, &thrice(Unavailable)), ProbeStatus::Broken);
}

#[test]
fn a_stuck_thread_is_not_blamed_on_the_hosts_load() {
    let expected = "no answer within 100ms, and the service is stuck on a disk or mount";
    assert_eq!(
        ProbeOutcome::timed_out(SHORT).corrected_by(ProcessCondition::Stuck),
        ProbeOutcome::Failed(Starved, expected.into())
    );
}
