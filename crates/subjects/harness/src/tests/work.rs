//! Tests ticks that report success but did no work, and ticks that did work but look like failures. All CLI output is
//! made up.

use super::*;
use serde_json::Value;

const STRUCTURED: [Harness; 6] = [Claude, Qwen, Codex, Gemini, Grok, Agy];
const SANDBOX: &str = "bwrap: setting up uid map: Permission denied";

#[derive(Clone, Copy, Debug)]
enum Step {
    Says(&'static str),
    Runs,
    Fails(&'static str),
    Denied,
}
use Step::{Denied, Fails, Runs, Says};

fn tool_events(cli: Harness, step: Step) -> Vec<Value> {
    let failed = !matches!(step, Runs);
    let output = match (step, cli) {
        (Fails(output), _) => output,
        (Denied, Claude) => "Claude requested permissions to use Bash, but you haven't granted it yet.",
        (Denied, Qwen) => "Qwen Code requires permission to use \"shell\", but that permission was declined.",
        (Denied, Grok) => "User cancelled the execution for tool `run_terminal_command`",
        (Denied, Agy) => "permission check failed for command \"uptime\"",
        (Denied, _) => "Tool \"run_shell_command\" not found.",
        _ => "up 3 days",
    };
    let status = |good, bad| if failed { bad } else { good };

    match cli {
        Codex => {
            let status = if matches!(step, Denied) { "declined" } else { status("completed", "failed") };
            let item = json!({"type": "command_execution", "aggregated_output": output, "status": status});
            ["item.started", "item.completed"].map(|name| json!({"type": name, "item": item})).into()
        }
        Gemini => {
            let kind = if matches!(step, Denied) { "tool_not_registered" } else { "execution_failed" };
            let error = failed.then(|| json!({"type": kind, "message": output}));
            let result = json!({"type": "tool_result", "status": status("success", "error"), "error": error});
            vec![json!({"type": "tool_use", "tool_name": "run_shell_command"}), result]
        }
        Grok => {
            let content = json!([{"type": "content", "content": {"type": "text", "text": output}}]);
            let update =
                json!({"type": "tool_call_update", "status": status("completed", "failed"), "content": content});
            vec![json!({"type": "tool_call", "status": "pending", "toolName": "run_terminal_command"}), update]
        }
        Agy => {
            let info = json!({"error": failed.then(|| json!({"message": output}))});
            let step =
                |state| json!({"step_type": "tool", "state": state, "tool_name": "run_command", "tool_info": info});
            ["ACTIVE", status("DONE", "ERROR")].map(|s| json!({"event": "step_update", "step_update": step(s)})).into()
        }
        _ => {
            let result = json!({"type": "tool_result", "is_error": failed, "content": output});
            let call = json!({"type": "assistant", "message": {"content": [{"type": "tool_use", "name": "Bash"}]}});
            vec![call, json!({"type": "user", "message": {"content": [result]}})]
        }
    }
}

fn message(cli: Harness, text: &str) -> Value {
    match cli {
        Codex => json!({"type": "item.completed", "item": {"type": "agent_message", "text": text}}),
        Gemini => json!({"type": "message", "role": "assistant", "content": text}),
        Grok => json!({"type": "text", "data": text}),
        Agy => json!({"event": "step_update", "step_update": {"step_type": "agent_response", "text_delta": text}}),
        _ => json!({"type": "assistant", "message": {"content": [{"type": "text", "text": text}]}}),
    }
}

/// Builds the output of a CLI that takes these steps and reports success.
fn run(cli: Harness, steps: &[Step]) -> String {
    let turns = steps.len();
    let usage = json!({"input_tokens": 9 * turns, "output_tokens": turns});
    let said = steps.iter().rev().find_map(|step| if let Says(text) = step { Some(*text) } else { None });
    let said = said.unwrap_or_default();
    let (start, end) = match cli {
        Codex => (json!({"type": "turn.started"}), json!({"type": "turn.completed", "usage": usage})),
        Gemini => (json!({"type": "init"}), json!({"type": "result", "status": "success", "stats": usage})),
        Grok => (json!({"type": "available_commands"}), json!({"type": "end", "stopReason": "end_turn"})),
        Agy => {
            let result = json!({"status": "SUCCESS", "response": said, "num_turns": turns, "usage": usage});
            (json!({"event": "init"}), json!({"event": "result", "result": result}))
        }
        _ => (
            json!({"type": "system", "subtype": "init"}),
            json!({"type": "result", "subtype": "success", "result": said, "num_turns": turns, "usage": usage}),
        ),
    };
    let events = steps.iter().flat_map(|step| match step {
        Says(text) => vec![message(cli, text)],
        tool => tool_events(cli, *tool),
    });
    lines([start].into_iter().chain(events).chain([end]))
}

fn lines(events: impl IntoIterator<Item = Value>) -> String {
    events.into_iter().map(|event| event.to_string() + "\n").collect()
}

fn capture(cli: Harness, stdout: &str) -> OutputCapture {
    let mut capture = OutputCapture::new(Some(cli.adapter()));
    capture.push_stdout(stdout.as_bytes());
    capture
}

#[track_caller]
fn check_every_cli(cases: &[(&[Step], Reason)]) {
    for (cli, (steps, expected)) in STRUCTURED.iter().flat_map(|cli| cases.iter().map(move |case| (*cli, case))) {
        for ended in [Exited(0), TimedOut] {
            let report = read(cli, ended, &run(cli, steps), "");
            assert_eq!(report.classification.reason, *expected, "{cli:?} {ended:?} {steps:?}: {:?}", report.error_line);
            assert_eq!(report.error_line.is_none(), *expected == TickOk, "{cli:?} {steps:?}");
        }
    }
}

#[test]
fn a_reported_success_without_work_is_a_failed_tick() {
    check_every_cli(&[
        (&[], TickHollow),
        (&[Fails(SANDBOX), Says("I could not look.")], Setup),
        (&[Fails("Exit code 1\nbwrap: execvp /bin/bash: No such file or directory"), Denied, Says("Sorry.")], Setup),
        (&[Fails("thread 'main' (3) panicked at linux-sandbox/src/main.rs:3:9:\nno"), Says("Sorry.")], Setup),
        (&[Denied], Setup),
        (&[Says("I will look."), Runs, Denied], Setup),
    ]);
    let line = read(Codex, Exited(0), &run(Codex, &[Fails(SANDBOX), Says("Sorry.")]), "").error_line.unwrap();
    assert!(line.starts_with("no tool could start") && line.ends_with(SANDBOX), "{line}");
}

#[test]
fn a_tick_that_did_work_is_good_despite_failed_or_denied_tools() {
    check_every_cli(&[
        (&[Says("All is well.")], TickOk),
        (&[Runs], TickOk),
        (&[Fails("kubectl: connection refused"), Fails("HTTP 429"), Says("k3s is down.")], TickOk),
        (&[Fails("cat: /etc/shadow: Permission denied"), Fails("sh: k3s: not found"), Says("Done.")], TickOk),
        (&[Fails("app.log:3: bwrap: loopback: Failed"), Says("An app has a sandbox problem.")], TickOk),
        (&[Denied, Says("All is well.")], TickOk),
        // The wrapper judges denied calls over several ticks.
        (&[Denied, Denied, Says("I need approval.")], TickOk),
        (&[Denied, Denied, Runs, Says("All is well.")], TickOk),
        (&[Denied, Runs], TickOk),
        (&[Fails(SANDBOX), Runs, Says("All is well.")], TickOk),
        (&[Runs, Says("The journal has `bwrap: loopback: Failed RTM_NEWADDR`.")], TickOk),
    ]);
}

#[test]
fn the_answer_and_the_number_of_tool_calls_are_extracted_from_every_clis_output() {
    for cli in STRUCTURED {
        let busy = capture(cli, &run(cli, &[Says("I will look."), Runs, Fails("no"), Denied, Says("Done.")]));
        assert_eq!((busy.answer(), busy.tool_calls()), ("Done.", Some(3)), "{cli:?}");
        let idle = capture(cli, &run(cli, &[Says("Standing by.")]));
        assert_eq!((idle.answer(), idle.tool_calls()), ("Standing by.", Some(0)), "{cli:?}");
        assert_eq!(capture(cli, "Standing by.\n").tool_calls(), None, "{cli:?}");
    }
    assert_eq!(capture(Grok, &run(Grok, &[Says("a"), Says(" "), Says("b")])).answer(), "a b");
}

#[test]
fn a_tick_that_prints_only_a_result_event_succeeds_only_if_the_result_has_an_answer() {
    for answer in ["Done.", ""] {
        for (cli, result, tool_calls) in [
            (Claude, json!({"type": "result", "subtype": "success", "result": answer}), None),
            (Gemini, json!({"response": answer, "stats": {"tools": {"totalCalls": 0}}}), Some(0)),
            (Grok, json!({"text": answer, "stopReason": "EndTurn"}), None),
            (
                Agy,
                json!({"conversation_id": "c", "status": "SUCCESS", "response": answer, "num_turns": answer.len()}),
                None,
            ),
        ] {
            let stdout = lines([result]);
            let expected = if answer.is_empty() { TickHollow } else { TickOk };
            let capture = capture(cli, &stdout);
            assert_eq!((capture.answer(), capture.tool_calls()), (answer, tool_calls), "{cli:?}");
            check(&[(cli, Exited(0), &stdout, "", expected)]);
        }
    }
}

#[test]
fn turn_and_token_counts_from_claude_show_whether_the_model_ran() {
    let result = |text: &str, turns: u32, api_ms: u32, tokens: u32| {
        lines([json!({"type": "result", "subtype": "success", "result": text, "num_turns": turns,
            "duration_api_ms": api_ms, "usage": {"output_tokens": tokens}})])
    };
    let notice = r#"{"type":"user","message":{"content":"<local-command-stderr>Error</local-command-stderr>"}}"#;
    let said = lines([message(Claude, "Done.")]);
    check(&[
        (Claude, Exited(0), &format!("{notice}\n{}", result("", 0, 0, 0)), "", TickHollow),
        (Claude, Exited(0), notice, "", TickHollow),
        (Claude, Exited(0), &result("Unknown skill: loop", 2, 0, 0), "", Setup),
        (Claude, Exited(0), &result("Your credentials are gone.", 0, 0, 0), "", Auth),
        // These ticks are good: some API gateways count no tokens, and some CLI releases leave the result's text empty.
        (Claude, Exited(0), &result("Done.", 1, 900, 0), "", TickOk),
        (Claude, Exited(0), &result("", 1, 900, 13), "", TickOk),
        (Claude, Exited(0), &(said.clone() + &result("", 1, 900, 13)), "", TickOk),
    ]);
    assert_eq!(capture(Claude, &(said + &result("", 1, 900, 13))).answer(), "Done.");
}

#[test]
fn a_successful_planning_tool_does_not_hide_a_sandbox_failure() {
    let plan = lines(tool_events(Claude, Runs)).replace("Bash", "TodoWrite");
    check(&[(Claude, Exited(0), &(plan + &run(Claude, &[Fails(SANDBOX), Says("Sorry.")])), "", Setup)]);
}

#[test]
fn a_codex_sandbox_error_is_found_in_the_answer_or_transcript() {
    let quoted = "Every command failed with `bwrap: loopback: Failed RTM_NEWADDR: Operation not permitted`.";
    let transcript = format!("user\nhi\nexec\nbash -lc pwd exited 1 in 0ms:\n{SANDBOX}\ncodex\nSorry.\n");
    check(&[
        (Codex, Exited(0), &run(Codex, &[Says(quoted)]), "", Setup),
        (Codex, Exited(0), &run(Codex, &[Says("Consider bwrap: it is a small sandbox.")]), "", TickOk),
        (Codex, Exited(0), "Sorry.", &transcript, Setup),
        (Codex, Exited(0), "Done.", &format!("{transcript}exec\npwd succeeded in 3ms:\n/\n"), TickOk),
    ]);
}

#[test]
fn an_early_stop_reason_turns_a_success_into_a_failure() {
    let grok = |steps, reason| run(Grok, steps).replace("end_turn", reason);
    let refusal = r#"{"type":"result","subtype":"success","result":"I cannot help.","stop_reason":"refusal"}"#;
    check(&[
        (Grok, Exited(0), &grok(&[], "cancelled"), "", Setup),
        (Grok, Exited(0), &grok(&[Runs, Says("Next I")], "Cancelled"), "", Setup),
        (Grok, Exited(0), &grok(&[Runs], "MaxTurnRequests"), "", Setup),
        (Grok, Exited(0), &grok(&[Runs], "max_tokens"), "", Setup),
        (Grok, Exited(0), &grok(&[Says("A long report")], "max_tokens"), "", TickOk),
        (Grok, Exited(0), &grok(&[Says("Done.")], "some_new_reason"), "", TickOk),
        (Claude, Exited(0), refusal, "", Setup),
    ]);
}

#[test]
fn an_extra_result_with_zero_turns_does_not_fail_a_successful_tick() {
    let failure = |turns: u32| {
        lines([json!({"type": "result", "subtype": "error_during_execution", "is_error": true, "num_turns": turns,
            "usage": {"input_tokens": 0, "output_tokens": 0}})])
    };
    for cli in [Claude, Qwen] {
        let good = run(cli, &[Says("Done.")]);
        let empty = run(cli, &[]);
        check(&[
            (cli, Exited(1), &(good.clone() + &failure(0)), "", TickOk),
            (cli, Exited(0), &(good.clone() + &empty), "", TickOk),
            (cli, Exited(1), &(good.clone() + &failure(2)), "", TickFailed),
            (cli, Exited(1), &(good.clone() + &lines(tool_events(cli, Runs)) + &failure(0)), "", TickFailed),
            (cli, Exited(1), &(empty + &failure(0)), "", TickFailed),
        ]);
        assert_eq!(read(cli, Exited(1), &(good + &failure(0)), "").usage.unwrap().output, 1);
    }
}

#[test]
fn a_quota_or_login_error_on_stderr_overrides_a_success_result_without_an_answer() {
    for cli in STRUCTURED {
        check(&[
            (cli, Exited(0), &run(cli, &[]), "Error: status 429", Quota),
            (cli, Exited(0), &run(cli, &[]), "Warning: request failed with HTTP 401", Auth),
            (cli, Exited(0), &run(cli, &[]), "MCP server notes: HTTP 401\nLoaded cached credentials.", TickHollow),
            (cli, Exited(0), &run(cli, &[Says("Done.")]), "Error: status 429", TickOk),
        ]);
    }
    let limit = json!({"type": "rate_limit_event", "rate_limit_info": {"status": "rejected", "resetsAt": NOW + 500}});
    let reading = read(Claude, Exited(0), &(lines([limit]) + &run(Claude, &[])), "").classification;
    assert_eq!((reading.reason, reading.resume_at), (Quota, Some(NOW + 500)));
}

/// The output of a run that fails with this message.
fn failure(cli: Harness, message: &str) -> String {
    lines([match cli {
        Codex => json!({"type": "turn.failed", "error": {"message": message}}),
        Gemini => json!({"type": "result", "status": "error", "error": {"message": format!("[API Error: {message}]")}}),
        Grok => json!({"type": "error", "message": message}),
        Agy => json!({"event": "result", "result": {"status": "ERROR", "error": message}}),
        _ => {
            json!({"type": "result", "subtype": "success", "is_error": true, "result": format!("API Error: {message}")})
        }
    }])
}

#[test]
fn a_generic_error_event_does_not_hide_the_cause_on_stderr() {
    let log = "2026-01-05T10:28:29Z ERROR api::client: request failed: HTTP 429";
    for cli in STRUCTURED {
        let generic = failure(cli, "Something went wrong.");
        check(&[
            (cli, Exited(1), &generic, "Error: request failed {\n  code: 429\n}", Quota),
            (cli, Exited(1), &generic, "Error: status 503", VendorDown),
            (cli, Exited(1), &generic, "Attempt 1 failed with status 429. Retrying with backoff...", Quota),
            (cli, Exited(1), &generic, log, Quota),
            (cli, Exited(1), &generic, "Error executing tool fetch: HTTP 429", Setup),
            (cli, Exited(1), &failure(cli, "status 400: unknown field"), "Error: status 429", Setup),
            (cli, Exited(1), &failure(cli, "x is not a function"), "Error: status 429", TickFailed),
        ]);
    }
    let retry = r#"{"type":"system","subtype":"api_retry","error_status":429}"#;
    check(&[(Claude, Exited(1), &format!("{retry}\n{}", failure(Claude, "Something went wrong.")), "", Quota)]);
}

#[test]
fn a_login_or_quota_problem_is_never_classified_as_setup() {
    for cli in STRUCTURED {
        for (message, expected) in [
            ("Could not load credentials from any providers", Auth),
            ("The SSO session associated with this profile is invalid.", Auth),
            ("The security token included in the request is expired", Auth),
            ("Could not load the default credentials.", Auth),
            (r#"status 400: {"error_subtype":"invalid_rapt"}"#, Auth),
            ("status 404: Could not refresh access token", Auth),
            ("Failed to get token from azureADTokenProvider", Auth),
            ("CredentialUnavailableError: EnvironmentCredential is unavailable.", Auth),
            ("status 400: AADSTS7000222: The client secret keys are expired.", Auth),
            ("Renew your login to go on.", Auth),
            ("No allowance is left this week.", Quota),
            ("status 400: billing_hard_limit_reached", Quota),
            ("status 400: x-billing-header is a reserved keyword", Setup),
        ] {
            check(&[(cli, Exited(1), &failure(cli, message), "", expected)]);
        }
    }
    let cloud = r#"{"type":"assistant","error":"cloud_credential_error","message":{"content":[{"text":"Nope"}]}}"#;
    check(&[
        (Claude, Exited(1), cloud, "", Auth),
        (Codex, Exited(1), &failure(Codex, "Missing environment variable: `AZURE_OPENAI_API_KEY`."), "", Auth),
        (Gemini, Exited(41), &failure(Gemini, "Nope"), "", Auth),
        (Kiro, Exited(1), "", "error: set KIRO_API_KEY to use headless mode", Auth),
        (Kiro, Exited(0), "", "Access denied. Please check your authentication.", Auth),
    ]);
}

#[test]
fn an_ineligible_gemini_account_is_not_told_to_log_in_again() {
    let stderr = "Error authenticating: IneligibleTierError: This client is no longer supported.\n\
                  Gemini CLI is not running in a trusted directory.";
    for ended in [Exited(1), Exited(55)] {
        let report = read(Gemini, ended, "", stderr);
        let advice = login_advice(report.login_fault.unwrap());
        let line = zeta_bft_untrusted::safe_line(&report.error_line.unwrap());
        assert_eq!(report.classification.reason, Auth);
        assert!(line.contains("a new login will not help") && line.ends_with(advice), "{line}");
        assert!(line.ends_with("harness = \"agy\"."), "{line}");
    }
    assert_eq!(read(Gemini, Exited(41), "", "Please set an Auth method").login_fault, None);
}

#[test]
fn result_events_from_agy_are_classified() {
    let result = |fields: Value| lines([json!({"event": "result", "result": fields})]);
    let usage = json!({"input_tokens": 3, "output_tokens": 5, "cache_read_tokens": 7});
    let good = result(json!({"status": "SUCCESS", "response": "Done.", "usage": usage}));
    let expected = TokenUsage { input: 3, output: 5, cache_read: 7, ..TokenUsage::default() };
    assert_eq!(read(Agy, Exited(0), &good, "").usage, Some(expected));
    let denied = result(json!({"status": "SUCCESS", "response": "", "denied_actions": [{"action": "command"}]}));
    let retrying = r#"{"event":"step_update","step_update":{"step_type":"error_message","state":"DONE"}}"#;
    check(&[
        (Agy, Exited(0), &denied, "", Setup),
        (Agy, Exited(0), &(lines(tool_events(Agy, Runs)).repeat(2) + &denied), "", Setup),
        (Agy, Exited(0), &result(json!({"status": "SUCCESS", "response": "", "num_turns": 1})), "", VendorSilent),
        (Agy, Exited(0), &good, "[agy] print timeout after 5m0s with turn in progress", VendorSilent),
        (Agy, Exited(0), "{\"conversation_id\":\"c\",\"status\":\"SUCCESS\",\"response\":\"ok\n\"}", "", TickOk),
        (Agy, Exited(1), &failure(Agy, "authentication failed or timed out"), "", Auth),
        (Agy, Exited(3), &result(json!({"status": "ERROR"})), r#"AGY_ERROR: {"error_code": 429}"#, Quota),
        (Agy, TimedOut, retrying, "", TickTimeout),
    ]);
}

#[test]
fn documented_kiro_exit_codes_are_setup_faults() {
    check(&[(Kiro, Exited(3), "", "", Setup), (Kiro, Exited(4), "", "", Setup), (Kiro, Exited(1), "", "", TickFailed)]);
}

#[test]
fn the_default_prompt_forbids_shell_commands_if_a_denial_would_end_the_run() {
    let forbids_shell = |cli: Harness, permissions, extra_args: &[String]| {
        let argv = cli.argv(&PresetOptions { permissions, extra_args, ..PresetOptions::default() }).unwrap();
        argv.last().unwrap().contains("Do not run shell commands")
    };
    for cli in Harness::ALL.iter().copied() {
        assert_eq!(forbids_shell(cli, Permissions::Default, &[]), matches!(cli, Grok | Agy), "{cli:?}");
        assert_eq!(forbids_shell(cli, Permissions::Edit, &[]), matches!(cli, Grok | Agy), "{cli:?}");
        assert!(!forbids_shell(cli, Permissions::Full, &[]), "{cli:?}");
    }
    assert!(!forbids_shell(Grok, Permissions::Default, &["--allow=Bash".to_owned()]));
}

#[test]
fn the_vendor_is_derived_from_the_model_name() {
    for (model, family) in [
        ("us.anthropic.claude-sonnet-4-5-v1:0", Some("anthropic")),
        ("Claude Opus 4.6 (Thinking)", Some("anthropic")),
        ("gpt-oss-120b", Some("openai")),
        ("qwen3-coder-next", Some("alibaba-qwen")),
        ("deepseek-r1-distill-llama-70b", Some("deepseek")),
        ("supernova", None),
    ] {
        assert_eq!(model_vendor(model), family, "{model}");
    }
}

#[test]
fn a_system_error_in_place_of_a_commands_output_means_that_the_shell_did_not_start() {
    const NO_DIRECTORY: &str = "ENOTDIR: not a directory, mkdir '/tmp/tasks'";
    check_every_cli(&[
        (&[Fails(NO_DIRECTORY), Says("Sorry.")], Setup),
        (&[Fails("Error: spawn EBADF"), Says("Sorry.")], Setup),
        (&[Fails("fork/exec /bin/bash: exec format error"), Says("Sorry.")], Setup),
        (&[Fails("ENOSPC: no space left on device, mkdir '/tmp/tasks'"), Says("Sorry.")], DiskFull),
        (&[Fails("Exit code 1\nENOENT: no such file or directory, open 'a'"), Says("Done.")], TickOk),
        (&[Fails(NO_DIRECTORY), Runs, Says("Done.")], TickOk),
    ]);

    let failing = |cli| run(cli, &[Fails(NO_DIRECTORY), Says("Done.")]);
    check(&[
        (Claude, Exited(0), &failing(Claude).replace("Bash", "Read"), "", TickOk),
        (Codex, Exited(0), &failing(Codex).replace(r#""status""#, r#""exit_code":1,"status""#), "", TickOk),
    ]);
}

#[test]
fn failed_calls_and_the_locks_that_they_name_are_found_for_every_cli() {
    for cli in STRUCTURED {
        let locked = Fails("fatal: Unable to create '/a/.git/index.lock': File exists.");
        let capture = capture(cli, &run(cli, &[Runs, locked, Denied, Says("Done.")]));
        let ToolUse { all, shell, .. } = capture.tool_use();
        assert_eq!((all, all.total, all.failed, all.denied), (shell, 3, 2, 1), "{cli:?}");
        assert_eq!(capture.blocking_lock_files(), ["/a/.git/index.lock"], "{cli:?}");
    }
}

#[test]
fn results_of_parallel_calls_are_matched_by_id() {
    let call = |id, name| json!({"type": "tool_use", "tool_id": id, "tool_name": name});
    let result = |id, status| json!({"type": "tool_result", "tool_id": id, "status": status});
    let events = [call("a", "run_shell_command"), call("b", "read_file"), result("a", "error"), result("b", "success")];

    let tools = capture(Gemini, &lines(events)).tool_use();
    assert!(tools.shell.all_failed() && tools.all.any_worked());
}

#[test]
fn a_required_mcp_server_that_fails_is_a_setup_fault_whatever_its_own_error() {
    for detail in ["connection closed", "HTTP 401", "Cannot find module 'db'"] {
        let error = format!("Error: required MCP servers failed to initialize: db: MCP server failed: {detail}");
        for cli in Harness::ALL.iter().copied() {
            let report = read(cli, Exited(1), "", &error);
            assert_eq!((report.classification.reason, report.error_line.as_ref()), (Setup, Some(&error)), "{cli:?}");
        }
        for cli in STRUCTURED {
            check(&[(cli, Exited(1), &failure(cli, &error), "", Setup)]);
        }
    }
}

#[test]
fn a_cancellation_after_the_final_answer_is_harmless_if_the_cli_exits_zero() {
    for cli in STRUCTURED {
        let unfinished = lines(tool_events(cli, Runs));
        let finished = unfinished.clone() + &lines([message(cli, "Done.")]);
        let is_good = |work: &str, error, code| {
            read(cli, Exited(code), &(work.to_owned() + &failure(cli, error)), "").classification.fault.is_none()
        };

        assert!(is_good(&finished, "context canceled", 0), "{cli:?}");
        assert!(is_good(&finished, "This operation was aborted", 0), "{cli:?}");
        assert!(!is_good(&finished, "context canceled", 1), "{cli:?}");
        assert!(!is_good(&finished, "status 429: context canceled", 0), "{cli:?}");
        assert!(!is_good(&unfinished, "context canceled", 0), "{cli:?}");
    }
}

#[test]
fn a_cli_that_waits_for_a_login_is_not_logged_in() {
    for prompt in ["Waiting for authorization to complete...", "2. Enter this one-time code\n  AB-CD\n"] {
        for cli in Harness::ALL.iter().copied() {
            check(&[(cli, TimedOut, prompt, "", Auth), (cli, TimedOut, "", prompt, Auth)]);
        }
        for cli in STRUCTURED {
            check(&[(cli, TimedOut, &lines([message(cli, prompt)]), prompt, TickTimeout)]);
        }
    }
}

#[test]
fn a_result_in_the_middle_of_a_tool_call_is_no_success() {
    for cli in STRUCTURED {
        let finished = run(cli, &[Says("I will look."), Runs]);
        let result_of_call = lines(tool_events(cli, Runs).pop());
        check(&[(cli, Exited(0), &finished.replace(&result_of_call, ""), "", TickFailed)]);
    }

    // https://github.com/anthropics/claude-code/issues/40432
    let stopped = |steps| run(Claude, steps).replace(r#""num_turns""#, r#""stop_reason":"tool_use","num_turns""#);
    check(&[
        (Claude, Exited(0), &stopped(&[Runs]), "", TickFailed),
        (Claude, Exited(0), &stopped(&[Runs, Says("Done.")]), "", TickOk),
        (Claude, Exited(0), &stopped(&[Runs]).replace("Bash", "ScheduleWakeup"), "", TickOk),
        (Grok, Exited(0), &run(Grok, &[Runs]).replace("end_turn", "ToolUse"), "", TickFailed),
    ]);
}

/// After <https://github.com/aipcc-cicd/claudio/issues/28>.
#[test]
fn a_file_system_error_on_the_clis_own_files_is_a_setup_fault() {
    for cli in Harness::ALL.iter().copied() {
        for (stderr, expected) in [
            (
                "Error: EACCES: permission denied, open '/h/.claude.json'\n    at x (/lib/node_modules/cli.js:7:9)",
                Setup,
            ),
            ("Error: EROFS: read-only file system, mkdir '/h/.gemini/tmp'", Setup),
            ("Error: ENOENT: no such file or directory, mkdir '/h/.qwen/tmp'", Setup),
            ("Error: failed to initialize: Permission denied (os error 13)", Setup),
            ("thread 'main' panicked at a.rs:1:1:\nOs { code: 20, kind: NotADirectory }", Setup),
            ("error: open /h/.gemini/state: permission denied", Setup),
            ("Error: EACCES: permission denied, open '/lib/node_modules/cli/a.js'", TickFailed),
            ("Error: EACCES: permission denied, posix_spawn '/h/bin/cli'", TickFailed),
        ] {
            check(&[(cli, Exited(1), "", stderr, expected)]);
        }
    }
}

/// After <https://github.com/openai/codex/issues/8516>.
#[test]
fn a_web_page_in_place_of_the_apis_answer_is_no_login_error() {
    for cli in STRUCTURED {
        let challenge = failure(cli, "status 403 Forbidden: <!DOCTYPE html><title>Just a moment...</title>");
        let refusal = failure(cli, "status 403 Forbidden: no access, cf-ray: 1a-AMS");
        check(&[(cli, Exited(1), &challenge, "", NetworkDown), (cli, Exited(1), &refusal, "", Auth)]);
    }
}

/// One shell command that exits with `status`, in the form in which each real CLI printed it.
fn failed_command(cli: Harness, command: &str, status: i32, output: &str) -> OutputCapture {
    let input = json!({"command": command});
    let with_content = |content: String| {
        let call = json!({"type": "tool_use", "name": "Bash", "input": input});
        let result = json!({"type": "tool_result", "is_error": true, "content": content.trim_end()});
        vec![
            json!({"type": "assistant", "message": {"content": [call]}}),
            json!({"type": "user", "message": {"content": [result]}}),
        ]
    };
    let or = |instead: String| if output.is_empty() { instead } else { output.to_owned() };

    let events = match cli {
        Claude => with_content(format!("Exit code {status}\n{output}")),
        Qwen => with_content(format!(
            "Command: {command}\nDirectory: (root)\nOutput: {}\nError: (none)\nExit Code: {status}\nSignal: (none)",
            or("(empty)".into())
        )),
        Codex => vec![json!({"type": "item.completed", "item": {"type": "command_execution", "status": "failed",
            "command": format!("/bin/bash -lc '{command}'"), "aggregated_output": output, "exit_code": status}})],
        _ => vec![
            json!({"type": "tool_use", "tool_name": "run_shell_command", "parameters": input}),
            json!({"type": "tool_result", "status": "success", "output": or(format!("Command exited with code: {status}"))}),
        ],
    };
    capture(cli, &lines(events))
}

#[test]
fn a_command_has_run_unless_it_was_not_found_or_not_executable() {
    for cli in [Claude, Qwen, Codex, Gemini] {
        for (command, status, output, failure) in [
            ("git commit -m work", 1, "", ToolFailureKind::RanAndFailed),
            ("./work.sh", 126, "", ToolFailureKind::NotStarted),
            ("cargo test", 127, "bash: cargo: command not found", ToolFailureKind::NotStarted),
        ] {
            let capture = failed_command(cli, command, status, output);
            let calls = capture.tool_use().shell;
            assert_eq!(
                (calls.all_failed(), calls.any_ran()),
                (true, failure == ToolFailureKind::RanAndFailed),
                "{cli:?} {command}"
            );

            let call = capture.failed_call().map(|it| (&*it.argument, it.exit_status, &*it.output, it.kind));
            assert_eq!(call, Some((command, Some(status.into()), output, failure)), "{cli:?}");
        }
    }
}

#[test]
fn a_call_without_an_exit_status_is_judged_by_its_tool_and_its_error() {
    for (tool, error, failure) in [
        ("Bash", "PreToolUse:Bash hook error: [sh ~/missing.sh]: No such file", ToolFailureKind::Denied),
        ("Read", "PreToolUse:Read hook error: [sh ~/guard.sh]: no", ToolFailureKind::Denied),
        ("Bash", "This command requires approval", ToolFailureKind::Denied),
        ("Bash", "x is not a function", ToolFailureKind::NotStarted),
        ("Bash", "Command timed out after 2m 0s", ToolFailureKind::RanAndFailed),
        ("Read", "File does not exist.", ToolFailureKind::RanAndFailed),
        ("WebFetch", "Request failed with status code 503", ToolFailureKind::RanAndFailed),
    ] {
        let capture = capture(Claude, &run(Claude, &[Fails(error)]).replace("Bash", tool));
        assert_eq!(capture.failed_call().map(|call| call.kind), Some(failure), "{error}");
    }
}

#[test]
fn a_shell_that_is_not_offered_is_seen() {
    let init = |tools: &[&str]| lines([json!({"type": "system", "subtype": "init", "tools": tools})]);
    assert!(capture(Claude, &init(&["Read"])).tool_use().lacks_shell);
    assert!(!capture(Claude, &init(&["Bash", "Read"])).tool_use().lacks_shell);
}

/// After the output of claude 2.1.330.
#[test]
fn only_the_files_that_claude_ignores_whole_are_listed() {
    let stderr = "These settings did not load, so nothing in them is in effect:\n  /a.json (model): Expected string\n\
                  These settings entries were skipped; the rest of each source is in effect:\n  /b.json (x): no\n";
    assert_eq!(crate::settings_files::ignored_files(stderr), ["/a.json (model): Expected string"]);
}

/// The log line is as codex 0.169.0 printed it.
#[test]
fn a_command_that_a_rule_of_codex_forbids_is_found_in_its_log() {
    const LOG: &str = r#"2026-12-30T19:59:35.853085Z ERROR codex_core::tools::router: error=exec_command failed: CreateProcess { message: "Rejected(\"`/bin/bash -lc 'sh work.sh'` rejected: policy forbids commands starting with `sh`\")" }
"#;
    let mut capture = capture(Codex, &run(Codex, &[Says("Sorry.")]));
    LOG.as_bytes().chunks(7).for_each(|chunk| capture.push_stderr(chunk));

    let call = capture.failed_call().unwrap();
    assert_eq!((&*call.argument, &*call.output), ("sh work.sh", "policy forbids commands starting with `sh`"));
    assert!(capture.tool_use().all.none_ran() && call.kind == ToolFailureKind::Denied);
}

/// The first error is from <https://github.com/openai/codex/issues/31746>.
#[test]
fn any_error_of_the_tool_router_of_codex_is_a_call_that_could_not_run_unless_a_call_ran() {
    for (error, steps, none_ran, reason) in [
        ("unsupported call: exec_commandexec_command", &[Says("Sorry.")][..], true, Setup),
        ("patch rejected: the sandbox is read-only", &[Says("Sorry.")], true, TickOk),
        ("Exit code: 1", &[Runs, Says("Done.")], false, TickOk),
    ] {
        let stdout = run(Codex, steps);
        let log = format!("2026-07-09T05:40:00.000000Z ERROR codex_core::tools::router: error={error}\n");
        check(&[(Codex, Exited(0), &stdout, &log, reason)]);

        let mut capture = capture(Codex, &stdout);
        capture.push_stderr(log.as_bytes());
        assert_eq!(capture.tool_use().all.none_ran(), none_ran, "{error}");
        assert_eq!(capture.failed_call().map(|call| &*call.output), none_ran.then_some(error));
    }
}

#[test]
fn a_topic_update_of_gemini_does_not_hide_that_every_call_is_denied() {
    let stdout = run(Gemini, &[Runs, Denied, Says("Sorry.")]).replacen("run_shell_command", "update_topic", 1);
    assert!(capture(Gemini, &stdout).tool_use().all.none_ran());
}

#[test]
fn codex_is_blocked_by_rules_that_it_cannot_load() {
    check(&[(Codex, Exited(1), "", "Error loading rules:\n/etc/codex/rules/a.rules:2: starlark error", Setup)]);
}

/// After <https://github.com/google-github-actions/run-gemini-cli/issues/497> and 266.
#[test]
fn a_cli_that_refuses_its_input_or_prints_a_refusal_as_a_crash_is_blocked() {
    let crash = |error: &str, frame: &str| {
        format!("An unexpected critical error occurred:Error: {error}\n    at {frame} (/lib/node_modules/a.js:1:2)\n")
    };
    check(&[
        (Gemini, Exited(1), "", &crash("Some API has not been used in project 1 before", "main"), Setup),
        (Gemini, Exited(1), "", &crash("The project was deleted.", "Gaxios._request"), Setup),
        (Gemini, Exited(1), "", &crash("Your subscription has ended.", "Gaxios._request"), Auth),
        (Gemini, Exited(1), "", &crash("The project was deleted.", "main"), TickFailed),
        (Gemini, Exited(1), "", &crash("x is not a function", "Gaxios._request"), TickFailed),
        (Gemini, Exited(1), "", "Error: Exiting due to an error processing the @ command.", Setup),
        (Claude, Exited(1), "", "Error: Input must be provided either through stdin or as a prompt argument", Setup),
        (Codex, Exited(1), "", "No prompt provided via stdin.", Setup),
    ]);
}
