//! Decides whether a CLI's error has a cause outside the CLI: by HTTP status and error type, then by wording.

use super::adapter::CliAdapter;
use super::error_text::CliError;
use super::wordings::{
    ACCOUNT, API, API_MARKER, CAPACITY, CRASH, FILE_ERROR, GENERIC, HTTP_STATUS, INSTALLATION, REQUIRED_MCP, RESOURCES,
    TOO_LARGE, WEB_PAGE,
};
use zeta_bft_core::protocol::evidence::Reason;

/// The external cause of an error, such as a quota or an outage. `None` if the CLI itself may be at fault.
pub(super) fn external_cause(adapter: &CliAdapter, error: &CliError) -> Option<Reason> {
    if let Some(reason) = recognised_cause(adapter, error) {
        return Some(reason);
    }
    if !is_api_refusal(adapter, error) {
        return None;
    }

    // Any other refusal by the API is a setup problem, unless it mentions the login or the quota.
    let account_rule = ACCOUNT.iter().find(|rule| rule.pattern.is_match(&error.text));
    Some(account_rule.map_or(Reason::Setup, |rule| rule.reason))
}

/// The cause that an error's HTTP status, type or known wording indicates.
pub(super) fn recognised_cause(adapter: &CliAdapter, error: &CliError) -> Option<Reason> {
    let text = error.text.as_str();
    if REQUIRED_MCP.is_match(text) {
        return exhausted_resource(error).or(Some(Reason::Setup));
    }

    // Finds the first wording rule that matches, among those whose reason is `allowed`.
    let by_wording = |allowed: fn(Reason) -> bool| {
        let mut rules = adapter.wording_rules.iter().chain(API).chain(GENERIC).filter(|rule| allowed(rule.reason));
        rules.find(|rule| rule.pattern.is_match(text)).map(|rule| rule.reason)
    };

    let status = error.http_status.filter(|status| (400..600).contains(status));
    if let Some(status) = status.or_else(|| HTTP_STATUS.first_capture(text)?.parse().ok()) {
        // Classify by HTTP status first. Where vendors use one 4xx status for several causes, use the error's type or
        // text to choose among them.
        return Some(match status {
            401 | 407 => Reason::Auth,
            429 if CAPACITY.is_match(text) => Reason::VendorDown,
            402 | 429 => Reason::Quota,
            408 | 499.. => Reason::VendorDown,
            // The API answers in JSON. A web page comes from a proxy or a bot filter in front of it.
            403 if WEB_PAGE.is_match(text) => Reason::NetworkDown,
            403 => {
                let quota_or_setup = by_wording(|reason| matches!(reason, Reason::Quota | Reason::Setup));
                quota_or_setup.or(error.reason_from_type).unwrap_or(Reason::Auth)
            }
            _ => match error.reason_from_type {
                Some(reason) => reason,
                None => {
                    by_wording(|reason| is_account_problem(reason) || reason == Reason::Setup).unwrap_or(Reason::Setup)
                }
            },
        });
    }

    if let Some(reason) = error.reason_from_type.or_else(|| exhausted_resource(error)) {
        Some(reason)
    } else if is_about_cli_settings_or_state(error) {
        Some(Reason::Setup)
    } else if is_crash(error) {
        None
    } else {
        by_wording(|_| true)
    }
}

/// Whether the CLI cannot use one of its settings or state files. A damaged installation is BROKEN instead.
fn is_about_cli_settings_or_state(error: &CliError) -> bool {
    error.text.lines().any(|line| FILE_ERROR.is_match(line) && !INSTALLATION.is_match(line))
}

/// Whether a CLI's error says that the request does not fit into the model's context.
pub fn is_request_too_large(error_line: &str) -> bool {
    TOO_LARGE.is_match(error_line)
}

/// Whether the error is the vendor's API rejecting a request, rather than a crash or an internal error of the CLI.
pub(super) fn is_api_refusal(adapter: &CliAdapter, error: &CliError) -> bool {
    if is_crash(error) {
        return false;
    }

    let is_internal = adapter.internal_errors.as_ref().is_some_and(|errors| errors.is_match(&error.text));
    (error.is_from_api && !is_internal) || API_MARKER.is_match(&error.text)
}

pub(super) fn is_crash(error: &CliError) -> bool {
    CRASH.is_match(&error.text)
}

/// Whether `reason` is a login or quota problem. Such a problem must not be classified as `setup`, which can cause a
/// rollback of a CLI update.
pub(super) fn is_account_problem(reason: Reason) -> bool {
    matches!(reason, Reason::Auth | Reason::Quota)
}

/// Detects a lack of memory or disk space, which can crash even a working CLI.
pub(super) fn exhausted_resource(error: &CliError) -> Option<Reason> {
    RESOURCES.iter().find(|rule| rule.pattern.is_match(&error.text)).map(|rule| rule.reason)
}
