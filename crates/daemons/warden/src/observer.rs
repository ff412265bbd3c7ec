//! Builds the problem list from the engine's snapshots, and passes it to the metrics, the unit's status line and the
//! pager. It also stores the [log of problems](zeta_bft_status::problem_log).
//!
//! It has a task of its own, so the engine neither words a problem nor reads a file, and goes on if this fails.

use crate::forecasts::{self, Forecasts};
use crate::inspect_socket::Committee;
use crate::metrics::WardenMetrics;
use crate::outages::keep_written;
use crate::pager_link::Pager;
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::{error, warn};
use zeta_bft_core::protocol::types::BootId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::service_manager::set_status;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_paging::link::NodeSurvey;
use zeta_bft_status::problem_log::{ProblemLog, StoredProblems};
use zeta_bft_status::snapshot::CoreSnapshot;
use zeta_bft_status::tracker::ProblemTracker;

const MAX_LOG_BYTES: u64 = 4 * 1024 * 1024;

/// What the engine publishes after a change, at most once a second.
pub(super) struct EngineSnapshot {
    pub(super) core: CoreSnapshot,
    /// Why the warden cannot repair anything now, if it cannot.
    pub(super) unavailable_reason: Option<&'static str>,
}

#[derive(Clone)]
pub(super) struct Observer {
    pub(super) paths: Paths,
    pub(super) committee: Committee,
    pub(super) tracker: ProblemTracker,
    pub(super) metrics: WardenMetrics,
    pub(super) pager: Pager,
    pub(super) snapshots: watch::Receiver<Option<Arc<EngineSnapshot>>>,
    pub(super) forecasts: watch::Sender<Forecasts>,
}

fn log_file(paths: &Paths) -> StoredFile<StoredProblems> {
    StoredFile::new(paths.journal().with_file_name("problems.json")).with_max_bytes(MAX_LOG_BYTES)
}

/// Continues the previous warden's log of problems. Without it, only those with an open page keep their start.
pub(super) fn load_log(paths: &Paths, boot: BootId) -> ProblemLog {
    let stored = log_file(paths).read().unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            warn!(%error, "cannot read the log of problems; beginning a new one");
        }
        StoredProblems::default()
    });
    ProblemLog::resume(stored, boot.to_string(), clock::unix_ms())
}

impl Observer {
    /// Runs until the engine has stopped. After a panic it continues with the next snapshot.
    pub(super) async fn run(mut self) {
        let to_store = watch::Sender::new(Arc::new(self.tracker.stored_log()));
        let file = log_file(&self.paths);
        tokio::spawn(keep_written("store the log of problems", to_store.subscribe(), move |log| file.write(log)));

        while let Err(error) = tokio::spawn(self.clone().follow(to_store.clone())).await {
            error!(%error, "cannot build the list of problems; report this as a bug");
            self.snapshots.mark_unchanged();
        }
    }

    async fn follow(mut self, to_store: watch::Sender<Arc<StoredProblems>>) {
        let mut has_new_forecasts = false;
        while self.snapshots.changed().await.is_ok() {
            let Some(snapshot) = self.snapshots.borrow_and_update().clone() else { continue };

            // With an older forecast, a page could be sent before its repair plan is known. So wait once for the
            // snapshot that the engine makes with the new one.
            has_new_forecasts = !has_new_forecasts && self.reload_forecasts(&snapshot.core);
            if has_new_forecasts {
                continue;
            }

            self.publish(&snapshot);
            let log = self.tracker.stored_log();
            if **to_store.borrow() != log {
                to_store.send_replace(Arc::new(log));
            }
        }
    }

    /// Passes the agents' forecasts to the engine, and returns whether they have changed.
    fn reload_forecasts(&self, core: &CoreSnapshot) -> bool {
        let latest = forecasts::read(&self.paths, &self.committee.roster, &core.facts);
        self.forecasts.send_if_modified(|known| std::mem::replace(known, latest.clone()) != latest)
    }

    fn publish(&self, EngineSnapshot { core, unavailable_reason }: &EngineSnapshot) {
        let overview = self.committee.overview(core, &self.tracker, None);
        self.metrics.set_overview(&overview);
        set_status(|| overview.status_line(core.facts.journal_fault.is_some()));

        self.pager.offer_survey(NodeSurvey {
            facts: core.facts.clone(),
            downtimes: core.downtimes.clone(),
            overview,
            ends: self.tracker.ends().into_iter().collect(),
            disks: self.tracker.disks(),
            unavailable_reason: unavailable_reason.map(str::to_owned),
            ..NodeSurvey::default()
        });
    }
}
