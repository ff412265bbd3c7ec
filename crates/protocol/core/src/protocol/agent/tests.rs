//! Unit tests of a single agent, grouped by topic. [`alone`] is the test harness.

mod abstaining;
mod alone;
mod equivocation;
mod idle;
mod probe;
mod service;
mod silence;
mod ticks;
mod votes;

use super::super::equivocation::{AgentStatement, StatementWindow};
use super::super::evidence::{
    Activity, EvidenceStrength, ExitZero, FaultClass, LastExit, Reason, TickEnd, UnitState, Verdict,
};
use super::super::policy::{Mode, SubjectKind, SubjectPolicy, Timing};
use super::super::roster::fixture::{self, PERSONAS, cluster, key, node, persona, session_key, subject};
use super::super::statement::{ActionKind, Head, Receipt, ReceiptKind, Session, SessionRequest, Vote, VoteChoice};
use super::super::types::{
    Incarnation, InvocationId, NodeId, Round, Rung, SessionIncarnation, SetEpoch, WardenInstance,
};
use super::*;
use crate::wire::Proto;
