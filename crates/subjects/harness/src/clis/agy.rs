//! The adapter for Antigravity CLI, based on its release notes and on public bug reports and transcripts.
//!
//! This preset has not been run against the real program.

use crate::adapter::{Adapter, Format, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "agy",
    program: "agy",
    vendor: "google-gemini",
    headless: &["--output-format", "stream-json"],
    prompt_flag: "-p",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--mode", "accept-edits"]),
    full: &["--dangerously-skip-permissions"],
    grants: &["accept-edits", "--dangerously-skip-permissions"],
    format: Some(Format::Agy),
    layout: Layout::ReplacesAnswer,
    hides_api_errors: true,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(concat!(
        r"^(error: )?(individual quota reached|authentication required\. please|agent execution terminated due to)",
        r"|^error: (timed out|timeout) waiting for response|^error: authentication (failed|timed out)",
        r"|^(?-i:AGY_ERROR): \{|^jetski: no output produced|^\[agy\] print timeout after \w+ with turn in progress",
        r"|^(error: )?(your ai credits balance is too low|eligibility check failed: )",
    )),
    rules: rules![
        VendorDown: r"\bmodel_capacity_exhausted\b|\bno capacity available\b|\bexperiencing high traffic\b",
        Quota: r"\bindividual quota reached\b|\b(resource|quota)_exhausted\b|\bexhausted your (quota|capacity)\b",
        Quota: r"\bcredits balance is too low\b",
        Auth: r"\bnot logged into antigravity\b|\bauthentication timed out\b|\bpermission_denied\b",
        Auth: r"\baccount is not eligible\b|\bverify your account\b",
        Setup: r"\binvalid model selection\b|\buser location is not supported\b|\bfailed_precondition\b",
        VendorSilent: r"\b(timed out|timeout) waiting for response\b|\bprint timeout after\b",
    ],
    internal_errors: None,
};
