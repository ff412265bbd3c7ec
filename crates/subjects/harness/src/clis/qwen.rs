//! The adapter for Qwen Code (`@qwen-code/qwen-code`), based on the recorded output and the error classes of version
//! 0.24.4.

use crate::adapter::{Adapter, Format, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "qwen",
    program: "qwen",
    vendor: "alibaba-qwen",
    headless: &["--output-format", "stream-json"],
    prompt_flag: "--prompt=",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--approval-mode", "auto-edit"]),
    full: &["--approval-mode", "yolo"],
    grants: &["auto-edit", "--approval-mode=auto", "yolo", "--yolo", "-y", "--allowed-tools"],
    format: Some(Format::Claude),
    layout: Layout::EndsAnswer,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: super::gemini::EXIT_CODES,
    // The regex's second branch matches an `[API Error: ...]` that the CLI appended to the answer. It does not match
    // after a space or quotation mark, where the model is probably only quoting an error.
    error_output: Pattern::new(
        r"^\[api error: |(?:\b|[.!:\n])\[api error: (?u:.)*\]$|^qwen (oauth|api) quota exceeded",
    ),
    rules: rules![
        Quota: r"\binsufficient_quota\b|\b(allocated|free tier|qwen oauth|qwen api) quota exceeded\b|\barrearage\b",
        Quota: r"\baccess denied\b[ -~]*\bin good standing\b",
        Auth: r"\bno auth type is selected\b|\bqwen oauth\b[ -~]*\b(expired|discontinued|timed out)\b",
        Auth: r"\bopenai_api_key environment variable not found\b",
        Setup: r"\bdata_?inspection_?failed\b|\brange of input length\b",
    ],
    internal_errors: None,
};
