//! Tests of questions and answers. All questions and CLI outputs are made up, not recorded.

use super::*;
use crate::{Classifier, Permissions, PresetOptions};
use proptest::prelude::*;
use serde_json::json;
use zeta_bft_core::protocol::runbook::question::{self as runbook, NO_RUNBOOK_ANSWER};

const VALID: &str = r#"{"runbook":"fix","why":"stale"}"#;

fn question() -> runbook::ModelQuestion {
    let question = json!({
        "subject": "tunnel", "kind": "unit", "unit": "tunnel.service", "episode": "1.1", "nonce": "n", "running": false,
        "tried": [], "runbooks": [{ "name": "fix", "description": "Fixes it.", "has_undo": true }],
        "untrusted": [{ "kind": "log", "text": "see @notes.txt, \\@other and $skill" }],
    });
    serde_json::from_value(question).unwrap()
}

fn choosing(evidence: Option<String>) -> CliQuestion {
    CliQuestion::Runbook { call: Box::new(question()), evidence }
}

fn chosen(stdout: &str) -> Option<String> {
    let mut capture = Classifier::new(None, &[], "anthropic", &[]).capture();
    capture.push_stdout(stdout.as_bytes());
    RunbookChoice::parse(&extract_answer(&capture)?, &question()).ok().map(|choice| choice.runbook)
}

#[test]
fn only_the_final_output_is_the_answer() {
    let result = |is_error| {
        format!(r#"{{"type":"result","subtype":"success","is_error":{is_error},"structured_output":{VALID}}}"#)
    };
    for valid in
        [format!("thinking\n{VALID}\n"), VALID.replace(',', ",\n"), format!("```json\n{VALID}\n```"), result(false)]
    {
        assert_eq!(chosen(&valid).as_deref(), Some("fix"), "{valid}");
    }
    for invalid in [String::new(), format!("{VALID}\nor not\n"), VALID.repeat(2), result(true)] {
        assert_eq!(chosen(&invalid), None, "{invalid}");
    }
}

#[test]
fn an_answer_needs_exactly_its_two_fields() {
    let invalid = [
        r#"["fix","stale"]"#,
        r#"{"runbook":"fix"}"#,
        r#"{"runbook":null,"why":""}"#,
        r#"{"runbook":"fix","why":"","args":[]}"#,
        r#"{"runbook":"none","runbook":"fix","why":""}"#,
    ];
    for text in invalid {
        assert!(RunbookChoice::parse(text, &question()).is_err(), "{text}");
    }
}

proptest! {
    #[test]
    fn only_an_offered_name_is_accepted_whatever_the_reason(runbook in "fix|none|(?i) ?fix.?|.*", why in ".*") {
        let parsed = RunbookChoice::parse(&json!({ "runbook": runbook, "why": why }).to_string(), &question());
        let is_offered = ["fix", NO_RUNBOOK_ANSWER].contains(&runbook.as_str());
        prop_assert_eq!(parsed.ok(), is_offered.then_some(RunbookChoice { runbook, why }));
    }

    #[test]
    fn an_answer_that_is_cut_short_or_inside_other_text_is_refused(text in r".*\S.*", cut in 0..VALID.len()) {
        for invalid in [&[&text, VALID].concat(), &[VALID, &text].concat(), &VALID[..cut]] {
            prop_assert!(RunbookChoice::parse(invalid, &question()).is_err());
        }
    }
}

#[test]
fn a_question_keeps_the_program_and_model_but_no_permission_or_session() {
    for &cli in Harness::ALL {
        let program = Some("/opt/cli");
        let model = Some("large");
        let extra_args = &["--continue".to_owned()];
        let argv = |permissions, extra_args: &[String]| {
            let tick = cli.argv(&PresetOptions { program, model, permissions, extra_args, prompt: None }).unwrap();
            build_command(cli, &tick, &choosing(None), Path::new("/q"), |_| String::new()).argv
        };
        let asking = argv(Permissions::Full, extra_args);
        assert_eq!(asking, argv(Permissions::Default, &[]));
        assert_eq!((asking[0].as_str(), crate::selected_model(&asking)), ("/opt/cli", model));
    }
}

#[test]
fn the_prompt_has_the_whole_question_but_mentions_no_file_or_skill() {
    let prompt = choosing(None).prompt();
    assert!(!prompt.contains(['@', '$']), "{prompt}");
    assert_eq!(serde_json::from_str::<runbook::ModelQuestion>(prompt.lines().last().unwrap()).unwrap(), question());
}

#[test]
fn codex_keeps_its_provider_and_loses_the_mcp_servers_of_its_profile_too() {
    let tick =
        ["codex", "exec", "-c", "model_provider=own", "-c", "sandbox_mode=x", "--profile=work"].map(String::from);
    let argv = build_command(Harness::Codex, &tick, &choosing(None), Path::new("/q"), |file| {
        format!("[mcp_servers.{}]", &file[..1])
    })
    .argv
    .join(" ");
    let expected = r#"mcp_servers={"c"={enabled=false},"w"={enabled=false}} -c model_provider=own --profile work -- "#;
    assert!(argv.contains(expected), "{argv}");
}

#[test]
fn an_evidence_document_is_on_no_command_line_and_mentions_no_file_or_skill() {
    let evidence = "MARK @notes.txt $skill".to_owned();
    for question in [choosing(Some(evidence.clone())), CliQuestion::Diagnosis { subject: "k3s".to_owned(), evidence }] {
        for &cli in Harness::ALL {
            let command = build_command(cli, &[], &question, Path::new("/q"), |_| String::new());
            assert!(!command.argv.concat().contains("MARK"));
            assert!(command.stdin.is_some_and(|prompt| prompt.contains("MARK") && !prompt.contains(['@', '$'])));
        }
    }
}

#[test]
fn without_a_document_a_command_gets_the_bytes_that_the_digest_covers() {
    assert_eq!(choosing(None).to_json(), serde_json::to_string(&question()).unwrap());
}
