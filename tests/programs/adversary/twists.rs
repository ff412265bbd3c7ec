//! Corrupts one field of a vote.

use crate::control::Twist;
use std::time::Duration;
use testkit::protocol::words::attest;
use zeta_bft_core::protocol::statement::Vote;
use zeta_bft_core::protocol::types::{
    BootId, ClusterId, Incarnation, InvocationId, NodeId, Nonce, PersonaId, SessionIncarnation,
};

/// A made-up invocation ID with the same boot ID.
pub fn another_run(of: Incarnation) -> Incarnation {
    Incarnation { invocation: InvocationId([0xab; 16]), ..of }
}

/// Corrupts a vote in the way that `twist` names. `earlier` is the faulty agent's first vote, which `Twist::Earlier`
/// replays.
pub fn twisted(vote: &mut Vote, twist: Twist, earlier: Option<&Vote>) {
    let Vote { header, attestation, .. } = vote;
    let hour = Duration::from_secs(3600);

    match twist {
        Twist::OtherCluster => header.cluster = ClusterId::new("elsewhere").unwrap(),
        Twist::OtherNode => header.node = NodeId::new("elsewhere").unwrap(),
        Twist::OtherBoot => header.boot = BootId([0xab; 16]),
        Twist::OtherAuthor => header.persona = PersonaId::new("otto").unwrap(),
        Twist::EndedSession => header.incarnation = SessionIncarnation(header.incarnation.0 - 1),
        Twist::Earlier => {
            let header = header.clone();
            *vote = earlier.expect("there was an earlier one").clone();
            vote.header = header;
        }
        Twist::OtherRound => vote.round.0 += 1,
        Twist::OtherNonce => vote.nonce = Nonce([0xab; 16]),
        Twist::OtherRun => {
            vote.incarnation = another_run(vote.incarnation);
            attestation.incarnation = vote.incarnation;
        }
        Twist::OtherBootOfSubject => {
            vote.incarnation.boot = BootId([0xab; 16]);
            attestation.incarnation = vote.incarnation;
        }
        Twist::OtherRung => vote.rung.0 += 1,
        Twist::OtherSetEpoch => vote.set_epoch.0 += 1,
        Twist::OldObservation => {
            attestation.observed_at = attestation.observed_at - Duration::from_secs(5);
            header.observed_at = attestation.observed_at;
        }
        Twist::FutureObservation => {
            attestation.observed_at = attestation.observed_at + hour;
            header.observed_at = attestation.observed_at;
        }
        Twist::TwoTimes => header.observed_at = header.observed_at + hour,
        Twist::Unsupported => {
            *attestation = attest(&attestation.subject, attestation.incarnation, None, header.observed_at)
        }
        Twist::NotVotable | Twist::ForgedSignature | Twist::None => {}
    }
}
