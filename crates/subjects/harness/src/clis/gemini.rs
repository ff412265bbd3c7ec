//! How to run Gemini CLI (`@google/gemini-cli`) and read its output. Based on recorded output and on the error classes
//! in version 0.61.0.

use crate::adapter::{Adapter, Format, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};
use zeta_bft_core::protocol::evidence::Reason;

/// Gemini CLI's documented exit codes. Qwen Code, a fork of Gemini CLI, uses the same codes.
pub(super) const EXIT_CODES: &[(i32, Reason)] = &[
    (41, Reason::Auth),
    (42, Reason::Setup), // input
    (44, Reason::Setup), // sandbox
    (52, Reason::Setup), // configuration
    (53, Reason::Setup), // turn limit
    (55, Reason::Setup), // untrusted workspace (Qwen Code: run budget)
];

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "gemini",
    program: "gemini",
    vendor: "google-gemini",
    headless: &["--output-format", "stream-json"],
    prompt_flag: "--prompt=",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--approval-mode", "auto_edit"]),
    full: &["--approval-mode", "yolo"],
    grants: &["auto_edit", "yolo", "--yolo", "-y", "--allowed-tools", "--policy"],
    format: Some(Format::Gemini),
    layout: Layout::Stderr,
    hides_api_errors: false,
    exits_with_http_status: true,
    exit_codes: EXIT_CODES,
    error_output: Pattern::new(concat!(
        r"^\[api error: |^you have exhausted your (daily quota|capacity) on this model",
        r"|^opening authentication page in your browser\.",
    )),
    rules: rules![
        VendorDown: r#"\bmodel_capacity_exhausted\b|\bno capacity available\b|"status": ?"unavailable""#,
        VendorDown: r"\bthe model is overloaded\b|\binvalid_?stream|\bmodel stream ended\b",
        Quota: r"\b(resource|quota)_exhausted\b|\b(terminal|retryable)quotaerror\b|\bexhausted your (daily|capacity)\b",
        Auth: r"\bineligibletiererror\b|\bno longer supported for gemini code assist\b",
        Setup: r"\b(modelnotfound|projectidrequired)error\b|\brequires setting the google_cloud_project\b",
        Setup: r"\bfatal(input|sandbox|config|turnlimited|untrustedworkspace)error\b|\brequested entity was not found\b",
        Setup: r"\bnot running in a trusted directory\b|\buser location is not supported\b",
        Auth: r"\b(fatalauthentication|validationrequired)error\b|^error authenticating\b",
        Auth: r"\bplease set an auth method\b|\binvalid auth method\b|\bgemini_api_key environment variable\b",
        Auth: r"\bapi key (not valid|expired)\b|\bapi_key_invalid\b|\bpermission_denied\b",
        Auth: r"^opening authentication page\b",
    ],
    internal_errors: None,
};
