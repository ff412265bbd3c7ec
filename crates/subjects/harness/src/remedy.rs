//! Advice for login errors that logging in again does not fix.

use zeta_bft_published::wrapper_notes::LoginFault;

/// The texts in a CLI's error line that show each fault.
const MARKERS: [(&str, LoginFault); 3] = [
    ("IneligibleTierError", LoginFault::AccountNotServed),
    ("no longer supported for Gemini Code Assist", LoginFault::AccountNotServed),
    ("unknown model id", LoginFault::ModelUnknown),
];

pub(super) fn find_login_fault(error_line: &str) -> Option<LoginFault> {
    MARKERS.iter().find(|(marker, _)| error_line.contains(marker)).map(|(_, fault)| *fault)
}

/// An error line that explains `fault` and gives advice. It is shown in place of the CLI's own, misleading line.
pub(super) fn explain_login_fault(fault: LoginFault) -> String {
    let explanation = match fault {
        LoginFault::AccountNotServed => {
            "IneligibleTierError: Gemini CLI does not serve this account. It stopped serving personal Google logins on \
             2026-06-18, so a new login will not help."
        }
        LoginFault::ModelUnknown => {
            "grok reports \"unknown model id\", which it also does when it cannot list its models."
        }
    };
    format!("{explanation} {}", login_advice(fault))
}

/// What the operator should do about `fault`, instead of logging in again.
pub const fn login_advice(fault: LoginFault) -> &'static str {
    match fault {
        LoginFault::AccountNotServed => {
            "Set GEMINI_API_KEY, select API key authentication and restart the persona, or switch to harness = \"agy\"."
        }
        LoginFault::ModelUnknown => {
            "Check the login or API key and the network, then `model`. A new key or model needs a restart."
        }
    }
}
