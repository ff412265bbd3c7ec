//! Logs one line per event while `up` runs: process exits, changes of health, repairs, holds and loss of quorum.
//!
//! Process exits come from the supervisor, and runbook events from the warden's history. All other events are found by
//! comparing successive status views from the warden. Views arrive at most every 100 ms, so a shorter-lived state can
//! be missed; `zeta-bft history` lists every repair. The warden logs pages itself.

use super::pid1::{SupervisorEvent, UnitName, UnitSupervisor};
use std::collections::BTreeMap;
use tokio::sync::broadcast::error::RecvError;
use zeta_bft_core::protocol::evidence::{LastExit, UnitState};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::JitteredBackoff;
use zeta_bft_net::grpc::inspector::connect_inspect_service;
use zeta_bft_net::v1::{HistoryRequest, QuorumRequest, QuorumView, SubjectView};
use zeta_bft_status::health::Health;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord};
use zeta_bft_status::runbooks::{self, progress};
use zeta_bft_status::wording;

/// The tracing target of the event lines.
pub const LOG_TARGET: &str = module_path!();

/// Logs events until the future is dropped.
pub(super) async fn log_events(supervisor: &UnitSupervisor, paths: &Paths) -> ! {
    tokio::select! {
        never = log_process_events(supervisor) => never,
        never = log_view_changes(paths) => never,
    }
}

/// Logs each exit and automatic restart of a unit's process, until the supervisor begins to stop.
async fn log_process_events(supervisor: &UnitSupervisor) -> ! {
    let (_, mut changes) = supervisor.watch();
    let mut pids = BTreeMap::new();
    loop {
        match changes.recv().await {
            Ok(SupervisorEvent::Unit(unit, state)) => {
                let previous_pid = pids.insert(unit.clone(), state.main_pid).flatten();
                if let Some(line) = process_event_line(&unit, previous_pid, &state) {
                    tracing::info!("{line}");
                }
            }
            Err(RecvError::Lagged(_)) => {}
            Ok(SupervisorEvent::Stopping) | Err(RecvError::Closed) => std::future::pending::<!>().await,
        }
    }
}

/// The log line for a unit whose process has exited or was restarted automatically. `None` for any other change.
fn process_event_line(unit: &UnitName, previous_pid: Option<u32>, state: &UnitState) -> Option<String> {
    match (previous_pid, state.main_pid, state.last_exit) {
        (Some(pid), None, LastExit::Signal(signal)) => Some(format!("{unit}: pid {pid} was killed by signal {signal}")),
        (Some(pid), None, LastExit::Code(code)) => Some(format!("{unit}: pid {pid} exited with status {code}")),
        (None, Some(pid), _) if state.restarts > 0 => Some(format!("{unit}: restarted automatically as pid {pid}")),
        _ => None,
    }
}

/// Follows the warden's status views and logs what changes between them. Reconnects whenever the stream ends.
async fn log_view_changes(paths: &Paths) -> ! {
    let mut tracker = EventTracker::starting_at(clock::unix_ms());
    let mut backoff = JitteredBackoff::new();
    loop {
        // Retry silently while the warden is starting or restarting, because `log_process_events` already logs the
        // warden's exits.
        if let Some(mut views) = subscribe_to_views(paths).await {
            while let Ok(Some(view)) = views.message().await {
                backoff.reset();
                let NodeOverview { view, results, .. } = NodeOverview::decode(view);
                if results.newest_runbook_receipt > tracker.last_runbook_seq {
                    tracker.queue_runbook_lines(paths, results.newest_runbook_receipt).await;
                }
                if view.subjects.iter().any(|subject| subject.held_by.is_some()) {
                    let all = zeta_bft_published::runbooks::read(paths).into_iter().flat_map(|status| status.runbooks);
                    tracker.subjects_with_runbooks = all.map(|status| status.runbook.subject.to_string()).collect();
                }
                tracker.take_change_lines(&view).iter().for_each(|line| tracing::info!("{line}"));
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn subscribe_to_views(paths: &Paths) -> Option<tonic::Streaming<QuorumView>> {
    let mut warden = connect_inspect_service(&paths.inspect_socket()).await?;
    let views = warden.watch(NodeOverview::grpc_request(QuorumRequest::default())).await.ok()?;
    Some(views.into_inner())
}

/// A part of the node's status whose changes `up` logs.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StatusTopic {
    Quorum,
    Health(String),
    Repair(String),
    Pause(String),
    /// A hold on the named subject, or on all subjects if `None`.
    Hold(Option<String>),
    Quarantine(String),
}

/// The states that have already been logged, so that each change is logged once.
#[derive(Debug, Default)]
struct EventTracker {
    /// Repairs before this time belong to a previous run of `up`.
    run_started_ms: u64,
    /// The journal sequence number up to which runbook events have already been logged.
    last_runbook_seq: u64,
    /// The subjects that have a runbook.
    subjects_with_runbooks: Vec<String>,
    had_quorum: bool,
    /// The last reported state of each topic that is not in its normal state.
    states: BTreeMap<StatusTopic, String>,
    /// The lines that are still to be logged.
    pending_lines: Vec<String>,
}

impl EventTracker {
    fn starting_at(since_ms: u64) -> Self {
        Self { run_started_ms: since_ms, ..Self::default() }
    }

    /// Compares `view` with the states already logged. Returns a line for each change, after any lines already queued.
    fn take_change_lines(&mut self, view: &QuorumView) -> Vec<String> {
        let live = view.vendors_live;
        let needed = view.threshold;
        if live >= needed {
            self.had_quorum = true;
            self.return_to_normal(&StatusTopic::Quorum, format!("quorum restored: {live} vendors can vote"));
        } else if self.had_quorum {
            self.enter_state(
                StatusTopic::Quorum,
                "",
                format!("quorum lost: {live} of {needed} required vendors can vote; nothing is repaired"),
            );
        }

        for persona in &view.personas {
            let name = &persona.persona;
            let topic = StatusTopic::Quarantine(persona.persona.clone());
            if persona.quarantined {
                self.enter_state(
                    topic,
                    "",
                    format!("{name}: quarantined; it cannot vote until `zeta-bft readmit {name}`"),
                );
            } else {
                self.return_to_normal(&topic, format!("{name}: readmitted"));
            }
        }

        self.update_hold(view, None);
        for subject in &view.subjects {
            self.update_hold(view, Some(&subject.name));
            self.update_repair(subject);
            self.update_health(subject);
            self.update_pause(view, subject);
        }
        std::mem::take(&mut self.pending_lines)
    }

    /// Fetches the warden's history and queues a log line for each new runbook event. `newest_seq` is the journal
    /// position of the latest such event. `None` if the query fails; it is retried when the next view arrives.
    async fn queue_runbook_lines(&mut self, paths: &Paths, newest_seq: u64) -> Option<()> {
        let mut warden = connect_inspect_service(&paths.inspect_socket()).await?;
        let mut entries = warden.history(HistoryRequest::default()).await.ok()?.into_inner();
        while let Some(entry) = entries.message().await.ok()? {
            if entry.seq > self.last_runbook_seq
                && let Some(record) = RunbookRecord::from_history_entry(&entry)
                && record.receipt.wall_ms >= self.run_started_ms
                && record.event != RunbookEventKind::Checkpoint
            {
                self.pending_lines.push(record.line());
                self.pending_lines.extend(record.detail_lines().iter().map(|detail| format!("  {detail}")));
                self.last_runbook_seq = entry.seq;
            }
        }
        self.last_runbook_seq = self.last_runbook_seq.max(newest_seq);
        Some(())
    }

    /// Queues a line if a hold on `subject` has begun, changed or ended. `None` stands for the hold on all subjects.
    fn update_hold(&mut self, view: &QuorumView, subject: Option<&str>) {
        let name = subject.unwrap_or("all subjects");
        let topic = StatusTopic::Hold(subject.map(str::to_owned));
        match view.holds.iter().find(|hold| hold.subject.as_deref() == subject) {
            Some(hold) => {
                let until = hold.until.as_deref().unwrap_or("released");
                let line = format!(
                    "{name}: held by {} until {until}: {}",
                    zeta_bft_status::wording::holder_name(hold),
                    hold.reason
                );
                // The line is logged whenever the state changes, so leave the hold's end time out of the state.
                // The end time comes from the wall clock, and its jitter would log the same hold again.
                self.enter_state(topic, &format!("{} {}", hold.until.is_some(), hold.reason), line);
            }
            None => self.return_to_normal(&topic, format!("{name}: hold ended")),
        }
    }

    /// Queues a line for the subject's last repair, if it is new and was made in this run. Skips runbook steps.
    fn update_repair(&mut self, subject: &SubjectView) {
        let Some(last) = subject.last_action.as_ref().filter(|last| !runbooks::is_runbook_step(last.rung)) else {
            return;
        };
        let at = last.at.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
        if at.is_some_and(|at| at >= self.run_started_ms) {
            let name = &subject.name;
            let outcome = wording::outcome_text(&last.outcome);
            let line = format!("{name}: repair: {}, {outcome} (episode {})", last.action, last.episode);
            self.enter_state(StatusTopic::Repair(name.clone()), &last.certificate, line);
        }
    }

    /// Queues a line if the subject's health has changed.
    fn update_health(&mut self, subject: &SubjectView) {
        let name = &subject.name;
        let assessment = subject.assessment();
        let topic = StatusTopic::Health(name.clone());
        match assessment.health {
            // Health is briefly unknown after every start, so do not report it.
            Health::Unknown => {}
            Health::Ok => self.return_to_normal(&topic, format!("{name}: healthy again")),
            health => self.enter_state(topic, health.as_str(), wording::health_headline(subject, assessment)),
        }
    }

    /// Queues a line if the subject has run out of repairs, or if its repairs have resumed.
    fn update_pause(&mut self, view: &QuorumView, subject: &SubjectView) {
        let name = &subject.name;
        let topic = StatusTopic::Pause(subject.name.clone());
        let observing = false;
        match (&subject.held_by, wording::repair_text(subject, view.threshold as usize, observing, None)) {
            (Some(cause @ Known(HeldBy::Ladder)), _) if self.subjects_with_runbooks.contains(name) => {
                let line = format!("{name}: no repair step is left, but a runbook may follow. See `zeta-bft runbooks`");
                self.enter_state(topic, cause, line);
            }
            (Some(cause), Some(text)) if subject.is_out_of_repairs() => {
                self.enter_state(topic, cause, format!("{name}: {text}"))
            }
            // A runbook is at work, so forget the pause without saying that repairs have resumed.
            (None, _) if progress::is_runbook_under_way(subject) => drop(self.states.remove(&topic)),
            (None, _) => self.return_to_normal(&topic, format!("{name}: repairs resumed")),
            _ => {}
        }
    }

    /// Records that `topic` is in `state`. Queues `line` unless it already was.
    fn enter_state(&mut self, topic: StatusTopic, state: &str, line: String) {
        if self.states.insert(topic, state.to_owned()).as_deref() != Some(state) {
            self.pending_lines.push(line);
        }
    }

    /// Marks `topic` as back to normal. Queues `line` unless the topic was already normal.
    fn return_to_normal(&mut self, topic: &StatusTopic, line: String) {
        if self.states.remove(topic).is_some() {
            self.pending_lines.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::v1::ActionView;

    #[test]
    fn a_quorum_is_reported_lost_only_after_it_has_formed_and_only_once() {
        let mut reported = EventTracker::starting_at(0);
        let mut live =
            |vendors_live| reported.take_change_lines(&QuorumView { vendors_live, threshold: 2, ..Default::default() });
        assert!(live(0).is_empty() && live(3).is_empty());
        assert_eq!(live(1), ["quorum lost: 1 of 2 required vendors can vote; nothing is repaired"]);
        assert!(live(0).is_empty());
        assert_eq!(live(2), ["quorum restored: 2 vendors can vote"]);
    }

    #[test]
    fn a_repair_is_reported_once_and_repairs_of_earlier_runs_are_ignored() {
        let mut reported = EventTracker::starting_at(5_000);
        let mut repaired = |at: &str| {
            let action = "restart".into();
            let outcome = "ok".into();
            let episode = "1.2".into();
            let last = ActionView { action, outcome, episode, at: at.into(), certificate: at.into(), rung: 0 };
            let lior = SubjectView { name: "lior".into(), last_action: Some(last), ..Default::default() };
            reported.take_change_lines(&QuorumView { subjects: vec![lior], ..Default::default() })
        };
        assert!(repaired("1970-01-01T00:00:04Z").is_empty());
        assert_eq!(repaired("1970-01-01T00:00:06Z"), ["lior: repair: restart, ran (episode 1.2)"]);
        assert!(repaired("1970-01-01T00:00:06Z").is_empty());
    }
}
