//! Kiro CLI. Source: public bug reports. This preset has not been run against the real program.

use crate::harness::adapter::{Adapter, HEALTH_PROMPT, Layout};
use crate::harness::pattern::{Pattern, rules};

pub(in crate::harness) static ADAPTER: Adapter = Adapter {
    name: "kiro",
    program: "kiro-cli",
    vendor: "amazon-nova",
    headless: &["chat", "--no-interactive"],
    prompt_flag: "--",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--trust-tools=fs_read,fs_write"]),
    full: &["--trust-all-tools"],
    grants: &["--trust-all-tools", "-a", "--trust-tools"],
    format: None,
    layout: Layout::Stderr,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(concat!(
        r"^(?u:[^a-z>]*)(kiro is having trouble responding|kiro rate limit reached|monthly request limit reached",
        r"|you've reached your monthly usage limit|the request was throttled by the service",
        r"|the model you've selected is temporarily unavailable)",
    )),
    rules: rules![
        Quota: r"\bmonthly (request|usage) limit\b|\bthrottled by the service\b|\bout of requests in your plan\b",
        Quota: r"\b(throttling|servicequotaexceeded)(exception|error)\b",
        Auth: r"\b(accessdenied|expiredtoken)(exception|error)\b|\bkiro-cli login\b|\bbearer token\b[ -~]*\binvalid\b",
        Setup: r"\bvalidationexception\b|\btool approval required\b",
        VendorDown: r"\binternalserver(exception|error)\b|\bunexpectedly high load\b",
        NetworkDown: r"\bdispatch failure\b",
    ],
    internal_errors: None,
};
