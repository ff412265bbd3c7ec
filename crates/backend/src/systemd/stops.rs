//! Saves which failed units the operator has stopped.
//!
//! Stopping a failed unit changes none of its properties, so a restarted warden would see a crash and start the unit. An
//! entry names the invocation, and so has no effect once the unit has run again or the node has rebooted.

use crate::BackendEvent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::evidence::{Activity, UnitState};
use zeta_bft_core::protocol::types::{InvocationId, SubjectName};
use zeta_bft_host::files;

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The stopped invocations, by subject.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Stops(BTreeMap<String, [u8; 16]>);

impl Stops {
    /// A missing or damaged file counts as empty.
    pub(super) fn read(file: &Path) -> Self {
        let bytes = files::read_regular(file, files::SMALL_FILE).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(super) fn of(&self, subject: &SubjectName) -> Option<InvocationId> {
        self.0.get(subject.as_str()).copied().map(InvocationId)
    }

    /// Passes `events` on, and keeps `file` up to date with them. A slow disk delays no event.
    pub(super) fn follow(
        self,
        mut events: mpsc::Receiver<BackendEvent>,
        file: PathBuf,
    ) -> mpsc::Receiver<BackendEvent> {
        let (forward, forwarded) = mpsc::channel(events.max_capacity());
        let (stops, changes) = watch::channel(self);
        tokio::spawn(keep_saving(changes, file));
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                if let BackendEvent::Unit(subject, Some(state)) = &event {
                    stops.send_if_modified(|stops| stops.update(subject, state));
                }
                if forward.send(event).await.is_err() {
                    return;
                }
            }
        });
        forwarded
    }

    /// Returns whether anything changed.
    fn update(&mut self, subject: &SubjectName, state: &UnitState) -> bool {
        let run = state.incarnation.invocation;
        if state.stop_requested && state.activity == Activity::Failed && run != InvocationId::default() {
            self.0.insert(subject.to_string(), run.0) != Some(run.0)
        } else {
            self.0.remove(subject.as_str()).is_some()
        }
    }
}

async fn keep_saving(mut stops: watch::Receiver<Stops>, file: PathBuf) {
    while stops.changed().await.is_ok() {
        let json = serde_json::to_vec(&*stops.borrow_and_update()).expect("names and bytes are JSON");
        let path = file.clone();
        let saved = tokio::task::spawn_blocking(move || files::replace(&path, &json, 0o600)).await;
        if let Ok(Err(error)) = saved {
            tracing::warn!(%error, file = %file.display(), "cannot save which units the operator has stopped");
            tokio::time::sleep(RETRY_DELAY).await;
            stops.mark_changed();
        }
    }
}
