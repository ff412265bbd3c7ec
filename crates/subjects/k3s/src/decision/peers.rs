//! Adds the other servers that fail to the advice for a fault.

use super::classify::Finding;
use crate::probes::sample::{Probe, Sample};
use zeta_bft_core::protocol::evidence::FaultClass;

const MAY_BE_CUT_OFF: &str =
    "This server may be the one that is cut off: check that from another machine before any reset.";

/// The text leaves out how each server fails, because the agents must agree on it.
pub(super) fn name_failing(finding: &mut Finding, sample: &Sample) {
    if finding.class.is_none_or(|class| class == FaultClass::Operator) {
        return;
    }

    let list = |is_wanted: fn(&Probe) -> bool| {
        let wanted = sample.other_answers.iter().filter(|(_, answer)| is_wanted(answer));
        let addresses: Vec<_> = wanted.map(|(address, _)| address.to_string()).collect();
        (!addresses.is_empty()).then(|| addresses.join(", "))
    };
    let is_server = sample.readyz != Probe::Off;
    let is_alone = is_server && sample.other_answers.iter().all(|(_, answer)| answer.fails());

    let failing = list(Probe::fails).map(|servers| {
        if is_alone {
            format!(" All other servers fail: {servers}. {MAY_BE_CUT_OFF}")
        } else {
            format!(" These servers fail too: {servers}.")
        }
    });
    let unverified = list(|answer| *answer == Probe::Stranger)
        .map(|servers| format!(" These servers cannot be verified: {servers}."));
    finding.says.extend(failing.into_iter().chain(unverified));
}
