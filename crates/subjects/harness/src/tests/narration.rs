//! Tests of the lines that a tick's stdout becomes in the log.

use super::*;
use serde_json::Value;
use std::sync::Arc;
use zeta_bft_untrusted::mask::KnownSecrets;

/// The log of a script that prints `stdout`, which is the same for reads of any size.
fn narrate(cli: Harness, stdout: &str) -> String {
    let logs = [1, 7, usize::MAX].map(|read_size| {
        let mut secrets = KnownSecrets::default();
        secrets.learn("TOKEN", "plum-and-pear");

        let mut narrator = Classifier::new(Some(cli), &[], "", &[]).narrator(Arc::new(secrets));
        let mut log: Vec<_> = stdout.as_bytes().chunks(read_size).flat_map(|bytes| narrator.push(bytes)).collect();
        log.extend(narrator.finish());
        String::from_utf8(log).unwrap()
    });
    assert!(logs.iter().all(|log| *log == logs[0]), "{logs:?}");
    logs[0].clone()
}

fn lines(events: &[Value]) -> String {
    events.iter().map(|event| format!("{event}\n")).collect()
}

fn claude_call(id: &str, command: &str) -> Value {
    let call = json!({ "type": "tool_use", "id": id, "name": "Bash", "input": { "command": command } });
    json!({ "type": "assistant", "message": { "content": [call] } })
}

fn claude_result(id: &str, is_error: bool, content: &str) -> Value {
    let result = json!({ "type": "tool_result", "tool_use_id": id, "is_error": is_error, "content": content });
    json!({ "type": "user", "message": { "content": [result] } })
}

#[test]
fn calls_their_ends_and_the_answer_are_logged_without_any_result() {
    let stdout = lines(&[
        json!({ "type": "system", "subtype": "hook_response", "session_id": "s", "stdout": "RESULT" }),
        claude_call("a", "cat ~/.netrc"),
        claude_call("b", "git push https://plum-and-pear@git"),
        claude_call("c", "# tidy\nrm -rf project #\r\u{202e}git\u{1b}[2K status"),
        claude_result("b", true, "Exit code 128\nRESULT"),
        claude_result("a", false, "RESULT"),
        claude_result("c", true, "This command requires approval"),
        json!({ "type": "new_kind_of_event", "output": "RESULT" }),
        json!({ "type": "assistant", "message": { "content": [{ "type": "text", "text": "Done.\n\nok:\rforged" }] } }),
        json!({ "type": "result", "subtype": "success", "result": "Done." }),
    ]);

    let expected = "call: Bash cat ~/.netrc\n\
        call: Bash git push https://[masked]@git\n\
        call: Bash # tidy \\n rm -rf project # \\r git status\n\
        exit 128: Bash git push https://[masked]@git\n\
        ok: Bash cat ~/.netrc\n\
        denied: Bash # tidy \\n rm -rf project # \\r git status\n\
        model: Done.\n\
        model: ok: forged\n";
    assert_eq!(narrate(Claude, &stdout), expected);
}

#[test]
fn a_secret_is_masked_across_the_pieces_of_a_message_even_if_the_run_is_killed() {
    let pieces = ["I use plu", "m-and-", "pear here."].map(|text| json!({ "type": "text", "data": text }));
    assert_eq!(narrate(Grok, &lines(&pieces)), "model: I use [masked] here.\n");
}

#[test]
fn an_event_that_cannot_be_read_is_left_out() {
    let result = claude_result("a", false, "RESULT").to_string();
    let members: serde_json::Map<_, _> = (0..30).map(|key| (key.to_string(), "RESULT ".repeat(2000).into())).collect();
    let call = claude_call("a", "ls");

    for (case, broken) in [
        ("cut off", result[..result.len() - 4].to_owned()),
        ("invalid", result.replace(':', "=")),
        ("too large", Value::from(members).to_string()),
    ] {
        assert_eq!(narrate(Claude, &format!("{call}\n{broken}")), "call: Bash ls\n", "{case}");
        assert_eq!(narrate(Claude, &format!("{call}\n{broken}\n{result}\n")), "call: Bash ls\nok: Bash ls\n", "{case}");
    }
}

#[test]
fn events_in_an_array_or_on_several_lines_are_read_too() {
    let events = json!([claude_call("a", "ls"), claude_result("a", false, "RESULT")]);
    assert_eq!(narrate(Claude, &format!("{events}\n")), "call: Bash ls\nok: Bash ls\n");
    assert_eq!(narrate(Gemini, &format!("{:#}\n", json!({ "response": "Done.", "stats": {} }))), "model: Done.\n");
}

#[test]
fn output_that_is_no_event_is_passed_on() {
    let plain = "[info] pulling\n\n  {\n{\"level\":\"info\"}\n[1, 2]\n{ not JSON }\n{\n  unclosed\n{\nlast";
    for cli in [Claude, Kiro] {
        assert_eq!(narrate(cli, plain), plain);
    }

    let stdout = format!("before\n{}\n{{\"level\":\"info\"}}\nafter\n", claude_call("a", "ls"));
    assert_eq!(narrate(Claude, &stdout), "before\ncall: Bash ls\n{\"level\":\"info\"}\nafter\n");
}
