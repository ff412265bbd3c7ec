//! Checks offline that a repair was authorised. The check needs only the roster.
//!
//! These checks implement rules S1, S4 and S9 of docs/protocol.md:
//! * The warden signed both the receipt and the episode in its certificate, and they name the same cluster, node, boot,
//!   subject, run, episode, round and step.
//! * Every vote is valid: signed by a key whose session is in the certificate; an APPROVE for exactly that episode,
//!   round, nonce, run, step and fault class; and backed by the voter's own observation, no older than [`MAX_AGE`] when
//!   the receipt was written. One invalid vote invalidates the certificate.
//! * The votes come from at least q distinct vendors. If the subject is an agent, none of them is its own.
//! * A HANG or BROKEN vote on a persona must name the episode's voter-set epoch, a counter that increases with every
//!   repair of a persona. Other votes may name an earlier epoch.
//!
//! An offline check cannot tell whether a vote was later withdrawn, whether a voter was quarantined at the time, or
//! what the policy said (only its digest is compared).
//!
//! Checks across several receipts are in `sequence`.

mod runbook;
mod sequence;

pub use sequence::{ReceiptSequence, SequenceError};

use super::codec::StatementCodec;
use super::evidence::FaultClass;
use super::kernel::{EligibleVendors, VendorCount};
use super::rejection::check_fields;
use super::roster::Roster;
use super::runbook::entry::RunbookEntry;
use super::session::{SessionError, VerifiedSession, verify_session};
use super::signing::KeyError;
use super::statement::{
    ActionCertificate, ActionOutcome, Envelope, EpisodeStatement, OpenError, Receipt, ReceiptKind, Verified, Vote,
    VoteChoice,
};
use super::types::{Digest, PersonaId, SubjectName, VendorId};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum age of a vote's observation. No fault class may have a longer `vote_ttl`.
pub const MAX_AGE: Duration = Duration::from_secs(12);

/// Why a certificate is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    WardenKey(#[from] KeyError),
    #[error("the episode is not validly signed by the warden: {0}")]
    Episode(OpenError),
    #[error("receipt and episode differ in `{0}`")]
    EpisodeDiffers(&'static str),
    #[error("issued under roster {found:?}, but checked against roster {given:?}")]
    OtherRoster { found: Digest, given: Digest },
    #[error("fault class {0} cannot be voted on")]
    ClassNotVotable(FaultClass),
    /// A session is invalid.
    #[error("session {index}: {source}")]
    Session {
        /// Index in the certificate, from 0.
        index: usize,
        source: SessionError,
    },
    #[error("vote {index} is signed by a key without a session")]
    NoSession {
        /// Index in the certificate, from 0.
        index: usize,
    },
    /// A vote has a bad signature or encoding.
    #[error("invalid vote from {persona}: {source}")]
    Vote { persona: PersonaId, source: OpenError },
    /// A vote does not match the episode, the receipt or its own session.
    #[error("the vote from {persona} has a mismatched `{field}`")]
    VoteDiffers { persona: PersonaId, field: &'static str },
    #[error("{persona} voted on {subject}, which belongs to its own vendor {vendor}")]
    OwnVendor { persona: PersonaId, subject: SubjectName, vendor: VendorId },
    /// The observation behind a vote is too old, or is dated after the receipt.
    #[error(
        "the observation by {persona} was made {} the receipt; it must be 0 to {} ms before it",
        age.map_or("after".to_owned(), |age| format!("{} ms before", age.as_millis())), MAX_AGE.as_millis()
    )]
    Stale {
        persona: PersonaId,
        /// How long before the receipt the observation was made. `None` if it is dated after the receipt.
        age: Option<Duration>,
    },
    #[error("{voted} of {eligible} eligible vendors voted, {required} are required")]
    NotEnoughVendors {
        /// Distinct eligible vendors with a vote.
        voted: usize,
        /// The quorum size, q.
        required: usize,
        /// Vendors that may vote on this subject.
        eligible: usize,
    },
}

/// Why a receipt is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiptError {
    #[error(transparent)]
    WardenKey(#[from] KeyError),
    #[error("the receipt is not validly signed by the warden: {0}")]
    Receipt(#[from] OpenError),
    #[error("the receipt's `{0}` does not match the roster")]
    Elsewhere(&'static str),
    /// A field that this kind of receipt needs is missing, or a forbidden one is present.
    #[error("{kind} receipt has an invalid `{field}`")]
    Misshapen { kind: ReceiptKind, field: &'static str },
    #[error("invalid quorum certificate: {0}")]
    Certificate(#[from] CertificateError),
}

/// A valid vote from a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedVote {
    pub persona: PersonaId,
    pub vendor: VendorId,
    /// The age of the vote's observation when the receipt was written.
    pub age: Duration,
}

/// A certificate that passed verification. Only [`ActionCertificate::check`] creates this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedCertificate {
    votes: Vec<CheckedVote>,
    vendors: BTreeSet<VendorId>,
    required: usize,
    eligible: usize,
}

impl CheckedCertificate {
    /// The votes, in the certificate's order.
    pub fn votes(&self) -> &[CheckedVote] {
        &self.votes
    }
    /// The distinct vendors that voted.
    pub fn vendors(&self) -> &BTreeSet<VendorId> {
        &self.vendors
    }
    /// The number of vendors needed for a quorum.
    pub fn required(&self) -> usize {
        self.required
    }
    /// The number of vendors that may vote on this subject.
    pub fn eligible(&self) -> usize {
        self.eligible
    }
}

/// The vendor of the persona whose wrapper or agent is `subject`; `None` for any other subject.
pub(crate) fn persona_subject_vendor<'a>(subject: &SubjectName, roster: &'a Roster) -> Option<&'a VendorId> {
    let name = subject.as_str().strip_suffix("/agent").unwrap_or(subject.as_str());
    let persona = PersonaId::new(name).ok()?;
    roster.member(&persona).map(|member| &member.vendor)
}

/// The vendor that may not vote on `subject`, as far as the roster alone can tell.
fn excluded_vendor<'a>(subject: &SubjectName, roster: &'a Roster) -> Option<&'a VendorId> {
    roster.members().find(|member| SubjectName::agent(&member.persona) == *subject).map(|member| &member.vendor)
}

impl ActionCertificate {
    /// Checks that this certificate authorises `receipt`; the error names the first broken rule. The receipt's own
    /// signature is checked by [`check_receipt`].
    pub fn check(
        &self,
        receipt: &Receipt,
        roster: &Roster,
        codec: &impl StatementCodec,
    ) -> Result<CheckedCertificate, CertificateError> {
        if !receipt.class.is_votable() {
            return Err(CertificateError::ClassNotVotable(receipt.class));
        }

        let warden = roster.verifying_key(roster.statement().warden)?;
        let episode: Verified<EpisodeStatement> =
            self.episode.open(&warden, codec).map_err(CertificateError::Episode)?;
        if episode.roster != roster.digest() {
            return Err(CertificateError::OtherRoster { found: episode.roster, given: roster.digest() });
        }
        let field_checks = [
            (episode.cluster == receipt.cluster, "cluster"),
            (episode.node == receipt.node, "node"),
            (episode.boot == receipt.boot, "boot"),
            (episode.subject == receipt.subject, "subject"),
            (episode.id == receipt.episode, "episode"),
            (episode.round == receipt.round, "round"),
            (episode.rung == receipt.rung, "rung"),
            (episode.incarnation == receipt.before, "incarnation"),
        ];
        check_fields(&field_checks).map_err(CertificateError::EpisodeDiffers)?;

        let mut sessions = Vec::new();
        for (index, envelope) in self.sessions.iter().enumerate() {
            let session = verify_session(envelope, roster, codec);
            sessions.push(session.map_err(|source| CertificateError::Session { index, source })?);
        }

        let mut votes = Vec::new();
        for (index, envelope) in self.votes.iter().enumerate() {
            let mut sessions_with_key =
                sessions.iter().filter(|session| session.session_key == envelope.key).peekable();
            let session = *sessions_with_key.peek().ok_or(CertificateError::NoSession { index })?;
            let persona = session.persona.clone();
            let vote: Verified<Vote> = envelope
                .open(session.key(), codec)
                .map_err(|source| CertificateError::Vote { persona: persona.clone(), source })?;
            // An agent keeps its key when it renews its session, so one key can have several sessions. Use the session
            // that the vote names.
            let session =
                sessions_with_key.find(|other| other.incarnation == vote.header.incarnation).unwrap_or(session);
            votes.push(check_vote(&vote, session, &episode, receipt, roster)?);
        }
        check_quorum(votes, excluded_vendor(&receipt.subject, roster), receipt, roster)
    }
}

/// Checks that `votes` come from a quorum of distinct vendors, none of which is the `excluded` one.
fn check_quorum(
    votes: Vec<CheckedVote>,
    excluded: Option<&VendorId>,
    receipt: &Receipt,
    roster: &Roster,
) -> Result<CheckedCertificate, CertificateError> {
    let eligible = roster.eligible_vendors(excluded).count();
    let vendors: BTreeSet<_> = votes.iter().map(|vote| vote.vendor.clone()).collect();
    if let Some(vote) = votes.iter().find(|vote| Some(&vote.vendor) == excluded) {
        let persona = vote.persona.clone();
        let vendor = vote.vendor.clone();
        return Err(CertificateError::OwnVendor { persona, subject: receipt.subject.clone(), vendor });
    }

    let count @ VendorCount { voted, required } = EligibleVendors::except(roster, excluded).count(&vendors);
    if !count.is_quorum() {
        return Err(CertificateError::NotEnoughVendors { voted, required, eligible });
    }
    Ok(CheckedCertificate { votes, vendors, required, eligible })
}

/// Checks that `vote` is a fresh APPROVE for exactly this episode and receipt, and that it belongs to `session`.
fn check_vote(
    vote: &Vote,
    session: &VerifiedSession,
    episode: &EpisodeStatement,
    receipt: &Receipt,
    roster: &Roster,
) -> Result<CheckedVote, CertificateError> {
    let persona = session.persona.clone();
    let header = &vote.header;
    let on_persona = persona_subject_vendor(&receipt.subject, roster).is_some();
    let field_checks = [
        (header.persona == persona, "persona"),
        (header.incarnation == session.incarnation, "session incarnation"),
        (header.session_key == session.session_key, "session_key"),
        (header.cluster == receipt.cluster, "cluster"),
        (header.node == receipt.node, "node"),
        (header.boot == receipt.boot && session.boot == receipt.boot, "boot"),
        (header.roster_epoch == roster.epoch() && header.roster == roster.digest(), "roster"),
        (header.policy == episode.policy, "policy"),
        (vote.episode == episode.id, "episode"),
        (vote.round == episode.round, "round"),
        (vote.nonce == episode.nonce, "nonce"),
        (vote.fits_epoch(episode.set_epoch, on_persona), "set_epoch"),
        (vote.subject == episode.subject, "subject"),
        (vote.incarnation == episode.incarnation, "incarnation"),
        (vote.rung == episode.rung, "rung"),
        (vote.choice == VoteChoice::Approve, "choice"),
        (vote.class == receipt.class, "fault_class"),
        (vote.is_supported(), "attestation"),
    ];
    check_fields(&field_checks).map_err(|field| CertificateError::VoteDiffers { persona: persona.clone(), field })?;

    let age = vote.attestation.observed_at.age_at(receipt.at);
    let Some(age) = age.filter(|age| *age <= MAX_AGE) else {
        return Err(CertificateError::Stale { persona, age });
    };

    let member = roster
        .member(&persona)
        .ok_or_else(|| CertificateError::VoteDiffers { persona: persona.clone(), field: "persona" })?;
    Ok(CheckedVote { persona, vendor: member.vendor.clone(), age })
}

/// A receipt that passed verification. Only [`check_receipt`] creates this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedReceipt {
    receipt: Verified<Receipt>,
    certificate: Option<CheckedCertificate>,
}

impl CheckedReceipt {
    /// The verified certificate, which only INTENT and WOULD_ACT receipts have. Even for those, it is `None` if the
    /// action is a runbook's undo or a runbook that the operator ordered.
    pub fn certificate(&self) -> Option<&CheckedCertificate> {
        self.certificate.as_ref()
    }
    /// The receipt's original signed bytes.
    pub fn envelope(&self) -> &Envelope {
        self.receipt.envelope()
    }
}

impl std::ops::Deref for CheckedReceipt {
    type Target = Receipt;
    fn deref(&self) -> &Receipt {
        &self.receipt
    }
}

/// Checks one receipt and its certificate. The error names the first broken rule.
pub fn check_receipt(
    envelope: &Envelope,
    roster: &Roster,
    codec: &impl StatementCodec,
) -> Result<CheckedReceipt, ReceiptError> {
    let warden = roster.verifying_key(roster.statement().warden)?;
    let receipt: Verified<Receipt> = envelope.open(&warden, codec)?;
    let place = [(receipt.cluster == *roster.cluster(), "cluster"), (receipt.node == *roster.node(), "node")];
    check_fields(&place).map_err(ReceiptError::Elsewhere)?;

    if RunbookEntry::is_in_receipt(envelope) {
        return Ok(CheckedReceipt { certificate: runbook::check_authority(&receipt, roster)?, receipt });
    }

    // Exactly the receipts that authorise an action carry a certificate.
    let authorises = matches!(receipt.kind, ReceiptKind::Intent | ReceiptKind::WouldAct);
    let outcome_fits = match receipt.kind {
        ReceiptKind::Intent => receipt.outcome.is_none(),
        ReceiptKind::Outcome => receipt.outcome.is_some(),
        ReceiptKind::Abort | ReceiptKind::WouldAct => true,
    };

    // A receipt that ends a repair must refer to the INTENT receipt that began it. An UNCONFIRMED outcome is exempt,
    // because it can follow an earlier OUTCOME that already ended the repair.
    let is_follow_up = receipt.kind == ReceiptKind::Outcome && receipt.outcome == Some(ActionOutcome::Unconfirmed);
    let shape = [
        (receipt.certificate.is_some() == authorises, "certificate"),
        (is_follow_up || receipt.intent.is_some() != authorises, "intent"),
        (outcome_fits, "outcome"),
    ];
    check_fields(&shape).map_err(|field| ReceiptError::Misshapen { kind: receipt.kind, field })?;

    let certificate = match &receipt.certificate {
        Some(certificate) => Some(certificate.check(&receipt, roster, codec)?),
        None => None,
    };
    Ok(CheckedReceipt { receipt, certificate })
}

#[cfg(test)]
mod tests;
