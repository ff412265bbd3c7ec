//! Builds the record of outages from the core's facts. It has no clock, I/O or timer.
//!
//! * An outage is recorded once the subject is `Down`, or causes a page while it is not shown to work. The core
//!   provides its start time.
//! * The outage ends when the subject first works, is held or is stopped. A job works only after a good run. A failure
//!   before the core has confirmed the recovery continues the outage, and so does one that outlasts a warden restart.
//! * Time in which the warden did not run or could not see is neither up nor down.

use super::retention;
use crate::metrics::OutageCounts;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, RunResult, UnitNote};
use zeta_bft_core::protocol::meaning::VerdictMeaning;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, SubjectHealth, WardenFacts};
use zeta_bft_core::wire::v1::Finding;
use zeta_bft_published::outages::{
    OutageEnd, OutageEndReason, OutageRecord, RENEWAL_MS, RecordedCause, RecordedOutage, RecordedRepair, RepairResult,
    SubjectHistory, UptimeState,
};

/// The engine reports its facts every few seconds. A longer gap means that the warden was suspended, or that the clock
/// was set.
const MAX_REPORT_GAP_MS: u64 = 15_000;
/// How long the agents may take to report on a new run of a unit that a timer or a socket starts.
const NEW_RUN_LAG_MS: u64 = 15_000;
/// How often an unchanged record is stored. A power cut loses the time since then.
const SAVE_WHEN_QUIET_MS: u64 = 3_600_000;
const SAVE_WHEN_DOWN_MS: u64 = 5 * 60_000;

/// Where the record must be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteDestination {
    Publish,
    PublishAndStore,
}

/// Keeps each subject's history of uptime, outages and repairs up to date, and decides when it must be written.
pub(crate) struct OutageRecorder {
    record: OutageRecord,
    notes: BTreeMap<String, SubjectRuntimeState>,
    has_changed: bool,
    published_ms: u64,
    stored_ms: u64,
}

/// What only the running warden needs to know about a subject.
#[derive(Default)]
struct SubjectRuntimeState {
    /// The earliest start of a new outage. The core may date one earlier: from before a hold, or from a time when it
    /// could not see the subject.
    earliest_start_ms: u64,
    has_new_page: bool,
    /// The episode of the subject's last repair, if that was a ladder step that ran.
    last_step_episode: Option<String>,
    /// Whether the result of the subject's last repair is in the metrics. The warden may judge it more than once.
    is_result_counted: bool,
    /// The repair results that have not been added to the metrics yet.
    counts: OutageCounts,
    /// The subject's recorded downtime when the metrics were last updated.
    counted_down_ms: u64,
}

impl SubjectRuntimeState {
    /// Sets the result of the subject's last repair, and returns whether that changed it. Only the first known result
    /// is counted for the metrics.
    fn set_repair_result(&mut self, repair: &mut RecordedRepair, result: RepairResult) -> bool {
        if result != RepairResult::Unknown && !self.is_result_counted {
            self.is_result_counted = true;
            self.counts.count_result(result);
        }

        let has_changed = repair.result != result;
        repair.result = result;
        has_changed
    }
}

/// When the kernel started, in Unix milliseconds. The arguments are the wall clock and the uptime at the same moment.
pub(super) fn boot_time_ms(unix_ms: u64, since_boot: Timestamp) -> u64 {
    unix_ms.saturating_sub(since_boot.saturating_since(Timestamp::ZERO).as_millis() as u64)
}

impl OutageRecorder {
    /// Continues the record of an earlier warden.
    pub(super) fn resume(record: OutageRecord) -> Self {
        let mut recorder = Self { record, notes: BTreeMap::new(), has_changed: true, published_ms: 0, stored_ms: 0 };
        recorder.mark_all_unseen();
        // Discard the earlier warden's downtime, because the metrics start at 0.
        recorder.take_counts(|_, _| {});
        recorder
    }

    pub(super) const fn record(&self) -> &OutageRecord {
        &self.record
    }

    /// Ends every subject's present state at the time when it was last seen.
    pub(super) fn mark_all_unseen(&mut self) {
        for subject in self.record.subjects.values_mut().filter(|subject| subject.state != UptimeState::Unseen) {
            enter_state(subject, UptimeState::Unseen, self.record.alive_ms);
        }
        self.has_changed = true;
    }

    /// Updates every subject's history from the core's facts. Ends the outages of subjects that are no longer
    /// configured.
    pub(crate) fn observe(&mut self, now_ms: u64, facts: &WardenFacts) {
        let has_time_jumped = now_ms < self.record.alive_ms || now_ms - self.record.alive_ms > MAX_REPORT_GAP_MS;
        if has_time_jumped {
            self.mark_all_unseen();
            self.correct_boot_time(boot_time_ms(now_ms, facts.at));
        }

        for (name, subject) in self.record.subjects.iter_mut().filter(|(_, subject)| subject.is_in_outage) {
            if facts.subject(name).is_none() {
                end_outage(subject, OutageEnd { at_ms: self.record.alive_ms, by: OutageEndReason::Removal });
                subject.is_in_outage = false;
            }
        }
        self.record.alive_ms = now_ms;

        for facts in &facts.subjects {
            let subject = self.record.subjects.entry(facts.name.to_string()).or_default();
            let notes = self.notes.entry(facts.name.to_string()).or_default();
            let summary =
                |subject: &SubjectHistory| (subject.state, subject.is_in_outage, subject.outages.last().cloned());

            let before = summary(subject);
            update_history(subject, notes, facts, now_ms);
            self.has_changed |= summary(subject) != before;
        }
    }

    /// Corrects the recorded time of this boot if it is far off. A node without a hardware clock learns the time only
    /// after the warden has started.
    fn correct_boot_time(&mut self, booted_ms: u64) {
        let is_wrong =
            self.record.present_boot().is_some_and(|boot| boot.at_ms.abs_diff(booted_ms) > MAX_REPORT_GAP_MS);
        if is_wrong && let Some(boot) = self.record.boots.last_mut() {
            boot.at_ms = booted_ms;
        }
    }

    /// Notes that one page covers all of the subject's outages from `since_ms` on.
    pub(super) fn mark_page_shared(&mut self, subject_name: &str, since_ms: u64) {
        let Some(subject) = self.record.subjects.get_mut(subject_name) else { return };
        let covered = subject.outages.iter_mut().filter(|outage| outage.end.is_none_or(|end| end.at_ms > since_ms));

        // The page belongs to the first of these outages, and the later ones share it.
        for outage in covered.skip(1) {
            self.has_changed |= !outage.shares_page;
            outage.shares_page = true;
        }
    }

    /// Passes on each subject's downtime and judged repairs since the last call.
    pub(super) fn take_counts(&mut self, mut on_counts: impl FnMut(&str, OutageCounts)) {
        for (name, subject) in &self.record.subjects {
            let present_ms = subject.present_span(self.record.alive_ms).map_or(0, |span| span.down_ms);
            let total_ms = subject.outages.iter().map(|outage| outage.down_ms).fold(present_ms, u64::saturating_add);

            // The total falls when an old outage is forgotten.
            let notes = self.notes.entry(name.clone()).or_default();
            let down_ms = total_ms.saturating_sub(notes.counted_down_ms);
            notes.counted_down_ms = total_ms;
            on_counts(name, OutageCounts { down_ms, ..std::mem::take(&mut notes.counts) });
        }
    }

    /// Notes a page about the subject's health. It takes effect with the next facts.
    pub(crate) fn add_page(&mut self, subject_name: &str) {
        self.notes.entry(subject_name.to_owned()).or_default().has_new_page = true;
    }

    /// Adds a repair that has ended, unless it was aborted or abandoned. If it follows another step of the same
    /// episode, that step did not help. `episode` is `None` for a runbook.
    pub(crate) fn add_repair(
        &mut self,
        now_ms: u64,
        subject_name: &str,
        action: &str,
        outcome: ActionOutcome,
        episode: Option<&str>,
    ) {
        let result = match outcome {
            ActionOutcome::Ok | ActionOutcome::Inferred | ActionOutcome::Unconfirmed => RepairResult::Unknown,
            ActionOutcome::Failed => RepairResult::Failed,
            ActionOutcome::WouldAct => RepairResult::NotRun,
            ActionOutcome::Aborted | ActionOutcome::Abandoned => return,
        };
        let subject = self.record.subjects.entry(subject_name.to_owned()).or_default();
        let notes = self.notes.entry(subject_name.to_owned()).or_default();

        let is_next_step = episode.is_some() && notes.last_step_episode.as_deref() == episode;
        if is_next_step && let Some(last) = subject.repairs.last_mut() {
            notes.set_repair_result(last, RepairResult::DidNotHelp);
        }
        notes.is_result_counted = false;
        notes.last_step_episode = if result == RepairResult::Unknown { episode.map(str::to_owned) } else { None };

        // A command may return after the subject works again, and still belongs to its outage.
        let mut at_ms = now_ms;
        if subject.is_in_outage
            && let Some(outage) = subject.outages.last_mut()
        {
            outage.repair_count = outage.repair_count.saturating_add(1);
            at_ms = outage.end.map_or(now_ms, |end| end.at_ms);
        }
        subject.repairs.push(RecordedRepair { at_ms, action: action.to_owned(), result });
        self.has_changed = true;
    }

    /// Records whether each subject's last step helped. `finding` gives the warden's judgement of an episode, which
    /// `zeta-bft history` also shows.
    pub(super) fn judge_steps(&mut self, finding: impl Fn(&str) -> Option<Finding>) {
        for (name, subject) in &mut self.record.subjects {
            let Some(notes) = self.notes.get_mut(name) else { continue };
            let Some(episode) = notes.last_step_episode.as_deref() else { continue };
            let Some(last) = subject.repairs.last_mut() else { continue };

            let result = match finding(episode) {
                Some(Finding::Helped) => RepairResult::Helped,
                Some(Finding::DidNotHelp) => RepairResult::DidNotHelp,
                Some(Finding::Pending | Finding::Unspecified) | None => RepairResult::Unknown,
            };
            self.has_changed |= notes.set_repair_result(last, result);
        }
    }

    /// Sets the result of the last run of the runbook that `action` names, unless it has one.
    pub(super) fn judge_runbook(&mut self, subject_name: &str, action: &str, result: RepairResult) {
        let Some(subject) = self.record.subjects.get_mut(subject_name) else { return };
        let last = subject.repairs.iter_mut().rfind(|repair| repair.action == action);
        if let Some(last) = last
            && last.result == RepairResult::Unknown
        {
            last.result = result;
            self.notes.entry(subject_name.to_owned()).or_default().counts.count_result(result);
            self.has_changed = true;
        }
    }

    /// Returns the write that is due, if any, and counts it as done. A record that is to be stored is first trimmed to
    /// its size limit.
    pub(super) fn take_due_write(&mut self) -> Option<WriteDestination> {
        let now_ms = self.record.alive_ms;
        let is_down = self.record.subjects.values().any(|subject| subject.state == UptimeState::Down);
        let interval_ms = if is_down { SAVE_WHEN_DOWN_MS } else { SAVE_WHEN_QUIET_MS };

        let write = if std::mem::take(&mut self.has_changed) || now_ms.abs_diff(self.stored_ms) >= interval_ms {
            retention::trim_record(&mut self.record);
            self.stored_ms = now_ms;
            WriteDestination::PublishAndStore
        } else if now_ms.abs_diff(self.published_ms) >= RENEWAL_MS {
            WriteDestination::Publish
        } else {
            return None;
        };
        self.published_ms = now_ms;
        Some(write)
    }
}

/// Brings one subject's history up to `now_ms`: derives its uptime state from the core's facts, and then opens,
/// continues or ends its outage.
fn update_history(subject: &mut SubjectHistory, notes: &mut SubjectRuntimeState, facts: &SubjectFacts, now_ms: u64) {
    let has_paged = std::mem::take(&mut notes.has_new_page);
    let is_failing =
        (facts.health == SubjectHealth::Down || (has_paged && !facts.health.is_up())) && facts.outage.is_some();
    let open_outage = subject.outages.last().filter(|outage| outage.end.is_none());
    let since_ms = facts.outage.map_or(now_ms, |outage| outage.since_ms);
    let may_be_new_run = facts.runs.is_triggered()
        && subject.state == UptimeState::Up
        && now_ms.saturating_sub(since_ms) < NEW_RUN_LAG_MS;

    // A job counts as working while it runs again, and once systemd has forgotten its failure.
    let is_failed_job = open_outage.is_some() && facts.runs.awaits_good_run();

    let state = match facts.health {
        SubjectHealth::Works | SubjectHealth::Recovering if !is_failed_job => UptimeState::Up,
        // A new process ends a crash or a hang. Only a good tick ends any other fault of a persona.
        SubjectHealth::Runs if open_outage.is_none_or(is_crash_or_hang) => UptimeState::Up,
        SubjectHealth::Stopped { .. } => UptimeState::Off,
        // While repairs are held, a subject that does not work counts as off and not as down.
        _ if facts.is_held => UptimeState::Off,
        SubjectHealth::Unseen => UptimeState::Unseen,
        SubjectHealth::Unproven if !is_failing && may_be_new_run => UptimeState::Up,
        SubjectHealth::Unproven if !is_failing && open_outage.is_none() => UptimeState::Unproven,
        SubjectHealth::Works
        | SubjectHealth::Recovering
        | SubjectHealth::Runs
        | SubjectHealth::Unproven
        | SubjectHealth::Down => UptimeState::Down,
    };

    // If the time up to now is settled, no outage may be backdated into it.
    let is_settled = match subject.state {
        UptimeState::Off | UptimeState::Unseen => true,
        UptimeState::Down | UptimeState::Unproven => state == UptimeState::Up,
        // The core's outage goes on through a short good spell, which stays uptime.
        UptimeState::Up => state != UptimeState::Up && since_ms < notes.earliest_start_ms,
    };
    if is_settled {
        notes.earliest_start_ms = now_ms;
    }
    if state != subject.state {
        enter_state(subject, state, now_ms);
    }

    if is_failing || state == UptimeState::Down {
        continue_outage(subject, since_ms.max(notes.earliest_start_ms).min(now_ms));
    }
    if subject.is_in_outage
        && let Some(outage) = subject.outages.last_mut()
    {
        outage.paged |= has_paged;
        if outage.cause.is_none() {
            outage.cause = outage_cause(facts);
        }
    }

    let end_reason = if state == UptimeState::Up {
        OutageEndReason::Recovery
    } else if facts.is_held {
        OutageEndReason::Hold
    } else if matches!(facts.health, SubjectHealth::Stopped { .. }) {
        OutageEndReason::Stop
    } else {
        return;
    };
    end_outage(subject, OutageEnd { at_ms: now_ms, by: end_reason });
    // Until the core has confirmed the recovery, a new failure continues this outage.
    subject.is_in_outage &= matches!(facts.health, SubjectHealth::Runs | SubjectHealth::Recovering) && !facts.is_held;
}

fn is_crash_or_hang(outage: &RecordedOutage) -> bool {
    let class = outage.cause.as_ref().and_then(|cause| FaultClass::from_word(&cause.class));
    matches!(class, Some(FaultClass::Crash | FaultClass::Hang))
}

/// Closes the subject's present span of time, and starts a new one in `state`.
fn enter_state(subject: &mut SubjectHistory, state: UptimeState, now_ms: u64) {
    if let Some(span) = subject.present_span(now_ms) {
        subject.spans.push(span);
        if let Some(outage) = subject.outages.last_mut() {
            outage.down_ms = outage.down_ms.saturating_add(span.down_ms);
        }
    }
    subject.state = state;
    subject.since_ms = now_ms;
}

/// Opens an outage or keeps the last one open, and counts the time from `start_ms` on as part of it.
fn continue_outage(subject: &mut SubjectHistory, start_ms: u64) {
    if !subject.is_in_outage {
        subject.is_in_outage = true;
        subject.outages.push(RecordedOutage { start_ms, ..RecordedOutage::default() });
    }
    if let Some(outage) = subject.outages.last_mut() {
        outage.end = None;
        outage.start_ms = outage.start_ms.min(start_ms);
    }

    // Take back the uptime since `start_ms`. Ticks, or k3s's checks, begin to fail while the subject still counts as
    // up.
    subject.since_ms = subject.since_ms.min(start_ms);
    if let Some(last) = subject.spans.last_mut()
        && (last.start_ms..last.end_ms).contains(&start_ms)
    {
        last.up_ms = last.up_ms.saturating_sub(last.end_ms - start_ms);
        last.end_ms = start_ms;
    }
}

fn end_outage(subject: &mut SubjectHistory, end: OutageEnd) {
    if let Some(outage) = subject.outages.last_mut() {
        outage.end.get_or_insert(end);
    }
}

/// The fault class and reason to record for the subject's outage. `None` if neither a fault nor a restart is known.
fn outage_cause(facts: &SubjectFacts) -> Option<RecordedCause> {
    if let Some(fault) = facts.fault
        && let Some(class) = fault.class
    {
        let has_hit_start_limit = facts.runs.note() == Some(&UnitNote::Failed(RunResult::StartLimitHit));
        let reported_reason = if has_hit_start_limit { Reason::StartLimit } else { fault.reason };
        let reason = match fault.meaning(&facts.kind) {
            // In these cases the agents sign a reason that also has other meanings, so it would mislead here.
            VerdictMeaning::AnswersWithError | VerdictMeaning::DeadOrBusy | VerdictMeaning::Unexplained => {
                Reason::ProbeFailed
            }
            _ => reported_reason,
        };
        return Some(RecordedCause { class: class.to_string(), reason: reason.to_string() });
    }

    // systemd may restart a crashed unit before a quorum has reported it.
    if facts.restarts.is_some() {
        return Some(RecordedCause { class: FaultClass::Crash.to_string(), reason: Reason::Exited.to_string() });
    }
    None
}

#[cfg(test)]
mod tests;
