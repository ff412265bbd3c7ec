//! Tests on made-up CLI output, with expected results chosen by a model. For recorded output see
//! `tests/formats/recordings/vendor.rs`.

mod adapters;
mod crashes;
mod cut_short;
mod narration;
mod open_calls;
mod plain_commands;
mod retries;
mod work;

use super::Harness::{Agy, Claude, Codex, Gemini, Grok, Kiro, Qwen};
use super::ProcessEnd::{Exited, Signalled, TimedOut};
use super::*;
use serde_json::json;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason::{self, *};

/// 2026-01-05 10:28:30 UTC.
const NOW: u64 = 1_767_608_910;
const SUCCESS: &str = "{\"type\":\"result\",\"subtype\":\"success\"}\n";

fn now() -> jiff::ZonedDateTime {
    jiff::Timestamp::from_second(NOW.cast_signed()).unwrap().to_zoned_datetime(jiff::tz::TimeZone::UTC)
}

fn read_with(classifier: Classifier<'_>, ended: ProcessEnd, stdout: &str, stderr: &str) -> TickReport {
    let mut capture = classifier.capture();
    stdout.as_bytes().chunks(61).for_each(|chunk| capture.push_stdout(chunk));
    capture.push_stderr(stderr.as_bytes());
    classifier.classify(&capture, ended, Duration::from_secs(1), &now())
}

fn read(cli: Harness, ended: ProcessEnd, stdout: &str, stderr: &str) -> TickReport {
    read_with(Classifier::new(Some(cli), &[], "", &[]), ended, stdout, stderr)
}

/// Each case is a CLI, how it exited, stdout, stderr and the expected reason.
#[track_caller]
fn check(cases: &[(Harness, ProcessEnd, &str, &str, Reason)]) {
    let wrong = cases.iter().filter_map(|case @ (cli, ended, stdout, stderr, expected)| {
        let got = read(*cli, *ended, stdout, stderr).classification.reason;
        (got != *expected).then(|| format!("{case:?} was read as {got}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn every_built_in_pattern_compiles_and_ignores_empty_text() {
    for adapter in Harness::ALL.iter().map(|cli| cli.adapter()) {
        assert!(!adapter.error_output.is_match(""));
        assert_eq!(cause::external_cause(adapter, &error_text::CliError::new("")), None, "{}", adapter.name);
    }
}

#[test]
fn an_api_error_with_unknown_wording_is_an_environment_fault() {
    check(&[
        (Claude, Exited(1), "API Error: 451 Nope", "", Setup),
        (Claude, Exited(1), "Seat withdrawn · Ask your admin", "", Setup),
        (Claude, Exited(1), r#"{"type":"result","subtype":"success","is_error":true,"result":"Nope"}"#, "", Setup),
        (Codex, Exited(1), r#"{"type":"turn.failed","error":{"message":"Nope"}}"#, "", Setup),
        (Codex, Exited(1), "", "user\nhi\nERROR: unexpected status 522: Nope", VendorDown),
        (Gemini, Exited(173), r#"{"type":"result","status":"error","error":{"message":"Nope"}}"#, "", Quota),
        (Qwen, Exited(1), "", "[API Error: 402 Nope]", Quota),
        (Grok, Exited(1), r#"{"type":"error","message":"tokens: Nope"}"#, "", Setup),
        (Kiro, Exited(1), "", "Kiro is having trouble responding right now:\n   0: Nope", Setup),
    ]);
}

/// The message is from <https://github.com/anthropics/claude-code/issues/29543>.
#[test]
fn claude_refusing_to_run_inside_claude_is_a_setup_problem_and_an_unknown_error_is_not() {
    let nested = "Error: Claude Code cannot be launched inside another Claude Code session.\n\
        Nested sessions share runtime resources and will crash all active sessions.\n";
    check(&[
        (Claude, Exited(1), "", nested, Setup),
        (Claude, Exited(1), "", "No conversation found to continue", Setup),
        (Claude, Exited(1), "", "Error: session state is invalid", TickFailed),
        (Codex, Exited(1), "", "Error: thread/resume: thread/resume failed: unexpected record", TickFailed),
    ]);
}

#[test]
fn groks_reasoning_counts_in_later_requests_once_one_shows_that_it_is_apart() {
    let request = |output: u64, reasoning: u64| {
        let usage = json!({"input_tokens": 1, "output_tokens": output, "reasoning_tokens": reasoning});
        format!("{}\n", json!({"type": "usage", "usage": usage}))
    };
    let output = |requests: &[String]| read(Grok, TimedOut, &requests.concat(), "").usage.unwrap().output;

    assert_eq!(output(&[request(10, 100), request(50, 20)]), 180);
    assert_eq!(output(&[request(110, 100), request(70, 20)]), 180);
}

#[test]
fn a_json_result_takes_precedence_over_the_exit_code_and_the_exit_code_over_error_text() {
    let outage = r#"{"type":"result","is_error":true,"api_error_status":503,"result":"quota exceeded"}"#;
    check(&[
        (Qwen, Exited(41), outage, "Error: not logged in", VendorDown),
        (Gemini, Exited(41), "", "Error: status 503", Auth),
        (Gemini, Exited(52), "", "", Setup),
        (Codex, Exited(52), "", "", TickFailed),
        (Claude, Exited(1), "API Error: 503 rate limit service failed, try again in 5s", "", VendorDown),
        (Claude, TimedOut, SUCCESS, "Error: status 503", TickOk),
        (Codex, Signalled(11), r#"{"type":"turn.completed"}"#, "", TickOk),
    ]);
}

#[test]
fn the_error_text_selects_the_cause_of_an_ambiguous_http_status() {
    check(&[
        (Claude, Exited(1), "API Error: 400 This organization has been disabled.", "", Auth),
        (Claude, Exited(1), "API Error: 400 You have reached your specified API usage limits.", "", Quota),
        (Grok, Exited(1), "", "Error: API error (status 403 Forbidden): out of credits", Quota),
        (Qwen, Exited(1), "", "[API Error: 429 The engine is overloaded]", VendorDown),
    ]);
}

#[test]
fn a_cli_that_reports_an_error_fails_the_tick_despite_exit_0() {
    let array = r#"[{"type":"assistant"},{"type":"result","subtype":"success","result":"[API Error: 502 x]"}]"#;
    let pretty = format!("{:#}", json!({"error": {"type": "Error", "message": "Nope", "code": 401}}));
    check(&[
        (Claude, Exited(0), "You’ve hit your org’s monthly spend limit", "", Quota),
        (Claude, Exited(0), "Execution error", "", TickFailed),
        (Claude, Exited(0), r#"{"type":"result","subtype":"error_max_turns"}"#, "", Setup),
        (Claude, Exited(0), "\n", "", TickHollow),
        (Codex, Exited(0), r#"{"type":"turn.started"}"#, "", TickHollow),
        (Codex, Exited(0), "", "user\nhi\nERROR: You’ve hit your usage limit.", Quota),
        (Gemini, Exited(0), "", "Loaded cached credentials.", TickHollow),
        (Gemini, Exited(0), &pretty, "", Auth),
        (Qwen, Exited(0), array, "", VendorDown),
        (Qwen, Exited(0), "Checking the pods.[API Error: Connection error.]", "", NetworkDown),
        (Kiro, Exited(0), "> Checking", " ⚠️ Monthly request limit reached\nThe limits reset soon.", Quota),
        (Agy, Exited(0), "Error: timed out waiting for response", "", VendorSilent),
    ]);
}

#[test]
fn errors_quoted_in_the_models_answer_are_ignored() {
    let quoting = r#"{"type":"result","subtype":"success","result":"API Error: 500","usage":{"output_tokens":9}}"#;
    let tool = r#"{"type":"item.completed","item":{"aggregated_output":"HTTP 429"}}"#;
    check(&[
        (Claude, Exited(0), quoting, "", TickOk),
        (Claude, Exited(0), "Not logged in to the registry, so I skipped the push.", "", TickOk),
        (Claude, Exited(0), "The pod logs:\nAPI Error: 500", "", TickOk),
        (Claude, Exited(1), "The quota exceeded its mark.", "TypeError: x is not a function", TickFailed),
        (Qwen, Exited(0), "The pod logs [API Error: 500]", "", TickOk),
        (Grok, Exited(0), "The pod logs:\n{\"type\":\"error\",\"message\":\"HTTP 500\"}", "", TickOk),
        (Gemini, Exited(1), "The registry answers HTTP 401.", "", TickFailed),
        (Gemini, TimedOut, "kubectl: connection refused", "", TickTimeout),
        (Codex, Exited(1), tool, "", TickFailed),
        (Codex, Exited(1), "", "exec\nERROR: HTTP 429\ncodex\nWe are rate limited.", TickFailed),
    ]);
}

#[test]
fn a_retry_notice_is_the_cause_only_if_the_cli_was_still_retrying() {
    let notice = "Attempt 1 failed with status 429. Retrying with backoff... {\n  status: 429\n}\n";
    let event = "{\"type\":\"system\",\"subtype\":\"api_retry\",\"error_status\":529}\n";
    check(&[
        (Gemini, TimedOut, "", notice, Quota),
        (Gemini, Exited(0), "done", notice, TickOk),
        (Gemini, Exited(1), "", notice, TickFailed),
        (Gemini, Exited(1), "", &format!("{notice}RangeError: Invalid string length"), TickFailed),
        (Gemini, Exited(1), "", &format!("{notice}Please sign in."), Auth),
        (Claude, TimedOut, event, "", VendorDown),
        (Claude, Exited(1), event, "", TickFailed),
        (Claude, TimedOut, &format!("{event}{{\"type\":\"assistant\"}}"), "", TickTimeout),
    ]);
}

#[test]
fn a_crash_counts_as_broken_unless_disk_or_memory_ran_out() {
    check(&[
        (Qwen, Exited(1), "", "Error: Cannot find module './rate-limited.js'", TickFailed),
        (Qwen, Exited(0), "[API Error: Cannot read properties of undefined]", "", TickFailed),
        (Codex, Exited(1), r#"{"type":"turn.failed","error":{"message":"Fatal error: bad state"}}"#, "", TickFailed),
        (Grok, Exited(1), r#"{"type":"error","message":"Internal error: bad state"}"#, "", TickFailed),
        (Grok, Exited(101), "", "thread 'main' panicked at a.rs:1:2:\nNo space left on device", DiskFull),
        (Codex, Signalled(6), "", "memory allocation of 4096 bytes failed", OutOfMemory),
        (Codex, Signalled(11), "", "Error: HTTP 429", TickFailed),
    ]);
}

#[test]
fn error_messages_from_bug_reports_and_vendor_documentation_are_classified() {
    let kiro = "Kiro is having trouble responding right now:\n   0: An unknown error occurred: dispatch failure";
    check(&[
        (Claude, Exited(1), "You've hit your team's shared budget", "", Quota),
        (Claude, Exited(1), "API Error: Server is temporarily limiting requests", "", VendorDown),
        (Claude, Exited(1), "SSL certificate verification failed", "", NetworkDown),
        (Claude, Exited(1), "Error during compaction: Conversation too long", "", Setup),
        (Claude, Exited(1), "Claude Opus is not available with the Claude Pro plan", "", Setup),
        (Codex, Exited(1), "", "ERROR: Codex ran out of room in the model's context window.", Setup),
        (
            Codex,
            Exited(1),
            "",
            "ERROR: Error running remote compact task: unexpected status 403 Forbidden: <html>",
            NetworkDown,
        ),
        (Qwen, Exited(1), "", "Internal error: 401 invalid access token or token expired", Auth),
        (Qwen, Exited(1), "", "Qwen OAuth free tier quota exceeded. Note: it will be discontinued", Quota),
        (Agy, Exited(0), "", "Individual quota reached. Resets in 146h14m2s.", Quota),
        (Kiro, Exited(1), "", kiro, NetworkDown),
        (Kiro, Exited(1), "", "The request was throttled by the service", Quota),
    ]);
}

#[test]
fn a_cli_that_was_asked_for_json_and_prints_none_is_not_healthy() {
    let read = |cli: Harness, extra_args: &[String], ended, stdout| {
        let argv = cli.argv(&PresetOptions { extra_args, ..PresetOptions::default() }).unwrap();
        read_with(Classifier::new(Some(cli), &argv, "", &[]), ended, stdout, "Loaded settings.")
    };
    for cli in [Claude, Gemini, Codex, Qwen, Grok, Agy] {
        for (ended, stdout, expected) in [
            (Exited(0), "Some runtime 1.3\n\nUsage: run [--rate-limit]\n  429 Too Many Requests", TickHollow),
            (Exited(0), "Error: bad state", TickFailed),
            (Exited(0), "Please sign in to continue.", Auth),
            (TimedOut, "Please sign in to continue.", Auth),
            (Exited(0), r#"{"kind":"answer","says":"quota exceeded"}"#, Setup),
            (Exited(1), "{\"kind\":\"answer\"}\n1\n2\n3\n{\"says\":\"quota exceeded\"}", TickFailed),
        ] {
            assert_eq!(read(cli, &[], ended, stdout).classification.reason, expected, "{cli:?}: {stdout}");
        }
    }
    assert!(read(Codex, &[], Exited(0), "Welcome").error_line.unwrap().ends_with("instead of JSON: Welcome"));
    let text = &["--output-format=text".to_owned()][..];
    for (cli, extra_args) in [(Claude, text), (Kiro, &[]), (Agy, text)] {
        assert_eq!(read(cli, extra_args, Exited(0), "Please sign in to the registry.").classification.reason, TickOk);
    }
}

#[test]
fn an_answer_that_an_error_cut_short_is_a_failure() {
    let partial = r#"{"type":"message","role":"assistant","content":"Checking"}"#;
    let timeout = "[agy] print timeout after 5m0s with turn in progress; returning partial output";
    check(&[
        (Gemini, Exited(0), partial, "[API Error: got status: 503]", VendorDown),
        (Gemini, Exited(0), partial, "Error: could not save the session", TickOk),
        (Agy, Exited(0), "Checking", timeout, VendorSilent),
        (Agy, Exited(0), &format!("The log says:\n{timeout}"), "", TickOk),
        (Kiro, Exited(0), "> Checking", "The model you've selected is temporarily unavailable.", VendorDown),
        (Claude, Exited(0), "Bun is a fast JavaScript runtime, package manager, bundler", "", TickFailed),
    ]);
}

#[test]
fn a_browser_login_prompt_is_an_auth_fault() {
    let prompt = "\nOpening authentication page in your browser. Do you want to continue? [Y/n]: ";
    check(&[
        (Gemini, TimedOut, prompt, "", Auth),
        (Gemini, Exited(0), prompt, "", Auth),
        (Gemini, Exited(1), "", "Error: spawn xdg-open ENOENT", Auth),
        (Kiro, Exited(1), "", "Please try again with: kiro-cli login\nerror: Failed to open URL", Auth),
    ]);
}

#[test]
fn api_and_permission_errors_from_the_agy_cli_are_environment_faults() {
    let denied = "jetski: no output produced — a tool required the \"command\" permission, so it was auto-denied.";
    check(&[
        (Agy, Exited(3), "", r#"AGY_ERROR: {"short_error": "Nope"}"#, Setup),
        (Agy, Exited(3), "", r#"AGY_ERROR: {"status": "INTERNAL", "error_code": 500}"#, VendorDown),
        (Agy, Exited(1), "", "Your AI credits balance is too low to continue.", Quota),
        (Agy, Exited(1), "Eligibility check failed: not available in your location", "", Setup),
        (Agy, Exited(0), "", denied, Setup),
    ]);
    assert_eq!(read(Agy, Exited(0), "", denied).error_line.as_deref(), Some(denied));
}

#[test]
fn no_output_from_the_agy_cli_is_a_vendor_fault_unless_its_version_probe_fails() {
    let reading = read(Agy, Exited(0), "", "").classification;
    assert!(wants_probe(OutputCapture::default().to_finished_run(Exited(0), Duration::ZERO), reading));
    assert_eq!(
        [VersionProbeResult::Starts, VersionProbeResult::Fails].map(|probe| apply_probe_result(reading, probe).reason),
        [VendorSilent, CliBroken]
    );
}

#[test]
fn a_script_is_judged_by_its_exit_status_and_may_print_nothing() {
    let patterns = default_patterns("alibaba-qwen");
    let reason = |program: &str, ended, stdout| {
        let classifier = Classifier::new(None, &[program.to_owned()], "alibaba-qwen", &patterns);
        read_with(classifier, ended, stdout, "").classification.reason
    };
    for (ended, stdout, script, cli) in [
        (Exited(0), "", TickOk, TickHollow),
        (Exited(41), "", TickFailed, Auth),
        (Exited(1), SUCCESS, TickFailed, TickOk),
        (Exited(1), "quota exceeded", Quota, TickFailed),
        (Exited(0), "[API Error: 401 x]", Auth, Auth),
    ] {
        assert_eq!([reason("tick.sh", ended, stdout), reason("/opt/qwen", ended, stdout)], [script, cli], "{stdout}");
    }
}

#[test]
fn a_configured_pattern_overrides_built_in_rules_but_is_not_applied_to_the_models_answer() {
    let regex = regex::Regex::new("proxy says no").unwrap().into();
    let patterns = [FaultPattern { regex, reason: NetworkDown, loose: false }];
    let classifier = Classifier::new(Some(Claude), &[], "anthropic", &patterns);
    let reason = |stdout| read_with(classifier, Exited(1), stdout, "").classification.reason;
    assert_eq!(reason("API Error: 403 proxy says no"), NetworkDown);
    assert_eq!(reason(r#"{"type":"result","is_error":true,"result":"proxy says no"}"#), NetworkDown);
    assert_eq!(reason(r#"{"type":"assistant","text":"proxy says no"}"#), TickFailed);
}

#[test]
fn quota_reset_times_are_accepted_from_the_current_minute_to_35_days_ahead() {
    for (text, wait) in [
        ("try again at 10:28 AM", Some(0)),
        ("try again at Jan 5th, 2026 10:28 AM", Some(0)),
        ("try again at 10:27 AM", Some(86_400 - 90)),
        ("You will regain access on 2026-01-06 at 10:29 UTC.", Some(86_400 + 30)),
        (r#""resets_in_seconds":77"#, Some(77)),
        ("resets in 35 days", Some(35 * 86_400)),
        ("resets in 35 days 1 second", None),
    ] {
        assert_eq!(parse_resume_time(text, &now()), wait.map(|wait| NOW + wait), "{text}");
    }
}

#[test]
fn the_reset_time_in_a_rate_limit_event_is_used_only_if_the_request_was_rejected() {
    for (status, wait) in [("rejected", 500), ("allowed", 60)] {
        let limit = json!({"type": "rate_limit_event", "rate_limit_info": {"status": status, "resetsAt": NOW + 500}});
        let result = json!({"type": "result", "is_error": true, "api_error_status": 429, "result": "resets in 1m"});
        assert_eq!(
            read(Claude, Exited(1), &format!("{limit}\n{result}"), "").classification.resume_at,
            Some(NOW + wait)
        );
    }
}

#[test]
fn cached_tokens_are_counted_once() {
    let claude =
        json!({"input_tokens": 3, "output_tokens": 5, "cache_read_input_tokens": 7, "cache_creation_input_tokens": 0});
    let codex = json!({"input_tokens": 10, "output_tokens": 5, "cached_input_tokens": 7});
    let gemini = json!({"a": {"tokens": {"prompt": 9, "cached": 7}}, "b": {"tokens": {"prompt": 1, "candidates": 5}}});
    for (cli, event, cost_usd) in [
        (Claude, json!({"type": "result", "is_error": true, "usage": claude, "total_cost_usd": 0.5}), Some(0.5)),
        (Codex, json!({"type": "turn.completed", "usage": codex, "total_cost_usd": -1}), None),
        (Gemini, json!({"response": "ok", "stats": {"models": gemini}}), None),
    ] {
        let expected = TokenUsage { input: 3, output: 5, cache_read: 7, cache_write: 0, cost_usd };
        assert_eq!(read(cli, Exited(0), &format!("{event:#}"), "").usage, Some(expected), "{cli:?}");
    }
}

#[test]
fn json_fields_are_still_parsed_after_huge_values_and_truncated_lines() {
    let wide = "{\"a\":\"]\"},".repeat(20_000);
    let deep = "[".repeat(500) + &"]".repeat(500);
    // Vary the padding so that the string length limit falls on each position within the escape sequences.
    for shift in 0..12 {
        let text = "x".repeat(shift) + &r#"é\ud83d\"\\"#.repeat(20_000);
        let fields = r#""type":"result","is_error":true,"api_error_status":401"#;
        let stdout = format!("{{\"cut\":\"sho\n{{\"result\":\"{text}\",\"a\":[{wide}1],\"b\":{deep},{fields}}}");
        assert_eq!(read(Claude, Exited(0), &stdout, "").classification.reason, Auth, "shift {shift}");
    }
}

#[test]
fn a_cli_with_background_tasks_or_a_new_turn_is_not_finished() {
    let mut capture = OutputCapture::new(Some(Claude.adapter()));
    for (line, finished) in [
        (r#"{"type":"system","subtype":"task_started"}"#, false),
        (SUCCESS, false),
        (r#"{"type":"system","subtype":"task_notification"}"#, false),
        (SUCCESS, true),
        (r#"{"type":"assistant"}"#, false),
    ] {
        capture.push_stdout(format!("{line}\n").as_bytes());
        assert_eq!(capture.is_finished(), finished, "{line}");
    }
}

#[test]
fn a_preset_grants_no_permissions_by_default() {
    for cli in Harness::ALL {
        for permissions in [Permissions::Default, Permissions::Edit, Permissions::Full] {
            let argv = cli.argv(&PresetOptions { permissions, ..PresetOptions::default() }).unwrap();
            assert_eq!(cli.is_read_only(&argv), permissions == Permissions::Default, "{argv:?}");
        }
    }
    let extra_args = &["--oss".to_owned()];
    let invocation = PresetOptions { model: Some("m"), prompt: Some("--yolo"), extra_args, ..PresetOptions::default() };
    let argv = Codex.argv(&invocation).unwrap();
    assert_eq!(argv.join(" "), "codex exec --json --skip-git-repo-check --model m --oss -- --yolo");
    assert!(Codex.is_read_only(&argv));
}
