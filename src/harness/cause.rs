//! Decides whether a CLI's error has a cause outside the CLI: by HTTP status and error type, then by wording.

use super::adapter::Adapter;
use super::error_text::CliError;
use super::wordings::{API, API_MARKER, CAPACITY, CRASH, GENERIC, HTTP_STATUS, RESOURCES};
use crate::protocol::evidence::Reason;

/// The ENVIRONMENT reason of an error. `None` if the CLI itself may be at fault.
pub(super) fn of(adapter: &Adapter, error: &CliError) -> Option<Reason> {
    let text = error.text.as_str();
    let wording = |allowed: fn(Reason) -> bool| {
        let mut rules = adapter.rules.iter().chain(API).chain(GENERIC).filter(|rule| allowed(rule.reason));
        rules.find(|rule| rule.pattern.is_match(text)).map(|rule| rule.reason)
    };
    let status = error.status.filter(|status| (400..600).contains(status));
    if let Some(status) = status.or_else(|| HTTP_STATUS.capture(text)?.parse().ok()) {
        // Vendors use 400, 403 and 429 for several causes each. The wording only chooses among those.
        return Some(match status {
            401 | 407 => Reason::Auth,
            429 if CAPACITY.is_match(text) => Reason::VendorDown,
            402 | 429 => Reason::Quota,
            408 | 499.. => Reason::VendorDown,
            403 => {
                wording(|reason| matches!(reason, Reason::Quota | Reason::Setup)).or(error.kind).unwrap_or(Reason::Auth)
            }
            400 => error
                .kind
                .or_else(|| wording(|reason| matches!(reason, Reason::Quota | Reason::Auth | Reason::Setup)))
                .unwrap_or(Reason::Setup),
            _ => Reason::Setup,
        });
    }
    if let Some(reason) = error.kind.or_else(|| exhausted_resource(error)) {
        return Some(reason);
    }
    if CRASH.is_match(text) {
        return None;
    }
    wording(|_| true).or_else(|| {
        let internal = adapter.internal_errors.as_ref().is_some_and(|errors| errors.is_match(text));
        ((error.from_api && !internal) || API_MARKER.is_match(text)).then_some(Reason::Setup)
    })
}

/// Lack of memory or disk space, which can also crash a sound program.
pub(super) fn exhausted_resource(error: &CliError) -> Option<Reason> {
    RESOURCES.iter().find(|rule| rule.pattern.is_match(&error.text)).map(|rule| rule.reason)
}
