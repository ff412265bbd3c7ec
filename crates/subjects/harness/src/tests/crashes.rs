//! Uncaught exceptions, silence and refused access. The output is constructed around messages from bug reports.

use super::*;
use zeta_bft_core::protocol::evidence::FaultClass::{Broken, Environment};

const INIT: &str = "{\"type\":\"system\",\"subtype\":\"init\",\"session_id\":\"s\"}\n";
const ANSWER: &str = "{\"type\":\"assistant\",\"message\":{\"content\":[{\"type\":\"text\",\"text\":\"ok\"}]}}\n";
/// <https://github.com/anthropics/claude-code/issues/19498>
const REJECTION: &str = "This error originated either by throwing inside of an async function without a catch block, or \
                         by rejecting a promise which was not handled with .catch(). The promise rejected with the reason:\n";
const THROWN: &str = "TypeError: x is not a function\n    at start (/cli.js:1:2)\n\nNode.js v22.1.0\n";

fn preset(cli: Harness) -> Classifier<'static> {
    Classifier::new(Some(cli), &cli.argv(&PresetOptions::default()).unwrap(), "", &[])
}

#[test]
fn a_hang_after_an_uncaught_exception_is_broken_unless_that_names_an_outside_cause() {
    for (thrown, fault, reason) in [
        ("Error: No messages returned", Broken, TickFailed),
        ("no messages", Broken, TickFailed),
        ("Error: 529 overloaded_error", Environment, VendorDown),
        ("Error: connect ECONNREFUSED", Environment, NetworkDown),
    ] {
        let stderr = format!("{REJECTION}{thrown}\n    at fEB (/$bunfs/root/claude:5948:78)\n");
        let report = read_with(preset(Claude), TimedOut, INIT, &stderr);

        let reading = apply_probe_result(report.classification, VersionProbeResult::Starts);
        assert_eq!((reading.fault, reading.reason), (Some(fault), reason), "{thrown}");
        assert_eq!(report.error_line.as_deref(), Some(thrown));
    }
}

#[test]
fn any_other_silence_is_the_vendors() {
    for (cli, stdout, stderr, last_line) in [
        (Claude, INIT, "", None),
        (Claude, INIT, "Warning: no stdin data\n\n", Some("Warning: no stdin data")),
        (Claude, INIT, "Error: cannot check for updates\n", Some("Error: cannot check for updates")),
        (Codex, "", &format!("exec\n{THROWN}"), None),
    ] {
        let classifier = preset(cli);
        let reading = read_with(classifier, TimedOut, stdout, stderr).classification;
        assert_eq!(apply_probe_result(reading, VersionProbeResult::Starts).reason, VendorSilent, "{stderr}");

        let mut capture = classifier.capture();
        capture.push_stderr(stderr.as_bytes());
        assert_eq!(classifier.last_stderr_line(&capture).as_deref(), last_line);
    }
}

#[test]
fn an_exception_after_which_the_model_went_on_does_not_explain_a_hang() {
    let classifier = preset(Claude);
    let mut capture = classifier.capture();
    capture.push_stderr(THROWN.as_bytes());
    capture.push_stdout(format!("{INIT}{ANSWER}").as_bytes());

    let report = classifier.classify(&capture, TimedOut, Duration::from_hours(1), &now());
    assert_eq!(apply_probe_result(report.classification, VersionProbeResult::Starts).reason, VendorSilent);
}

#[test]
fn only_an_uncaught_exception_before_the_first_event_is_a_crash_at_the_start() {
    let critical = "An unexpected critical error occurred:";
    for (cli, stdout, stderr, expected) in [
        (Claude, "", THROWN, true),
        (Claude, "", "error: bad state\n      at /$bunfs/root/claude:1:2\n\nBun v1.3.5 (Linux x64)\n", true),
        (Gemini, "", &format!("{critical}Error: bad state\n"), true),
        (Codex, "", "thread 'main' panicked at a.rs:1:2:\nbad state\n", true),
        (Claude, INIT, THROWN, false),
        (Claude, "", "Error: bad state\n", false),
        (Gemini, "", &format!("{critical}Error: got status: 503\n"), false),
        // It prints no events, so it may have asked its vendor.
        (Kiro, "", "thread 'main' panicked at a.rs:1:2:\nbad state\n", false),
    ] {
        assert_eq!(
            read_with(preset(cli), Exited(1), stdout, stderr).has_crashed_at_start,
            expected,
            "{cli:?}: {stderr}"
        );
    }
}

/// <https://github.com/openai/codex-plugin-cc/issues/635>
#[test]
fn an_operation_that_the_host_does_not_permit_needs_a_change_of_the_setup() {
    let warning =
        "WARNING: proceeding, even though we could not create PATH aliases: Operation not permitted (os error 1)";
    let error = "Error: failed to initialize in-process app-server client: Operation not permitted (os error 1)";

    let report = read_with(preset(Codex), Exited(1), "", &format!("{warning}\n{error}\n"));
    assert_eq!((report.classification, report.error_line.as_deref()), (reading::environment(Setup), Some(error)));
    check(&[(Codex, Exited(1), "", &format!("{warning}\nError: bad state\n"), TickFailed)]);
}
