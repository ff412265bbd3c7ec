//! Reads the fields of a history entry that ladder steps and runbooks share.

use data_encoding::BASE64;
use zeta_bft_core::protocol::statement::{Codec as _, Envelope, Receipt};
use zeta_bft_core::wire::{Proto, decode_envelope};

/// Reads the `receipt` or `intent` field of a history entry. The signature is not checked.
pub(crate) fn decode_base64_envelope(text: &str) -> Option<Envelope> {
    decode_envelope(&BASE64.decode(text.as_bytes()).ok()?).ok()
}

/// Parses the receipt in the base64 `receipt` or `intent` field of a history entry. The signature is not checked.
pub fn decode_receipt(text: &str) -> Option<Receipt> {
    Proto.decode(&decode_base64_envelope(text)?.payload).ok()
}

/// The display text for a repair step's outcome. `ok` is shown as "ran", because it does not mean that the step helped.
pub fn outcome_text(outcome: &str) -> &str {
    match outcome {
        "would_act" => "not run (observe mode)",
        "ok" => "ran",
        "kept" => "helped and was kept",
        "kept_together" => "kept together with a later runbook",
        "left" => "left in place, not confirmed to have helped",
        other => other,
    }
}
