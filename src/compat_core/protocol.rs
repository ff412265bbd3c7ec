//! Keeps the public API `zeta_bft::protocol` of earlier releases working.

released! {
    certificate = zeta_bft_core::protocol::certificate::{CertificateError, CheckedCertificate, CheckedReceipt,
        CheckedVote, MAX_AGE, ReceiptError, ReceiptSequence, SequenceError, check_receipt, persona_subject_vendor as vendor_of};
    cpu = zeta_bft_core::protocol::cpu::{CpuReading, SilenceExcuse as Kept, SchedulerState as Standing};
    equivocation = zeta_bft_core::protocol::equivocation::{AgentStatement as GuardianStatement, WindowOutcome as Observed, ProofError,
        ProvenEquivocation,
        StatementWindow, WindowError};
    evidence = zeta_bft_core::protocol::evidence::{AUTO_RESTART_LEFT, AUTO_RESTART_SHORT, Activity, Attestation,
        Enablement, EvidenceStrength as Evidence, ExitZero, FaultClass, LastExit, Reason, Remedy, ServiceReading, TickEnd, TickState,
        UnitReading, UnitState, Verdict, classify_unit};
    failure_detector = zeta_bft_core::protocol::failure_detector::{HangDetector, MAX_TIMEOUT_FACTOR as LONGEST, Liveness, MIN_MISSED_RESPONSES as MISSED, RESPONSES_TO_END_GRACE as PROVEN,
        SelfHealth};
    ladder = zeta_bft_core::protocol::kernel::ledger::{BudgetSpent, DAY, RepairLedger as Ledger};
    record = zeta_bft_core::protocol::record::{CompactedHead, Forgiveness, LedgerEntry, OpenIntent, OperatorOrder,
        Record, chain_hash};
    rejection = zeta_bft_core::protocol::rejection::{Rejection};
    roster = zeta_bft_core::protocol::roster::{Member, Roster, RosterError, RosterStatement, check_counts};
    session = zeta_bft_core::protocol::session::{SessionError, VerifiedSession, verify_request, verify_session};
    signing = zeta_bft_core::protocol::signing::{BadSignature, Domain, KeyError, Signatures, SigningKey, VerifyingKey};
    types = zeta_bft_core::protocol::types::{BootId, ClusterId, Digest, EpisodeId, Incarnation, InvocationId, NameError,
        NodeId, Nonce, PersonaId, PublicKey, Round, Rung, SessionIncarnation, SetEpoch, SubjectName, Timestamp,
        VendorId, WardenInstance};
    view = zeta_bft_core::protocol::view::{AgentPeer as GuardianPeer, AgentView as GuardianView, HeldBy,
        HoldStatus, PersonaStatus, SubjectStatus,
        WardenView};
    vote_keeper = zeta_bft_core::protocol::kernel::vote_keeper::{VoteCriteria as Ballot, VoteTally as Tally, VoteKeeper, VoteRejection};
}

pub mod statement {
    pub use zeta_bft_core::protocol::codec::StatementCodec;
    pub use zeta_bft_core::protocol::statement::{
        ActionCertificate, ActionKind, ActionOutcome as Outcome, Codec, DecodeError, Envelope, EpisodeStatement,
        EquivocationProof, Head, Header, Heartbeat, JournalHead, OpenError, Receipt, ReceiptKind, Session,
        SessionRequest, StateName, Statement, Verified, Vote, VoteChoice as Choice,
    };
}

pub mod episode {
    pub use zeta_bft_core::compat::episode::Subject;
    pub use zeta_bft_core::protocol::episode::{
        AccusationRecord as Accused, ActionPhase as Phase, Attempt, CertifiedFault as Certified, EpisodeState as State,
        GrantedApproval as Approved, NoRepairCause as Fruitless, ReportedVerdict as Word, RequestedApproval as Asked,
        RunningAction as Acting, RunningChallenge as Challenged,
    };
}

pub mod guardian {
    pub use zeta_bft_core::compat::guardian::{Guardian, GuardianConfig, GuardianInput};
    pub use zeta_bft_core::protocol::agent::{AgentEffect as GuardianEffect, AgentEvent as GuardianEvent};
}

pub mod policy {
    pub use zeta_bft_core::compat::policy::{Action, Policy, RungPolicy, SubjectPolicy};
    pub use zeta_bft_core::protocol::policy::{
        BudgetPolicy, ClassTiming, Consent, Mode, NoSuchSubject, SubjectKind, Timing,
    };
}

pub mod warden {
    pub use zeta_bft_alerter::compat::Warden;
    pub use zeta_bft_core::compat::warden::{
        ActionPermit, Answer, Page, WardenConfig, WardenEffect, WardenEvent, WardenInput,
    };
    pub use zeta_bft_core::protocol::warden::{
        ActionError as NotDone, Attempt, PeerFacts, PeerUnit, PlacedHold, RecoveredJournal as Recovered, ReplyTo,
    };
}
