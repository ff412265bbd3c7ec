//! Tests the cause of a stall on constructed output.

use super::*;
use zeta_bft_harness::{Classifier, Harness};

/// A command, and its output if it fails.
type Command = (&'static str, Option<&'static str>);

const STATUS: Command = ("git status", None);
const REBASE: Command = ("git rebase main", Some("fatal: It seems that there is already a rebase-merge directory"));
const PULL: Command = ("git pull", Some("error: you have unmerged files"));
const CAT: Command = ("cat NOTES.md", Some("cat: NOTES.md: No such file or directory"));
const GREP: Command = ("grep -r TODO", Some(""));

fn capture(cli: Harness, events: impl Iterator<Item = serde_json::Value>) -> OutputCapture {
    let mut capture = Classifier::new(Some(cli), &[], "", &[]).capture();
    events.for_each(|event| capture.push_stdout(format!("{event}\n").as_bytes()));
    capture
}

fn claude(tool: &str, commands: &[Command]) -> OutputCapture {
    let message = |kind, block| serde_json::json!({"type": kind, "message": {"content": [block]}});
    let calls = commands.iter().flat_map(|(command, error)| {
        let content = error.map(|error| format!("Exit code 1\n{error}"));
        [
            message("assistant", serde_json::json!({"type": "tool_use", "name": tool, "input": {"command": command}})),
            message(
                "user",
                serde_json::json!({"type": "tool_result", "is_error": error.is_some(), "content": content}),
            ),
        ]
    });
    capture(Harness::Claude, calls.chain([message("assistant", serde_json::json!({"type": "text", "text": "Done."}))]))
}

fn cause(ticks: impl IntoIterator<Item = OutputCapture>, stalled_ticks: u32) -> String {
    let mut recent = RecentCalls::default();
    ticks.into_iter().for_each(|tick| recent.record(&tick, &[]));
    recent.stall_cause(stalled_ticks).map(|cause| cause.text_with_call()).unwrap_or_default()
}

#[test]
fn a_stall_names_what_its_last_three_ticks_have_in_common() {
    let same = "the same tool call failed in each of its last 3 ticks: \"Bash `git rebase main` exits with 1: fatal: It \
        seems that there is already a rebase-merge directory\"";
    let different = "different tool calls failed in each of its last 3 ticks: \"Bash `git pull` exits with 1: error: you \
        have unmerged files\"";
    let retried = [REBASE, (REBASE.0, None)];

    let cases: [(&str, &[&[Command]], &str); 9] = [
        ("before a harmless failure in each", &[&[REBASE, CAT], &[REBASE, CAT], &[REBASE, CAT]], same),
        ("among good calls", &[&[STATUS, REBASE], &[REBASE, STATUS], &[REBASE, STATUS]], same),
        ("before another failure", &[&[REBASE], &[REBASE], &[REBASE, PULL]], same),
        ("before a silent failure", &[&[REBASE, GREP], &[REBASE, GREP], &[REBASE, GREP]], same),
        ("after an older tick", &[&[STATUS], &[REBASE], &[REBASE], &[REBASE]], same),
        ("different calls", &[&[REBASE], &[REBASE], &[STATUS, PULL]], different),
        ("not in each tick", &[&[REBASE], &[STATUS], &[REBASE]], ""),
        ("a retry that works", &[&retried, &retried, &retried], ""),
        ("no call", &[&[REBASE], &[], &[], &[]], "its last 3 ticks made no tool call"),
    ];
    for (case, ticks, expected) in cases {
        assert_eq!(cause(ticks.iter().map(|commands| claude("Bash", commands)), 6), expected, "{case}");
    }
}

#[test]
fn ticks_from_before_the_stall_do_not_count() {
    assert_eq!(cause([claude("Bash", &[REBASE]), claude("Bash", &[])], 1), "its last tick made no tool call");
}

#[test]
fn planning_is_no_call_and_plain_output_shows_none_of_this() {
    assert_eq!(
        cause([(); 3].map(|()| claude("ScheduleWakeup", &[("", None)])), 3),
        "its last 3 ticks made no tool call"
    );
    assert_eq!(cause([(); 3].map(|()| OutputCapture::default()), 3), "");
}

#[test]
fn an_error_of_git_counts_although_gemini_reports_success() {
    let tick = |()| {
        let call = serde_json::json!({"type": "tool_use", "tool_name": "run_shell_command", "parameters": {"command": PULL.0}});
        let result = serde_json::json!({"type": "tool_result", "status": "success", "output": PULL.1});
        capture(Harness::Gemini, [call, result].into_iter())
    };
    let expected = "the same tool call failed in each of its last 3 ticks: \"run_shell_command `git pull`: error: you have \
        unmerged files\"";
    assert_eq!(cause([(); 3].map(tick), 3), expected);
}
