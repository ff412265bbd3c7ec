//! Tests of the warden's core, grouped by topic. They all use [`bench`].

mod acts;
mod bench;
mod budgets;
mod causes;
mod challenges;
mod gate;
mod incidents;
mod journal;
mod k3s;
mod kernel;
mod lasting;
mod liars;
mod operator;
mod probation;
mod queue;
mod restraints;
mod retries;
mod rollback;
mod settling;
mod shown;
mod votes;

use super::facts::{NextAction, RepairObstacle, Restraint, RetryOutlook, SubjectFacts};
use super::gate::FleetCause;
use super::*;
use crate::alerter::{self, Alerter, Notice, Topic};
use crate::causes::Cause;
use crate::outages::{ClockReading, OutageLog};
use crate::protocol::certificate::check_receipt;
use crate::protocol::cpu::{CpuReading, SchedulerState};
use crate::protocol::evidence::{
    Activity, Attestation, EvidenceStrength, ExitZero, LastExit, Reason, UnitState, Verdict,
};
use crate::protocol::kernel::ledger::RepairLedger;
use crate::protocol::policy::{
    Action, BudgetPolicy, Consent, Mode, RepairRules, RungPolicy, SubjectKind, SubjectPolicy,
};
use crate::protocol::record::{LedgerEntry, OpenIntent, OperatorOrder, Record, RetriesToday, chain_hash};
use crate::protocol::roster::fixture::{self, PERSONAS, key, persona, subject};
use crate::protocol::roster::{Roster, RosterStatement};
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{
    ActionOutcome, Codec, Envelope, EpisodeStatement, EquivocationProof, Head, Header, Heartbeat, JournalHead, Receipt,
    ReceiptKind, Session, SessionRequest, StateName, Statement, Vote, VoteChoice,
};
use crate::protocol::types::{
    BootId, Digest, Incarnation, InvocationId, NodeId, Nonce, PersonaId, Round, Rung, SessionIncarnation, SetEpoch,
    WardenInstance,
};
use crate::protocol::view::HeldBy;
use crate::wire::Proto;
use std::collections::BTreeSet;
use std::time::Duration;
