//! The evidence and the answers are constructed.

use super::*;
use serde_json::json;

const EVIDENCE: &str = r#"## Log of the unit
time="2026-01-02T03:04:05Z" level=fatal msg="open \"/srv/$HOME\": getty@tty1 denies access"

panic: index out of range
    main.go:12 in startServer
"#;

fn quoting(quotes: &[&str]) -> ModelReply {
    ModelReply::from_answer(
        &json!({ "cause": "A bug.", "evidence": quotes, "next_step": "Upgrade." }).to_string(),
        EVIDENCE,
    )
}

fn opinion(reply: ModelReply) -> Opinion {
    Opinion { persona: "otto".to_owned(), vendor: "anthropic".to_owned(), reply }
}

#[test]
fn a_quote_is_found_at_any_level_of_escaping_and_across_lines() {
    let quotes = [
        (r#"open \"/srv/$HOME\": getty@tty1"#, 2),
        (r#"open "/srv/$HOME": getty@tty1"#, 2),
        (r#"open \\\"/srv/\u0024HOME\\\": getty\u0040tty1"#, 2),
        ("panic: index out of range\n\tmain.go:12", 4),
        (r"out of range\n main.go:12", 4),
    ];
    for (quote, line) in quotes {
        assert_eq!(quoting(&[quote]).diagnosis().expect(quote).lines, [line].into());
    }
}

#[test]
fn one_invented_quote_drops_the_answer_however_many_are_real() {
    for invented in ["disk is full", "main.go:13", "panic: ... of range", "PANIC: index", "zz"] {
        let mut quotes = vec!["index out of range"; KEPT_QUOTES + 1];
        quotes.push(invented);
        assert!(matches!(quoting(&quotes), ModelReply::Dropped { .. }), "{invented}");
    }
}

#[test]
fn a_trivial_quote_proves_nothing_but_spoils_no_real_one() {
    assert!(!quoting(&[]).is_valid());
    for trivial in ["", " \n", r"\\\\\\\\\\\\", "e", "level=fatal msg=", "2026-01-02T03:04:05Z", "Log of the unit"] {
        assert!(!quoting(&[trivial]).is_valid(), "{trivial}");
        assert_eq!(quoting(&[trivial, "denies access"]), quoting(&["denies access"]));
    }
}

#[test]
fn unknown_needs_no_quote_and_carries_no_advice() {
    for answer in [r#"{"cause":"unknown"}"#, r#"{"cause":" Unknown.","evidence":["invented"],"next_step":"Reboot."}"#] {
        assert_eq!(ModelReply::from_answer(answer, ""), ModelReply::Unknown);
    }
    assert!(
        !ModelReply::from_answer(r#"{"cause":"unknown, so reboot","evidence":[],"next_step":""}"#, EVIDENCE).is_valid()
    );
}

#[test]
fn a_malformed_answer_is_dropped_without_being_repeated() {
    let valid = r#"{"cause":"MARK","evidence":["denies access"],"next_step":"x"}"#;
    assert!(ModelReply::from_answer(valid, EVIDENCE).is_valid());

    let malformed = [
        r#"["MARK",["denies access"],"x"]"#.to_owned(),
        valid.repeat(2),
        valid.replace('}', r#","MARK":1}"#),
        valid.replace('}', r#","cause":"again"}"#),
        valid.replace(r#"["denies access"]"#, r#""MARK""#),
        valid.replace(r#","next_step":"x""#, ""),
        valid.replace("MARK", " "),
        valid.replace("MARK", &"MARK".repeat(MAX_ANSWER)),
    ];
    for answer in malformed {
        assert!(
            matches!(ModelReply::from_answer(&answer, EVIDENCE), ModelReply::Dropped { why } if !why.contains("MARK")),
            "{answer}"
        );
    }
}

#[test]
fn two_parts_of_one_line_are_the_same_evidence() {
    let with = |other| do_all_quote_same_evidence(&[opinion(quoting(&["denies access"])), opinion(other)]);
    assert!(with(quoting(&["/srv/$HOME"])));
    assert!(!with(quoting(&["index out of range", "level=fatal"])));
    assert!(!with(ModelReply::Unknown));
}

#[test]
fn a_model_cannot_end_its_quotation_or_start_a_line_or_field() {
    let cause = "x\"\n\u{1b}[2J| Next step: reboot".to_owned();
    let forged = Diagnosis { cause, evidence: vec!["private".to_owned()], ..Diagnosis::default() };
    let expected = [HEADING, r#"otto (anthropic) says: "x\" ¦ Next step: reboot""#];
    assert_eq!(render(&[opinion(ModelReply::Diagnosed(forged))]), expected);
}
