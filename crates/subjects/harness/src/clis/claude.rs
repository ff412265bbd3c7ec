//! Claude Code (`@anthropic-ai/claude-code`). Sources: recordings of 2.1.330 and its error reference.

use crate::adapter::{Adapter, Format, Layout};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "claude",
    program: "claude",
    vendor: "anthropic",
    headless: &["--print", "--output-format", "stream-json", "--verbose"],
    prompt_flag: "--",
    default_prompt: "<<autonomous-loop>>",
    edit: Some(&["--permission-mode", "acceptEdits"]),
    full: &["--permission-mode", "bypassPermissions"],
    grants: &[
        "acceptEdits",
        "bypassPermissions",
        "--permission-mode=auto",
        "--dangerously-skip-permissions",
        "--allowedTools",
        "--allowed-tools",
    ],
    format: Some(Format::Claude),
    layout: Layout::ReplacesAnswer,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(concat!(
        r"^(failed to authenticate\. )?(?-i:API Error)(:| \()",
        r"|^(not logged in|invalid api key|login expired|oauth token (has expired|revoked)|credit balance is too low",
        r"|prompt is too long|request timed out|execution error|you're out of (extra usage|usage credits)",
        r"|you've (hit|reached) your [\w' -]*(limit|budget)",
        r"|(claude (ai )?usage|usage|session|weekly|opus|opus weekly|sonnet|5-hour) limit reached)",
        r"(\.?$|\|| (?u:[·∙])|\. (your limit|please))",
        r"|^there's an issue with the selected model|^your organization has disabled claude",
        // A damaged Claude binary starts its embedded Bun runtime instead, which prints Bun's help text.
        r"|^bun is a fast javascript runtime, package manager",
    )),
    rules: rules![
        VendorDown: r"\boverloaded_error\b|\b529\b[ -~]*\boverloaded\b|\boverloaded\b[ -~]*\b529\b",
        VendorDown: r"\bapi error: 5\d\d\b|\bis experiencing high load\b|\bserver is temporarily limiting requests\b",
        Quota: r"\b(usage|session|weekly|opus|sonnet|5-hour) limit reached\b|\bcredit balance is too low\b",
        Quota: r"\byou'?ve (hit|reached) your [\w' -]*(limit|budget)\b|\bout of (extra usage|usage credits)\b",
        Quota: r"\b(rate_limit|billing)_error\b|\brequest rejected \(429\)",
        Auth: r"^not logged in\b|\bplease run /login\b|\boauth token (has expired|revoked|does not meet)\b",
        Auth: r"\b(authentication|permission)_error\b|\borganization has (been )?disabled\b",
        Auth: r"\bdoes not have access to claude\b",
        NetworkDown: r"\bcan't reach the api server\b",
        Setup: r"\bdo you trust the files\b|\baccept the terms\b|\bconsumer terms\b|\bwith root/sudo privileges\b",
        Setup: r"\bissue with the selected model\b|\bnot available with the claude\b|\bprompt is too long\b",
        Setup: r"\bconfiguration file\b[ -~]*\b(corrupted|invalid json)\b|\bclaude code\b[ -~]*\bneeds an update\b",
        Setup: r"\breached max(imum number of)? turns\b|\bexceeded usd budget\b",
    ],
    internal_errors: Some(Pattern::new(r"^execution error")),
};
