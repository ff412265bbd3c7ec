//! Codex CLI (`@openai/codex`). Sources: recordings of 0.169.0 and `codex-rs/protocol/src/error.rs`.

use crate::adapter::{Adapter, Format, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "codex",
    program: "codex",
    vendor: "openai",
    headless: &["exec", "--json", "--skip-git-repo-check"],
    prompt_flag: "--",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--sandbox", "workspace-write"]),
    full: &["--sandbox", "danger-full-access"],
    grants: &[
        "workspace-write",
        "danger-full-access",
        "--full-auto",
        "--approve-for-me",
        "--yolo",
        "--dangerously-bypass-approvals-and-sandbox",
    ],
    format: Some(Format::Codex),
    layout: Layout::Transcript,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(r"^(error: )?you've hit your usage limit\."),
    rules: rules![
        Quota: r"\byou'?ve hit your usage limit\b|\busage_limit_reached\b|\bworkspace is out of credits\b",
        Quota: r"\binsufficient_quota\b|\bexceeded your current quota\b|\brate_limit_exceeded\b",
        Quota: r"\bto use codex with your chatgpt plan\b",
        Auth: r"\bincorrect api key provided\b|\bcodex login\b|\baccess token could not be refreshed\b",
        Auth: r"\bmissing environment variable: `\w*(key|token)",
        Setup: r"\bnot inside a trusted directory\b|\berror loading (config|rules)|\bmissing environment variable: `",
        Setup: r"\bran out of room in the model's context\b|\brequires a newer version of codex\b",
        VendorDown: r"\bserver_is_overloaded\b|\bslow_down\b|\bmodel is at capacity\b|\bexperiencing high demand\b",
        VendorDown: r"\ban error occurred while processing your request\b",
        NetworkDown: r"\breconnecting\.\.\. waiting for network\b",
    ],
    // Codex's output does not say whether an error came from the API. This pattern matches Codex's own errors, and any
    // other error counts as an API error.
    internal_errors: Some(Pattern::new(concat!(
        r"^(error: )?(internal|fatal|failed to|spawn failed|turn aborted|interrupted|unsupported operation",
        r"|duplicate tool|no thread with|agent thread|session configured|timeout waiting for child|task \d+)",
        r"|\b(sandbox|landlock|seccomp|os error \d+|at line \d+ column|channel closed|unexpectedly)\b",
    ))),
};
