//! Advice for login errors that logging in again does not fix.

struct Remedy {
    /// The remedy applies if the error line contains any of these strings.
    markers: &'static [&'static str],
    explanation: &'static str,
    next_step: &'static str,
}

const REMEDIES: &[Remedy] = &[
    Remedy {
        markers: &["IneligibleTierError", "no longer supported for Gemini Code Assist"],
        explanation: "IneligibleTierError: Gemini CLI does not serve this account. It stopped serving personal Google \
                      logins on 2026-06-18, so a new login will not help.",
        next_step: "Set GEMINI_API_KEY, select API key authentication and restart the persona, or switch to \
                    harness = \"agy\".",
    },
    Remedy {
        markers: &["unknown model id"],
        explanation: "grok reports \"unknown model id\", which it also does when it cannot list its models.",
        next_step: "Check the login or API key and the network, then `model`. A new key or model needs a restart.",
    },
];

/// Replaces a known misleading login error with an explanation and advice. Other lines are returned unchanged.
pub(super) fn explain(error_line: String) -> String {
    let remedy = REMEDIES.iter().find(|remedy| remedy.markers.iter().any(|marker| error_line.contains(marker)));
    remedy.map_or(error_line, |remedy| format!("{} {}", remedy.explanation, remedy.next_step))
}

/// Returns the advice for an error line that [`explain`] rewrote, or `None` for any other line. It replaces the usual
/// advice to log in again.
pub fn login_remedy(error_line: &str) -> Option<&'static str> {
    REMEDIES.iter().find(|remedy| error_line.starts_with(remedy.explanation)).map(|remedy| remedy.next_step)
}
