//! Checks offline that a runbook was authorised.
//!
//! Starting a runbook needs either the ballots (signed votes) of q eligible vendors or the operator's order. An undo
//! needs neither, but must belong to a started runbook (a transaction). The operator does not sign an order, so, as
//! with holds, the warden's signature is the only proof of it.

use super::{
    CertificateError, CheckedCertificate, CheckedVote, ReceiptError, check_quorum, excluded_vendor,
    persona_subject_vendor,
};
use crate::protocol::roster::Roster;
use crate::protocol::runbook::ballot::RunbookMotion;
use crate::protocol::runbook::entry::{RunbookAuthority, RunbookEntry, RunbookEvent};
use crate::protocol::statement::{Receipt, ReceiptKind, Verified};
use crate::protocol::types::Timestamp;
use zeta_bft_policy::steps::{RunbookStep, StepId};

/// Checks that the runbook in `receipt` was authorised, and returns the checked ballots as a certificate. Returns
/// `None` for a receipt that needs no ballots: an outcome, an abort, an undo or the operator's order.
pub(super) fn check_authority(
    receipt: &Verified<Receipt>,
    roster: &Roster,
) -> Result<Option<CheckedCertificate>, ReceiptError> {
    let misshapen = |field| ReceiptError::Misshapen { kind: receipt.kind, field };
    let entry = RunbookEntry::from_receipt(receipt.envelope()).ok_or(misshapen("runbook"))?;
    if matches!(receipt.kind, ReceiptKind::Outcome | ReceiptKind::Abort) {
        if receipt.outcome.is_none() {
            return Err(misshapen("outcome"));
        }
        return Ok(None);
    }

    let RunbookStep { index, undo } =
        StepId::decode(receipt.rung.0 as usize).runbook_step().ok_or(misshapen("rung"))?;
    let (runbook, terms, ballots) = match &entry.event {
        RunbookEvent::UndoStarted(_) if undo && entry.saved.running_transaction().is_some() => return Ok(None),
        RunbookEvent::Started { runbook, authority } if !undo && runbook.subject == receipt.subject => {
            match authority {
                RunbookAuthority::Operator(_) => return Ok(None),
                RunbookAuthority::Quorum { terms, ballots } => (runbook, terms, ballots),
            }
        }
        _ => return Err(misshapen("runbook")),
    };

    let Receipt { episode, before: incarnation, class, at, .. } = **receipt;
    let motion = RunbookMotion { runbook, index, terms, episode, incarnation, class, at };

    let mut votes = Vec::new();
    for signed in ballots {
        let (member, ballot) = signed.open(roster).ok_or(misshapen("ballot"))?;
        let persona = member.persona.clone();
        if let Some(field) = ballot.mismatched_field(&motion) {
            return Err(CertificateError::VoteDiffers { persona, field }.into());
        }
        let age = at.saturating_since(Timestamp::from_nanos(ballot.signed_at));
        votes.push(CheckedVote { persona, vendor: member.vendor.clone(), age });
    }

    // If models chose the runbook, a vendor may not vote on any subject of its own personas.
    let excluded = match terms.question {
        Some(_) => persona_subject_vendor(&receipt.subject, roster),
        None => excluded_vendor(&receipt.subject, roster),
    };
    Ok(Some(check_quorum(votes, excluded, receipt, roster)?))
}
