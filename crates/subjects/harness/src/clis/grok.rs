//! The adapter for Grok Build (`@xai-official/grok`), based on the recorded output of version 1.0.41 and on public bug
//! reports.

use crate::adapter::{Adapter, Format, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "grok",
    program: "grok",
    vendor: "xai-grok",
    headless: &["--output-format", "streaming-json"],
    prompt_flag: "--single=",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--permission-mode", "acceptEdits"]),
    full: &["--always-approve"],
    grants: &["acceptEdits", "bypassPermissions", "--permission-mode=auto", "--always-approve", "--yolo", "--allow"],
    format: Some(Format::Grok),
    layout: Layout::Stderr,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(r"^(error: )?(not signed in\. to|api error \(status \d)"),
    rules: rules![
        Quota: r"\bused all available credits\b|\busage balance exhausted\b|\bfree-usage-exhausted\b",
        // "unknown model id" indicates a login failure. The model list comes from the API, and is empty without a
        // login.
        Auth: r"\bgrok login\b|\bunknown model id\b",
        Setup: r"\bcouldn't set model\b|\bmax turns reached\b",
    ],
    // Grok reports its own failures in the same form as API errors, such as a rate limit. This pattern picks out its
    // own failures.
    internal_errors: Some(Pattern::new(r"^(internal error|failed to|couldn't|could not)|\b(os error|unexpectedly)\b")),
};
