use super::fatal::FATAL_MAX;
use super::record::readable_message;
use super::*;
use crate::diagnose::input;
use proptest::prelude::*;

fn tally(lines: &[&str]) -> ErrorTally {
    let mut tally = ErrorTally::default();
    lines.iter().for_each(|line| tally.add_line(line, Duration::ZERO, None));
    tally
}

const INFO: &str = "I0102 03:04:05.678901   1234 server.go:99] going on";

#[test]
fn the_message_is_extracted_from_every_log_format() {
    for line in [
        r#"time="2026-01-02T03:04:05Z" level=error msg="sync failed""#,
        r#"time="2026-01-02T03:04:05Z" level=info msg="sync failed""#,
        "WARN[0004] sync failed",
        r#"E0102 03:04:05.678901   1234 x.go:9] "sync failed""#,
        r#"{"level":"warn","ts":"2026-01-02T03:04:05Z","caller":"x.go:9","msg":"sync failed"}"#,
        r#"{"ts":1767323045.6,"caller":"x.go:9","msg":"sync failed"}"#,
        "2020-06-01 07:52:36.626128 E | sync failed",
        "sync failed",
    ] {
        let errors = tally(&[line]).summary(Duration::ZERO).errors;
        assert_eq!(
            errors.iter().map(|error| readable_message(&error.line)).collect::<Vec<_>>(),
            ["sync failed"],
            "{line}"
        );
    }
}

#[test]
fn routine_lines_and_continuations_are_not_errors() {
    let log = tally(&[
        r#"time="x" level=info msg="Running kubelet --fail-swap-on=false""#,
        r#"time="x" level=debug msg="retry failed""#,
        "I0102 03:04:05.678901   1234 x.go:9] failed to renew lease",
        "\tError: file is not a database",
        r#"W0102 1 healthz.go:241] cannot exclude some health checks, no health checks are installed matching "etcd-readiness""#,
        r#"E0102 03:04:05.678901   1234 log.go:32] "StartContainer from runtime service failed" err="exec: mysql -phunter2""#,
        "Failed to get unit file state for nm-cloud-setup.service: No such file or directory",
        "k8s.io/apimachinery/pkg/util/runtime.Error(0x1)",
    ]);
    let mut summary = log.summary(Duration::ZERO);
    assert!(summary.minor.take().unwrap().line.ends_with("failed to renew lease"));
    assert_eq!(summary, RunLog::default());
}

#[test]
fn a_recurring_error_is_dominant_and_survives_a_flood_of_distinct_lines() {
    let mut log = ErrorTally::default();
    for number in 0..5000_u32 {
        let word: String = number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect();
        log.add_line(&format!("E0102 03:04:05.678901 1 x.go:9] {word}"), Duration::ZERO, None);
        if number % 50 == 0 {
            log.add_line(
                &format!(r#"time="{number}" level=info msg="Failed to dial port {number}""#),
                Duration::ZERO,
                None,
            );
        }
    }
    let errors = log.summary(Duration::ZERO).errors;
    assert_eq!((errors.len(), errors[0].count), (MAX_ERRORS, 100));
}

#[test]
fn a_fatal_line_counts_only_at_the_end_of_the_log() {
    assert!(tally(&["panic: x", "goroutine 1 [running]:", INFO, INFO]).fatal_line().is_some());
    assert_eq!(tally(&["panic: x", INFO, INFO, INFO]).fatal_line(), None);
    let shutdown = r#"time="x" level=error msg="Shutdown request received: \"flannel exited\"""#;
    assert_eq!(tally(&[shutdown, INFO, INFO, INFO]).fatal_line().as_deref(), Some(shutdown));
    assert_eq!(tally(&[shutdown, shutdown]).fatal_line(), None);
}

#[test]
fn an_exit_line_without_a_level_is_the_last_error_but_not_fatal() {
    for line in ["containerd: exit status 1", "containerd: signal: killed", "SIGILL: illegal instruction"] {
        let log = tally(&["E0102 03:04:05.678901 1 x.go:9] unrelated", line, "goroutine 1 [running]:"]);
        assert_eq!((log.summary(Duration::ZERO).last_error.as_deref(), log.fatal_line()), (Some(line), None));
    }
}

#[test]
fn the_longest_summary_fits_into_the_collectors_file() {
    let mut log = ErrorTally::default();
    for length in 1..200 {
        log.add_line(&format!("E0102 1] {} {}", "x".repeat(length), "\"".repeat(5000)), Duration::ZERO, None);
    }
    assert!(serde_json::to_vec(&log.summary(Duration::ZERO)).unwrap().len() < 220 * 1024);
}

#[test]
fn errors_expire_by_the_journals_timestamps() {
    let text = "Jan 02 23:50:00 n k3s[1]: E0102 1] old\nJan 03 00:10:00 n k3s[1]: E0103 1] new\n";
    let errors = input::read_saved_log(text.as_bytes()).unwrap().runs.remove(0).log.errors;
    assert_eq!(errors.iter().map(|error| error.age.as_secs()).collect::<Vec<_>>(), [0, 1200]);
}

const OPENING: &str = r#"E0102 03:04:05.678901 7 proxier.go:1511] "Sync failed" err=<"#;

/// The records are constructed.
#[test]
fn an_error_of_several_lines_is_quoted_whole_unless_it_may_be_about_a_pod() {
    let long = "\tx\n".repeat(5000) + " > pod=\"shop/web\"";
    for (rest, quote) in [
        ("\texit status 2\n\t\n\tunknown option \"-x\"\n >", Some("Sync failed err=exit status 2 unknown option -x")),
        ("\tone\n\t> two\n > output=<\n\tprivate\n > family=6", Some("Sync failed err=one > two output= family=6")),
        ("\tname: DB_PASSWORD\n\tvalue: hunter2\n >", Some("Sync failed err=name: DB_PASSWORD value: [masked]")),
        ("\tprivate\n > pod=\"shop/web\"", None),
        (&long, None),
        ("\tprivate", Some("Sync failed err=<")),
        ("\tprivate\nI0102 1] going on\n >", Some("Sync failed err=<")),
    ] {
        for prefix in ["", "Jan 02 03:04:05 n k3s[7]: "] {
            let log: String = [OPENING].into_iter().chain(rest.lines()).flat_map(|line| [prefix, line, "\n"]).collect();
            let errors = input::read_saved_log(log.as_bytes()).unwrap().runs.remove(0).log.errors;
            assert_eq!(Vec::from_iter(errors.iter().map(|error| readable_message(&error.line))), Vec::from_iter(quote));
        }
    }
}

#[test]
fn another_process_does_not_break_a_record() {
    let mut log = ErrorTally::default();
    for (line, pid) in [(OPENING, 7), (INFO, 8), (" other", 8), (" own", 7), (" >", 7)] {
        log.add_line(line, Duration::ZERO, Some(pid));
    }
    assert_eq!(readable_message(&log.summary(Duration::ZERO).errors[0].line), "Sync failed err=own");
}

fn any_line() -> impl Strategy<Value = String> {
    let start = prop::sample::select(vec![
        "",
        " ",
        "{",
        "time=",
        "level=",
        "E0102 ",
        "FATA[",
        "panic: ",
        r#"{"MESSAGE":"#,
        r#"{"msg":"#,
        "Jan 02 03:04:05 n k3s[1]: ",
        "99999999999999999999999.000000 n k3s: ",
        "k3s.service: Main process exited",
        "2020-06-01 07:52:36.626128 ",
    ]);
    (start, "(.|[\" |\\]\r])*").prop_map(|(start, rest)| format!("{start}{rest}"))
}

proptest! {
    #[test]
    fn any_continuations_give_one_short_line(lines in prop::collection::vec(r" (>|> err=<|> a=<|>?\PC*)", 0..12)) {
        let mut log = tally(&Vec::from_iter([OPENING].into_iter().chain(lines.iter().map(String::as_str))));
        log.flush_open_record();

        prop_assert_eq!(log.record_count, 1);
        for error in log.summary(Duration::ZERO).errors {
            prop_assert!(error.line.len() <= FATAL_MAX && !error.line.contains(char::is_control));
        }
    }

    #[test]
    fn any_input_gives_short_printable_lines(lines in prop::collection::vec(any_line(), 0..12)) {
        for run in input::read_saved_log(lines.join("\n").as_bytes()).unwrap_or_default().runs {
            for error in run.log.errors {
                prop_assert!(error.line.len() <= FATAL_MAX && !readable_message(&error.line).contains(char::is_control));
            }
        }
    }
}

#[test]
fn a_start_is_recognised_with_or_without_the_v_of_its_version() {
    for (rest, version) in
        [("v1.34.3+k3s1", Some("v1.34.3+k3s1")), ("agent 1.34.3+k3s3", Some("1.34.3+k3s3")), ("controller", None)]
    {
        let line = format!("level=info msg=\"Starting k3s {rest} (0a1b2c3d)\"");
        assert_eq!(super::record::LogRecord::parse(&line).unwrap().version(), version);
    }
}

#[test]
fn an_error_of_every_normal_start_is_not_the_reason_for_an_exit() {
    let line = r#"E0102 03:04:05.000000 1 kubelet.go:1] "Error getting node" err="node \"a\" not found""#;
    assert_eq!(input::read_saved_log(line.as_bytes()).unwrap().runs[0].log.last_error, None);
}
