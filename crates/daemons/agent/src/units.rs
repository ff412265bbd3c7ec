//! Forwards each unit state change from the service manager to the event loop. Unlike probe results, these changes are
//! direct evidence of a crash or a stop.

use super::mailbox::{EventSender, LoopMessage};
use std::collections::BTreeMap;
use tokio::sync::watch;
use tracing::{info, warn};
use zeta_bft_backend::{Backend, BackendEvent};
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{UnitContext, UnitState};
use zeta_bft_core::protocol::types::SubjectName;

type UnitsBySubject = BTreeMap<SubjectName, KnownUnit>;

#[derive(Debug)]
struct KnownUnit {
    state: Option<UnitState>,
    context: UnitContext,
}

/// The writing end of [`KnownUnits`].
#[derive(Debug)]
pub(super) struct KnownUnitsWriter(watch::Sender<UnitsBySubject>);

/// The latest state of every unit, from the service manager. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct KnownUnits(watch::Receiver<UnitsBySubject>);

impl KnownUnitsWriter {
    pub(super) fn new() -> (Self, KnownUnits) {
        let (sender, receiver) = watch::channel(BTreeMap::new());
        (Self(sender), KnownUnits(receiver))
    }

    pub(super) fn set(&self, subject: SubjectName, state: Option<UnitState>, context: UnitContext) {
        self.0.send_modify(|states| {
            states.insert(subject, KnownUnit { state, context });
        });
    }
}

impl KnownUnits {
    pub(super) fn main_pid(&self, subject: &SubjectName) -> Option<u32> {
        self.state(subject)?.main_pid
    }

    pub(super) fn state(&self, subject: &SubjectName) -> Option<UnitState> {
        self.0.borrow().get(subject)?.state
    }

    pub(super) fn context(&self, subject: &SubjectName) -> UnitContext {
        self.0.borrow().get(subject).map(|unit| unit.context.clone()).unwrap_or_default()
    }

    /// The units with `PartOf=` the subject's unit.
    pub(super) fn part_of_units(&self, subject: &SubjectName) -> Vec<String> {
        self.0.borrow().get(subject).iter().flat_map(|unit| &unit.context.parts).map(|part| part.unit.clone()).collect()
    }

    /// Returns when any unit changes. Never returns after the writer is dropped.
    pub(super) async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Forwards unit states until the backend or the event loop exits.
pub(super) async fn forward_unit_states<B: Backend>(backend: B, units: KnownUnitsWriter, sender: EventSender) {
    let mut events = backend.watch();
    while let Some(event) = events.recv().await {
        match event {
            BackendEvent::Unit(subject, state) => {
                if state.is_none() {
                    warn!(%subject, "cannot get the unit's state from the service manager");
                }
                units.set(subject.clone(), state, backend.context(&subject));
                if sender.send_local(LoopMessage::Input(AgentInput::UnitChanged { subject, state })).await.is_err() {
                    return;
                }
            }
            BackendEvent::Stopping(stopping) => info!(stopping, "system shutdown state changed"),
        }
    }
}
