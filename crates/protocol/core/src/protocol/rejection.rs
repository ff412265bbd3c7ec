//! Reasons to reject a statement or a session request. They are the labels of `zeta_bft_statements_rejected_total`.

use super::evidence::closed_set;

closed_set!(
    /// Why a statement was rejected: the first check that it failed.
    Rejection {
        /// Signed as a different statement type.
        WrongDomain = "wrong_domain",
        /// The envelope names a different key than expected.
        WrongKey = "wrong_key",
        BadSignature = "bad_signature",
        /// The payload cannot be decoded.
        Malformed = "malformed",
        /// The statement contains an invalid or weak public key.
        BadKey = "bad_key",
        /// The session is inconsistent with its request or with the roster.
        BadSession = "bad_session",
        /// The equivocation proof is invalid.
        BadProof = "bad_proof",
        /// The receipt is not from this warden.
        BadReceipt = "bad_receipt",
        /// The header does not match the session.
        WrongHeader = "wrong_header",
        /// The statement names a persona other than its sender.
        WrongAuthor = "wrong_author",
        /// The reply came from a different process than the one queried.
        WrongPeer = "wrong_peer",
        WrongCluster = "wrong_cluster",
        WrongNode = "wrong_node",
        WrongBoot = "wrong_boot",
        /// The persona is not in the roster.
        UnknownPersona = "unknown_persona",
        /// The subject is not in the policy.
        UnknownSubject = "unknown_subject",
        /// No session is known for the signing key.
        UnknownSession = "unknown_session",
        /// The author has not presented a session yet.
        NoSession = "no_session",
        /// The presented session is not newer than the one already known for this agent.
        StaleSession = "stale_session",
        /// The statement's session has ended.
        OldSession = "old_session",
        /// The author is quarantined for equivocation.
        Quarantined = "quarantined",
        RosterMismatch = "roster_mismatch",
        PolicyMismatch = "policy_mismatch",
        /// The statement was already received.
        Replay = "replay",
        /// The statement's sequence number is lower than the range that the receiver still stores for its author.
        TooOld = "too_old",
        /// A newer statement from the author was already received.
        Stale = "stale",
        /// A newer episode is already known.
        StaleEpisode = "stale_episode",
        /// The observation is too old, or its timestamp is in the future.
        NotFresh = "not_fresh",
        /// The vote is for a different episode, round or nonce.
        OtherRound = "other_round",
        /// The vote is about a different invocation of the subject's unit.
        OtherIncarnation = "other_incarnation",
        /// The vote is for a different repair step.
        OtherRung = "other_rung",
        /// The vote is outdated: since it was cast, a persona was repaired, quarantined or readmitted.
        OtherSetEpoch = "other_set_epoch",
        /// The vote is for a fault class that is never repaired.
        NotVotable = "not_votable",
        /// The vote does not match the agent's own verdict, which it carries as evidence.
        Unsupported = "unsupported",
        /// The subject is an agent of the voter's own vendor.
        OwnVendor = "own_vendor",
        /// A process answered a challenge that the warden did not issue, or that has ended.
        UnaskedAnswer = "unasked_answer",
        /// The session request came before the warden issued a nonce.
        NoNonce = "no_nonce",
        /// The nonce in the session request is not the one that the warden issued.
        WrongNonce = "wrong_nonce",
        /// The requesting process is not in a configured unit.
        NoUnit = "no_unit",
        /// The requesting process's unit changed during the request.
        UnitChanged = "unit_changed",
        /// The requesting process is not in an agent's unit.
        NotAnAgent = "not_an_agent",
        /// The requesting process is not the agent's main process.
        NotMainProcess = "not_main_process",
        /// The requesting process does not run as the agent's user.
        WrongUser = "wrong_user",
        /// The requested session key was used to equivocate.
        BurntKey = "burnt_key",
        RateLimited = "rate_limited",
        ShuttingDown = "shutting_down",
    }
);

/// Fails with the name of the first field whose check is false.
pub(super) fn check_fields(checks: &[(bool, &'static str)]) -> Result<(), &'static str> {
    for &(is_valid, field) in checks {
        if !is_valid {
            return Err(field);
        }
    }
    Ok(())
}
