//! Tests how ticks are classified when the command is not a known CLI.

use crate::*;
use jiff::civil::date;
use jiff::tz::TimeZone;
use jiff::{ToSpan as _, ZonedDateTime};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};

/// The current time in these tests: Thursday, 27 June 2024, 12:00 in Berlin (10:00 UTC).
fn now() -> ZonedDateTime {
    let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    date(2024, 6, 27).at(12, 0, 0, 0).to_zoned_datetime(berlin).unwrap()
}

fn unix(at: &ZonedDateTime) -> Option<u64> {
    u64::try_from(at.timestamp().as_second()).ok()
}

fn at(day: i8, hour: i8, minute: i8) -> Option<u64> {
    unix(&now().with().day(day).hour(hour).minute(minute).build().unwrap())
}

fn pattern(regex: &str, reason: Reason) -> FaultPattern {
    FaultPattern {
        regex: regex::RegexBuilder::new(regex).case_insensitive(true).build().unwrap().into(),
        reason,
        loose: false,
    }
}

fn patterns() -> Vec<FaultPattern> {
    vec![
        pattern(r"usage limit|limit reached|hit your limit|quota", Reason::Quota),
        pattern(r"not logged in|set an auth method|unauthorized", Reason::Auth),
        pattern(r"not running in a trusted directory|not inside a trusted directory", Reason::Setup),
        pattern(r"failed to lookup address information|network is unreachable", Reason::NetworkDown),
        pattern(r"no space left", Reason::DiskFull),
    ]
}

fn tail(text: impl AsRef<[u8]>) -> StreamTail {
    let mut tail = StreamTail::new();
    tail.push(text.as_ref());
    tail
}

fn read(ended: ProcessEnd, millis: u64, stdout: &str, stderr: &str) -> TickClassification {
    let stdout = tail(stdout);
    let stderr = tail(stderr);
    let duration = Duration::from_millis(millis);
    classify(FinishedRun { ended, duration, stdout: &stdout, stderr: &stderr }, &patterns(), &now())
}

/// Classifies `text` with a vendor's default patterns.
fn read_of(vendor: &str, ended: ProcessEnd, text: &str) -> TickClassification {
    let patterns = crate::default_patterns(vendor);
    let stdout = StreamTail::new();
    let stderr = tail(text);
    let tick = FinishedRun { ended, duration: Duration::from_secs(1), stdout: &stdout, stderr: &stderr };
    classify(tick, &patterns, &now())
}

fn environment(reason: Reason) -> TickClassification {
    reading::environment(reason)
}

#[test]
fn vendor_login_and_network_errors_are_environment_faults() {
    use ProcessEnd::{Exited, TimedOut};
    let auth = "Please set an Auth method in your /home/x/.gemini/settings.json or specify one of …";
    let trust = "Gemini CLI is not running in a trusted directory. To proceed, use --skip-trust";
    let checkout = "Not inside a trusted directory and --skip-git-repo-check was not specified.";
    let offline = "\u{1b}[31mReconnecting... 3/5\u{1b}[0m\nerror: failed to lookup address information\nFalling back from WebSockets to HTTPS\n";
    for (ended, millis, stdout, stderr, reason) in [
        (Exited(1), 600, "Not logged in · Please run /login\n", "", Reason::Auth),
        (Exited(41), 1600, "", auth, Reason::Auth),
        (Exited(55), 1800, "", trust, Reason::Setup),
        (Exited(1), 200, "", checkout, Reason::Setup),
        (TimedOut, 90_000, "", offline, Reason::NetworkDown),
    ] {
        assert_eq!(read(ended, millis, stdout, stderr), environment(reason), "{stdout}{stderr}");
    }
}

#[test]
fn a_failure_with_no_known_error_text_counts_as_broken() {
    for (ended, millis, reason) in [
        (ProcessEnd::TimedOut, 45_000, Reason::TickTimeout),
        (ProcessEnd::Signalled(11), 3, Reason::TickFailed),
        (ProcessEnd::Exited(1), 3, Reason::TickFailed),
        (ProcessEnd::NotStarted, 0, Reason::TickNotStarted),
        (ProcessEnd::Exited(0), 3, Reason::TickHollow),
    ] {
        assert_eq!(read(ended, millis, "", ""), reading::broken(reason));
    }
    assert_eq!(read(ProcessEnd::Signalled(11), 3, "quota exceeded", ""), reading::broken(Reason::TickFailed));
}

#[test]
fn an_oom_killed_tick_is_an_environment_fault() {
    for ended in [ProcessEnd::Signalled(9), ProcessEnd::Exited(137)] {
        assert_eq!(read(ended, 9000, "working", ""), reading::broken(Reason::TickFailed));
        assert_eq!(read(ended.without_memory(false), 9000, "working", ""), environment(Reason::OutOfMemory));
    }
    // An OOM kill during the tick must not reclassify these outcomes. The tick did not end with SIGKILL or exit 137, so
    // the victim was another process.
    for ended in [
        ProcessEnd::Signalled(11),
        ProcessEnd::Exited(0),
        ProcessEnd::Exited(1),
        ProcessEnd::TimedOut,
        ProcessEnd::NotStarted,
    ] {
        assert_eq!(ended.without_memory(true), ended);
    }
}

#[test]
fn an_oom_kill_caused_by_tmpfs_files_of_earlier_ticks_counts_as_broken() {
    let ended = ProcessEnd::Signalled(9).without_memory(true);
    let broken = reading::broken(Reason::TickFailed);
    assert_eq!(read(ended, 9000, "working", ""), broken);
    // If the version probe also runs out of memory, the tick's classification must stay unchanged.
    let stdout = StreamTail::new();
    let stderr = StreamTail::new();
    let run = FinishedRun { ended, duration: Duration::ZERO, stdout: &stdout, stderr: &stderr };
    assert_eq!(apply_probe_result(broken, VersionProbeResult::read(run)), broken);
}

#[test]
fn a_probe_distinguishes_a_broken_cli_from_an_unreachable_vendor() {
    let reading = |ended, millis, stdout: &str, probe| {
        let stdout = tail(stdout);
        let stderr = tail("");
        let tick = FinishedRun { ended, duration: Duration::from_millis(millis), stdout: &stdout, stderr: &stderr };
        let reading = classify(tick, &patterns(), &now());
        if wants_probe(tick, reading) { apply_probe_result(reading, probe) } else { reading }
    };

    let silent = environment(Reason::VendorSilent);
    let broken = reading::broken;
    for (ended, millis, stdout, starts, fails, late) in [
        (ProcessEnd::TimedOut, 45_000, "", silent, broken(Reason::CliBroken), broken(Reason::TickTimeout)),
        (ProcessEnd::TimedOut, 45_000, "working …\n", silent, broken(Reason::CliBroken), broken(Reason::TickTimeout)),
        (
            ProcessEnd::Exited(1),
            900,
            "",
            broken(Reason::TickFailed),
            broken(Reason::CliBroken),
            broken(Reason::TickFailed),
        ),
        (
            ProcessEnd::Signalled(11),
            3,
            "",
            broken(Reason::TickFailed),
            broken(Reason::CliBroken),
            broken(Reason::TickFailed),
        ),
        (
            ProcessEnd::Exited(0),
            3,
            "",
            broken(Reason::TickHollow),
            broken(Reason::CliBroken),
            broken(Reason::TickHollow),
        ),
        (ProcessEnd::Exited(0), 9000, "", reading::GOOD, broken(Reason::CliBroken), reading::GOOD),
    ] {
        for (probe, expected) in
            [(VersionProbeResult::Starts, starts), (VersionProbeResult::Fails, fails), (VersionProbeResult::Late, late)]
        {
            assert_eq!(reading(ended, millis, stdout, probe), expected, "{ended:?} {probe:?}");
        }
    }

    // These tick results are conclusive, so even a failing probe of the CLI must not change their classification.
    for (ended, stdout, expected) in [
        (ProcessEnd::Exited(0), "ok\n", reading::GOOD),
        (ProcessEnd::Exited(1), "Not logged in\n", environment(Reason::Auth)),
        (ProcessEnd::TimedOut, "network is unreachable\n", environment(Reason::NetworkDown)),
        (ProcessEnd::NotStarted, "", broken(Reason::TickNotStarted)),
    ] {
        assert_eq!(reading(ended, 900, stdout, VersionProbeResult::Fails), expected);
    }
}

#[test]
fn a_probe_passes_only_with_exit_0_and_some_output() {
    let probe = |ended, stdout: &str, stderr: &str| {
        let stdout = tail(stdout);
        let stderr = tail(stderr);
        VersionProbeResult::read(FinishedRun {
            ended,
            duration: Duration::from_millis(3),
            stdout: &stdout,
            stderr: &stderr,
        })
    };
    assert_eq!(probe(ProcessEnd::Exited(0), "1.2.3\n", ""), VersionProbeResult::Starts);
    assert_eq!(probe(ProcessEnd::Exited(0), "", ""), VersionProbeResult::Fails, "an empty executable does that");
    assert_eq!(probe(ProcessEnd::Exited(0), "", "a warning\n"), VersionProbeResult::Fails);
    assert_eq!(probe(ProcessEnd::Exited(1), "1.2.3\n", ""), VersionProbeResult::Fails);
    assert_eq!(probe(ProcessEnd::Signalled(11), "", ""), VersionProbeResult::Fails);
    assert_eq!(probe(ProcessEnd::NotStarted, "", ""), VersionProbeResult::Fails);
    assert_eq!(probe(ProcessEnd::TimedOut, "1.2.3\n", ""), VersionProbeResult::Late);
    assert_eq!(probe(ProcessEnd::OutOfMemory { left_taken: false }, "", ""), VersionProbeResult::Late);
}

#[test]
fn exit_0_is_a_good_tick_even_if_the_output_mentions_quotas() {
    let report = "I looked at the ingress: its rate limit and the namespace quota are fine.\n".repeat(40);
    assert_eq!(read(ProcessEnd::Exited(0), 9000, &report, ""), reading::GOOD);
    assert_eq!(read(ProcessEnd::Exited(0), 9000, "", ""), reading::GOOD, "slow and silent is not hollow");
    assert_eq!(read(ProcessEnd::Exited(0), 3, "ok\n", ""), reading::GOOD);
}

#[test]
fn a_short_answer_that_mentions_another_systems_error_is_a_good_tick() {
    for (text, failed) in [
        ("All nodes Ready. 3 unauthorized SSH attempts blocked.", Reason::Auth),
        ("Restarted 2 pods that failed to authenticate with the registry.", Reason::Auth),
        ("The ingress answered HTTP 403 for a moment; nothing to do.", Reason::Auth),
        ("Raised the namespace's quota: usage resets at midnight.", Reason::Quota),
        ("Blocked 5 unauthenticated requests at the rate limit.", Reason::Quota),
    ] {
        for vendor in ["anthropic", "google-gemini", "openai", "other"] {
            assert_eq!(read_of(vendor, ProcessEnd::Exited(0), text), reading::GOOD, "{vendor}: {text}");
            assert_eq!(read_of(vendor, ProcessEnd::Exited(1), text), environment(failed), "{vendor}: {text}");
        }
    }
    for (vendor, text, reason) in [
        ("anthropic", "Claude AI usage limit reached", Reason::Quota),
        ("anthropic", "Not logged in · Please run /login", Reason::Auth),
        ("google-gemini", "You have exhausted your daily quota on this model.", Reason::Quota),
        ("openai", "You've hit your usage limit.", Reason::Quota),
    ] {
        assert_eq!(
            read_of(vendor, ProcessEnd::Exited(0), text),
            environment(reason),
            "{vendor} says so itself: {text}"
        );
    }
}

#[test]
fn a_short_quota_error_with_exit_0_is_an_environment_fault() {
    let reading = read(ProcessEnd::Exited(0), 900, "You've hit your limit · resets 3pm\n", "");
    assert_eq!(reading, TickClassification { resume_at: at(27, 15, 0), ..environment(Reason::Quota) });
    let reading = read(ProcessEnd::Exited(0), 900, "no space left, cleaned up\n", "");
    assert_eq!(reading, reading::GOOD, "with exit 0, only quota and login patterns apply");
}

#[test]
fn the_output_buffer_returns_unread_bytes_and_counts_dropped_bytes() {
    let tail = tail("one\ntwo\n");
    assert_eq!(tail.after(0), (0, b"one\ntwo\n".to_vec()));
    assert_eq!(tail.after(4), (0, b"two\n".to_vec()));
    assert_eq!(tail.after(8), (0, Vec::new()));
    let mut long = StreamTail::new();
    long.push(&[b'a'; 100]);
    long.push(&[b'b'; StreamTail::KEPT]);
    assert_eq!(long.after(30), (70, vec![b'b'; StreamTail::KEPT]));
}

#[test]
fn a_timed_out_tick_is_judged_by_its_last_lines_only() {
    let early = format!("the quota of team a is 5\n{}", "step done\n".repeat(30));
    assert_eq!(read(ProcessEnd::TimedOut, 9000, &early, ""), reading::broken(Reason::TickTimeout));
}

#[test]
fn the_first_matching_pattern_wins_across_both_streams() {
    let reading = read(ProcessEnd::Exited(1), 900, "quota exceeded", "401 unauthorized");
    assert_eq!(reading, environment(Reason::Quota));
}

#[test]
fn the_quota_reset_time_is_found_on_a_line_near_the_quota_error() {
    let reading = read(ProcessEnd::Exited(1), 900, "", "Quota exceeded.\nDetails below.\nPlease try again at 3pm.\n");
    assert_eq!(reading.resume_at, at(27, 15, 0));
}

#[test]
fn quota_reset_times_are_parsed_in_each_known_format() {
    let after = |span: jiff::Span| unix(&now().checked_add(span).unwrap());
    for (text, expected) in [
        ("quota exceeded, try again at 3pm", at(27, 15, 0)),
        ("Try again at 3:04 PM.", at(27, 15, 4)),
        ("limit reached ∙ resets at 3:30 PM", at(27, 15, 30)),
        ("5-hour limit reached ∙ resets 11am", at(28, 11, 0)),
        ("resets 12am", at(28, 0, 0)),
        ("resets 12pm", at(27, 12, 0)),
        ("try again at 15:30", at(27, 15, 30)),
        ("Access resets at 2:00 AM PDT.", unix(&now().with().hour(11).build().unwrap().checked_add(1.day()).unwrap())),
        ("resets 1pm (UTC)", at(27, 15, 0)),
        ("Weekly limit reached ∙ resets Jun 29 at 5pm", at(29, 17, 0)),
        ("resets Jun 29, 5:15pm", at(29, 17, 15)),
        (
            "try again at Jul 1st, 2024 3:04 PM.",
            unix(&date(2024, 7, 1).at(15, 4, 0, 0).to_zoned_datetime(now().time_zone().clone()).unwrap()),
        ),
        ("resets Saturday at 9am", at(29, 9, 0)),
        (
            "resets Thursday, 9:00",
            unix(&date(2024, 7, 4).at(9, 0, 0, 0).to_zoned_datetime(now().time_zone().clone()).unwrap()),
        ),
        ("try again tomorrow", None),
        ("resets tomorrow at 8am", at(28, 8, 0)),
        ("try again in 2 hours 5 minutes", after(2.hours().minutes(5))),
        ("Try again in 3 days, 4 hours and 22 minutes.", after((3 * 24 + 4).hours().minutes(22))),
        ("try again in an hour", after(1.hour())),
        ("Please retry in 34.074824224s.", after(35.seconds())),
        ("Please try again in 1m30.5s.", after(91.seconds())),
        ("Please try again in 6ms", after(1.second())),
        ("Your quota will reset after 2h10m5s.", after(2.hours().minutes(10).seconds(5))),
        (r#""retryDelay": "34s""#, after(34.seconds())),
        ("retry after 30s", after(30.seconds())),
        ("Retry-After: 120", after(120.seconds())),
        (r#"{"retry_after": 7}"#, after(7.seconds())),
        ("Claude AI usage limit reached|1719500000", Some(1_719_500_000)),
        ("reset at 1719500000", Some(1_719_500_000)),
        (r#""resets_at": 1719500000000,"#, Some(1_719_500_000)),
        ("resets_at=2024-06-27T15:00:00Z", at(27, 17, 0)),
        ("blocked until 2024-06-27 15:00:00+02:00", at(27, 15, 0)),
        ("blocked until 2024-06-27 15:00:00 UTC", at(27, 17, 0)),
    ] {
        assert_eq!(parse_resume_time(text, &now()), expected, "{text}");
    }
}

#[test]
fn a_named_time_zone_overrides_the_local_one() {
    if TimeZone::get("Europe/Berlin").is_err() {
        return; // no zone data on this machine
    }
    let utc = now().with_time_zone(TimeZone::UTC);
    assert_eq!(parse_resume_time("resets 3am (Europe/Berlin)", &utc), at(28, 3, 0));
}

#[test]
fn an_implausible_quota_reset_time_is_ignored() {
    for text in [
        "reset at 1600000000",
        "resets_at=2020-01-01T00:00:00Z",
        "try again in 36 days",
        "try again in 999999999 weeks",
        "try again at 25:00",
        "try again at 13pm",
        "try again at 3:61 pm",
        "resets 3pm (Nowhere/Land)",
        "resets 3pm XYZ",
        "resets Feb 31 at 3pm",
        "reset",
        "until further notice",
        "try again in",
        "try again in a moment",
        "resets in 99999999999999999999999999 s",
        "2024-06-27T11:59:59Z ERROR something",
    ] {
        assert_eq!(parse_resume_time(text, &now()), None, "{text}");
    }
}

#[test]
fn a_tail_handles_escapes_invalid_utf_8_and_very_long_lines() {
    let mut tail = StreamTail::new();
    tail.push(&[b'x'; 100_000]);
    let hostile = b"\xff\xfe\x1b[1;31mquo\x1b[0mta\x1b]8;;http://x\x07 exceeded\x1b[";
    tail.push(hostile);
    assert_eq!(tail.total(), 100_000 + hostile.len() as u64);
    let lines = tail.lines();
    assert_eq!(lines.len(), 1);
    assert!(lines[0].len() <= 2 * StreamTail::KEPT);
    assert!(lines[0].ends_with("quota exceeded"), "{:?}", &lines[0][lines[0].len() - 40..]);
    let one_byte_at_a_time = b"a\r\nb\x1b\nc\x1b]0;title".iter().fold(StreamTail::new(), |mut tail, byte| {
        tail.push(&[*byte]);
        tail
    });
    assert_eq!(one_byte_at_a_time.lines(), ["a", "b", "c"]);
}

proptest::proptest! {
    #[test]
    fn arbitrary_output_never_causes_a_panic(bytes: Vec<u8>, line in "(resets|try again (at|in)|until|retry after) ?[ -~∙·é]{0,40}") {
        let mut text = line.into_bytes();
        text.extend(bytes);
        let tail = tail(&text);
        let outcome = FinishedRun { ended: ProcessEnd::Exited(1), duration: Duration::ZERO, stdout: &tail, stderr: &tail };
        classify(outcome, &patterns(), &now());
        parse_resume_time(&String::from_utf8_lossy(&text), &now());
    }
}

#[test]
fn the_default_patterns_match_their_vendors_error_messages() {
    let auth = "Please set an Auth method in your /home/x/.gemini/settings.json or specify one of the following";
    for (vendor, ended, text, reason) in [
        ("anthropic", ProcessEnd::Exited(1), "Not logged in · Please run /login", Reason::Auth),
        ("anthropic", ProcessEnd::Exited(1), "Claude AI usage limit reached|1719500000", Reason::Quota),
        ("anthropic", ProcessEnd::Exited(1), "You've hit your limit · resets 3am (Europe/Berlin)", Reason::Quota),
        ("google-gemini", ProcessEnd::Exited(41), auth, Reason::Auth),
        (
            "google-gemini",
            ProcessEnd::Exited(55),
            "Gemini CLI is not running in a trusted directory … --skip-trust",
            Reason::Setup,
        ),
        (
            "openai",
            ProcessEnd::Exited(1),
            "Not inside a trusted directory and --skip-git-repo-check was not specified.",
            Reason::Setup,
        ),
        (
            "openai",
            ProcessEnd::TimedOut,
            "Reconnecting... 3/5\nfailed to lookup address information",
            Reason::NetworkDown,
        ),
        ("other", ProcessEnd::Exited(1), "quota exceeded, try again at 3pm", Reason::Quota),
    ] {
        let reading = read_of(vendor, ended, text);
        assert_eq!((reading.fault, reading.reason), (Some(FaultClass::Environment), reason), "{vendor}: {text}");
    }
}
