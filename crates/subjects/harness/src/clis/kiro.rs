//! Kiro CLI. Sources: kiro.dev/docs and public bug reports. This preset has not been run against the real program.

use crate::adapter::{Adapter, HEALTH_PROMPT, Layout};
use crate::pattern::{Pattern, rules};
use zeta_bft_core::protocol::evidence::Reason;

pub(crate) static ADAPTER: Adapter = Adapter {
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
    exit_codes: &[
        (3, Reason::Setup), // a required MCP server did not start
        (4, Reason::Setup), // the named agent does not exist
    ],
    error_output: Pattern::new(concat!(
        r"^(?u:[^a-z>]*)(kiro is having trouble responding|kiro rate limit reached|monthly request limit reached",
        r"|you've reached your monthly usage limit|the request was throttled by the service",
        r"|the model you've selected is temporarily unavailable",
        r"|authentication failed\. your session may have expired|access denied\. please check your authentication)",
    )),
    rules: rules![
        Quota: r"\bmonthly (request|usage) limit\b|\bthrottled by the service\b|\bout of requests in your plan\b",
        Quota: r"\b(throttling|servicequotaexceeded)(exception|error)\b",
        Auth: r"\b(accessdenied|expiredtoken)(exception|error)\b|\bkiro-cli login\b|\bbearer token\b[ -~]*\binvalid\b",
        Auth: r"\bkiro_api_key\b|\bplease check your authentication\b",
        Setup: r"\bvalidationexception\b|\btool approval required\b|\brules on the denied list\b",
        VendorDown: r"\binternalserver(exception|error)\b|\bunexpectedly high load\b",
        NetworkDown: r"\bdispatch failure\b",
    ],
    internal_errors: None,
};
