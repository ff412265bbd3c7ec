//! Checks offline that a runbook was authorised.
//!
//! Starting a runbook needs either the ballots (signed votes) of q eligible vendors or the operator's order. An undo
//! needs neither, but must belong to a started runbook (a transaction). The operator does not sign an order, so, as
//! with holds, the warden's signature is the only proof of it.

use super::{
    CertificateError, CheckedCertificate, CheckedVote, ReceiptError, count_vendors, excluded_vendor, vendor_of,
};
use crate::protocol::roster::Roster;
use crate::protocol::runbook::ballot::Motion;
use crate::protocol::runbook::entry::{Authority, Entry, Event};
use crate::protocol::statement::{Receipt, ReceiptKind, Verified};
use crate::protocol::types::Timestamp;
use zeta_bft_policy::steps::{RunbookStep, StepId};

pub(super) fn check(receipt: &Verified<Receipt>, roster: &Roster) -> Result<Option<CheckedCertificate>, ReceiptError> {
    let misshapen = |field| ReceiptError::Misshapen { kind: receipt.kind, field };
    let entry = Entry::of(receipt.envelope()).ok_or(misshapen("runbook"))?;
    if matches!(receipt.kind, ReceiptKind::Outcome | ReceiptKind::Abort) {
        return receipt.outcome.map(|_| None).ok_or(misshapen("outcome"));
    }

    let RunbookStep { index, undo } = StepId::decode(receipt.rung.0 as usize).runbook().ok_or(misshapen("rung"))?;
    let (runbook, terms, ballots) = match &entry.event {
        Event::UndoStarted(_) if undo && entry.saved.acting().is_some() => return Ok(None),
        Event::Started { runbook, authority } if !undo && runbook.subject == receipt.subject => match authority {
            Authority::Operator(_) => return Ok(None),
            Authority::Quorum { terms, ballots } => (runbook, terms, ballots),
        },
        _ => return Err(misshapen("runbook")),
    };

    let Receipt { episode, before: incarnation, class, at, .. } = **receipt;
    let motion = Motion { runbook, index, terms, episode, incarnation, class, at };

    let mut votes = Vec::new();
    for signed in ballots {
        let (member, ballot) = signed.open(roster).ok_or(misshapen("ballot"))?;
        let persona = member.persona.clone();
        if let Some(field) = ballot.mismatch(&motion) {
            return Err(CertificateError::VoteDiffers { persona, field }.into());
        }
        let age = at.saturating_since(Timestamp::from_nanos(ballot.signed_at));
        votes.push(CheckedVote { persona, vendor: member.vendor.clone(), age });
    }

    // A vendor lends no model for its own personas.
    let excluded = match terms.question {
        Some(_) => vendor_of(&receipt.subject, roster),
        None => excluded_vendor(&receipt.subject, roster),
    };
    Ok(Some(count_vendors(votes, excluded, receipt, roster)?))
}
