//! Builds the record of outages from the core's facts.
//!
//! * An outage is recorded once a [bad spell](crate::spells) counts as one, and starts with that spell.
//! * The outage ends when the subject first works, or is held, paused or stopped. A job works only after a good run.
//! * A failure continues the last outage if the core has not confirmed the recovery, if the subject has not worked since
//!   it was held, paused, briefly stopped or stopped by a repair, or if the outage has outlasted a restart of the warden.
//! * Time in which the warden did not run or could not see is neither up nor down. Nor is paused time.

mod repairs;

use super::downtime::{Downtime, Downtimes, MAX_GAP};
use super::record::{
    OutageEnd, OutageEndReason, OutageRecord, RENEWAL_MS, RecordedCause, RecordedOutage, SubjectHistory, UptimeState,
};
use super::spells::{MIN_SPELL, Spell, SpellContext, SpellWatch};
use super::{ClockReading, retention};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, RunResult, UnitNote};
use zeta_bft_core::protocol::meaning::VerdictMeaning;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::RECOVERY_PERIOD;
use zeta_bft_core::protocol::warden::facts::{NextAction, SubjectFacts, SubjectHealth, WardenFacts};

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
pub enum WriteDestination {
    Publish,
    PublishAndStore,
}

/// One subject's downtime and judged repairs since the metrics were last updated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutageCounts {
    pub down_ms: u64,
    pub helped: u64,
    pub did_not_help: u64,
}

/// Keeps each subject's history of uptime, outages and repairs up to date, and decides when it must be written.
#[derive(Clone, Debug)]
pub struct OutageLog {
    record: OutageRecord,
    watches: BTreeMap<String, SubjectWatch>,
    timing: Timing,
    started: Timestamp,
    has_changed: bool,
    published_ms: u64,
    stored_ms: u64,
}

/// What only the running warden needs to know about a subject.
#[derive(Clone, Debug, Default)]
struct SubjectWatch {
    spell: SpellWatch,
    stored_spell: Option<Spell>,
    /// The time before this is accounted for, and cannot become downtime.
    settled_ms: u64,
    /// Whether this warden has seen the subject down. Only then does its core wait for a recovery.
    has_seen_outage: bool,
    /// Since when the subject's last step has waited for its probe to pass.
    awaits_probe_since: Option<Timestamp>,
    /// The repair results that have not been added to the metrics yet.
    counts: OutageCounts,
    /// The subject's recorded downtime when the metrics were last updated.
    counted_down_ms: u64,
}

impl OutageLog {
    /// Continues the record of an earlier warden. After a reboot, call [`OutageRecord::restart_waits`] first.
    pub fn resume(mut record: OutageRecord, timing: Timing, now: Timestamp) -> Self {
        let repairs = record.subjects.values_mut().flat_map(|subject| &mut subject.repairs);
        repairs.for_each(|repair| repair.is_pending = false);

        let watches = BTreeMap::new();
        let mut log = Self { record, watches, timing, started: now, has_changed: true, published_ms: 0, stored_ms: 0 };
        log.mark_all_unseen();
        // Discard the earlier warden's downtime, because the metrics start at 0.
        log.take_counts(|_, _| {});
        log
    }

    pub const fn record(&self) -> &OutageRecord {
        &self.record
    }

    /// What the alerter and the problem list read, as of the last facts.
    pub fn downtimes(&self) -> Downtimes {
        let downtime = |(name, history): (&String, &SubjectHistory)| {
            let is_overdue = self.watches.get(name).is_some_and(|watch| watch.spell.is_overdue);
            Some((name.clone(), Downtime::from_history(history, is_overdue, self.record.alive_ms)?))
        };
        self.record.subjects.iter().filter_map(downtime).collect()
    }

    fn change_subject(&mut self, name: &str) -> (&mut SubjectHistory, &mut SubjectWatch) {
        self.has_changed = true;
        (self.record.subjects.entry(name.to_owned()).or_default(), self.watches.entry(name.to_owned()).or_default())
    }

    /// Ends every subject's present state at the time when it was last seen.
    pub fn mark_all_unseen(&mut self) {
        for subject in self.record.subjects.values_mut().filter(|subject| subject.state != UptimeState::Unseen) {
            enter_state(subject, UptimeState::Unseen, self.record.alive_ms);
        }
        self.has_changed = true;
    }

    /// Updates every subject's history from the core's facts. Ends the outages of subjects that are no longer
    /// configured.
    pub fn observe(&mut self, now: ClockReading, facts: &WardenFacts) {
        let now_ms = now.unix_ms;
        let has_time_jumped = now_ms < self.record.alive_ms || now_ms - self.record.alive_ms > MAX_REPORT_GAP_MS;
        if has_time_jumped {
            self.mark_all_unseen();
            self.correct_boot_time(now.booted_ms());
        }

        let is_unsettled = |subject: &SubjectHistory| subject.is_in_outage || !subject.spells.is_empty();
        for (name, subject) in self.record.subjects.iter_mut().filter(|(_, subject)| is_unsettled(subject)) {
            if facts.subject(name).is_none() {
                end_outage(subject, OutageEnd { at_ms: self.record.alive_ms, by: OutageEndReason::Removal });
                subject.is_in_outage = false;
                subject.spells = Default::default();
            }
        }
        self.record.alive_ms = now_ms;

        let is_blind = facts.blindness.is_some();
        let context = SpellContext { now: now.boot, warden_started: self.started, timing: &self.timing, is_blind };
        for facts in &facts.subjects {
            let subject = self.record.subjects.entry(facts.name.to_string()).or_default();
            let watch = self.watches.entry(facts.name.to_string()).or_default();
            let summary = |subject: &SubjectHistory| {
                let result = subject.repairs.last().map(|repair| repair.result);
                (subject.state, subject.is_in_outage, subject.outages.last().cloned(), result)
            };

            let before = summary(subject);
            subject.spells.update(context, facts, &mut watch.spell);
            update_history(subject, watch, facts, now_ms);
            repairs::judge_by_probe(subject, watch, facts);
            self.has_changed |= summary(subject) != before;

            // Each run of a job begins with a short spell, which is not worth a write.
            let spell = subject.spells.present.filter(|spell| now.boot.saturating_since(spell.began) >= MIN_SPELL);
            self.has_changed |= std::mem::replace(&mut watch.stored_spell, spell) != spell;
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
    pub fn mark_page_shared(&mut self, subject_name: &str, since_ms: u64) {
        let Some(subject) = self.record.subjects.get_mut(subject_name) else { return };
        let covered = subject.outages.iter_mut().filter(|outage| outage.end.is_none_or(|end| end.at_ms > since_ms));

        // The page belongs to the first of these outages, and the later ones share it.
        for outage in covered.skip(1) {
            self.has_changed |= !outage.shares_page;
            outage.shares_page = true;
        }
    }

    /// Passes on each subject's downtime and judged repairs since the last call.
    pub fn take_counts(&mut self, mut on_counts: impl FnMut(&str, OutageCounts)) {
        for (name, subject) in &self.record.subjects {
            let present_ms = subject.present_span(self.record.alive_ms).map_or(0, |span| span.down_ms);
            let total_ms = subject.outages.iter().map(|outage| outage.down_ms).fold(present_ms, u64::saturating_add);

            // The total falls when an old outage is forgotten.
            let watch = self.watches.entry(name.clone()).or_default();
            let down_ms = total_ms.saturating_sub(watch.counted_down_ms);
            watch.counted_down_ms = total_ms;
            on_counts(name, OutageCounts { down_ms, ..std::mem::take(&mut watch.counts) });
        }
    }

    /// Notes that a page was sent about the subject's present outage.
    pub fn add_page(&mut self, subject_name: &str) {
        let Some(subject) = self.record.subjects.get_mut(subject_name) else { return };
        if let Some(outage) = subject.outages.last_mut().filter(|_| subject.is_in_outage) {
            self.has_changed |= !std::mem::replace(&mut outage.paged, true);
        }
    }

    /// Returns the write that is due, if any, and counts it as done. A record that is to be stored is first trimmed to
    /// its size limit.
    pub fn take_due_write(&mut self) -> Option<WriteDestination> {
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
fn update_history(subject: &mut SubjectHistory, watch: &mut SubjectWatch, facts: &SubjectFacts, now_ms: u64) {
    let is_failing = watch.spell.is_outage;
    let spell = subject.spells.present.unwrap_or(Spell { start_ms: now_ms, ..Spell::default() });
    let open_outage = subject.outages.last().filter(|outage| outage.end.is_none());
    let is_interrupted = |outage: &&RecordedOutage| {
        subject.is_in_outage && outage.end.is_some_and(|end| end.by != OutageEndReason::Recovery)
    };
    let interrupted_outage = subject.outages.last().filter(is_interrupted);
    let since_ms = spell.start_ms;
    let may_be_new_run = facts.runs.is_triggered()
        && subject.state == UptimeState::Up
        && now_ms.saturating_sub(since_ms) < NEW_RUN_LAG_MS;

    // A job counts as working while it runs again, and once systemd has forgotten its failure. A job that has not run
    // yet also awaits a good run, but a moment without its timer is no failure.
    let is_failed_job =
        facts.runs.awaits_good_run() && open_outage.is_some_and(|outage| outage.paged || is_crash_or_hang(outage));

    // The wrapper of a paused persona can recover from a crash or a hang, but no tick shows that another fault is gone.
    let unrecovered_outage = subject.outages.last().filter(|_| subject.is_in_outage);
    let has_recovered_in_pause = facts.is_paused
        && facts.health.is_up()
        && (facts.health != SubjectHealth::Runs || unrecovered_outage.is_none_or(is_crash_or_hang));

    let state = match facts.health {
        _ if facts.is_paused => UptimeState::Off,
        SubjectHealth::Works | SubjectHealth::Recovering if !is_failed_job => UptimeState::Up,
        // A new process ends a crash or a hang. Only a good tick ends any other fault of a persona.
        SubjectHealth::Runs if open_outage.or(interrupted_outage).is_none_or(is_crash_or_hang) => UptimeState::Up,
        SubjectHealth::Stopped { .. } => UptimeState::Off,
        // While repairs are held, a subject that does not work counts as off and not as down.
        _ if facts.is_held => UptimeState::Off,
        SubjectHealth::Unseen => UptimeState::Unseen,
        SubjectHealth::Unproven if !is_failing && may_be_new_run => UptimeState::Up,
        SubjectHealth::Unproven | SubjectHealth::Runs if !is_failing && open_outage.is_none() => UptimeState::Unproven,
        SubjectHealth::Works
        | SubjectHealth::Recovering
        | SubjectHealth::Runs
        | SubjectHealth::Unproven
        | SubjectHealth::Down => UptimeState::Down,
    };

    // If the time up to now is settled, it cannot become downtime.
    let is_settled = match subject.state {
        UptimeState::Off | UptimeState::Unseen => true,
        UptimeState::Down | UptimeState::Unproven => state == UptimeState::Up,
        // The core's outage goes on through a short good spell, which stays uptime.
        UptimeState::Up => state != UptimeState::Up && since_ms < watch.settled_ms,
    };
    if is_settled {
        watch.settled_ms = now_ms;
    }
    if state != subject.state {
        enter_state(subject, state, now_ms);
    }

    if is_failing || state == UptimeState::Down {
        watch.has_seen_outage = true;
        continue_outage(subject, spell, now_ms);
        take_back_uptime(subject, since_ms.max(watch.settled_ms).min(now_ms));
    }
    if subject.is_in_outage
        && let Some(outage) = subject.outages.last_mut()
    {
        // A clock that is set back to before the start takes the start along.
        outage.start_ms = outage.start_ms.min(now_ms);
        update_cause(outage, facts, now_ms);
    }

    let end_reason = if state == UptimeState::Up || has_recovered_in_pause {
        OutageEndReason::Recovery
    } else if facts.is_paused {
        OutageEndReason::Pause
    } else if facts.is_held {
        OutageEndReason::Hold
    } else if matches!(facts.health, SubjectHealth::Stopped { .. }) {
        OutageEndReason::Stop
    } else {
        return;
    };
    end_outage(subject, OutageEnd { at_ms: now_ms, by: end_reason });
    let time_in_state = Duration::from_millis(now_ms.saturating_sub(subject.since_ms));
    subject.is_in_outage &= match end_reason {
        // After a restart or a reboot, a broken unit may run for a moment.
        OutageEndReason::Recovery => {
            facts.outage.is_some() || (!watch.has_seen_outage && time_in_state < RECOVERY_PERIOD)
        }
        _ if matches!(facts.health, SubjectHealth::Stopped { .. }) => {
            // A shutdown stops every subject, and a person may stop one to try a fix.
            facts.next_action != NextAction::Nothing || time_in_state < MAX_GAP
        }
        _ => true,
    };
}

/// Gives the outage its cause once one is known, and notes if the subject has passed into another state since its start.
fn update_cause(outage: &mut RecordedOutage, facts: &SubjectFacts, now_ms: u64) {
    if outage.cause.is_none() {
        outage.cause = outage_cause(facts);
        // Other faults are confirmed some time after they have begun, but a crash is seen at once.
        let has_lasted = Duration::from_millis(now_ms.saturating_sub(outage.start_ms)) >= MIN_SPELL;
        let is_crash = outage.cause.as_ref().is_some_and(|cause| cause.class == FaultClass::Crash.as_str());
        outage.has_changed_state = is_crash && has_lasted && facts.outage.is_some_and(|seen| !seen.is_inherited);
    }

    let Some(fault) = facts.fault else { return };
    let first = outage.fault.get_or_insert(fault);
    if first.differs_from(fault) {
        outage.has_changed_state |= first.class != fault.class;
    } else {
        *first = first.updated_with(fault);
    }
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

/// Opens an outage for `spell`, or keeps the last one open. An outage never starts before the previous one has ended.
fn continue_outage(subject: &mut SubjectHistory, spell: Spell, now_ms: u64) {
    if !std::mem::replace(&mut subject.is_in_outage, true) {
        subject.outages.push(RecordedOutage { start_ms: now_ms, is_only_noticed: true, ..RecordedOutage::default() });
    }
    let Some((outage, earlier)) = subject.outages.split_last_mut() else { return };
    outage.end = None;

    let previous_end_ms = earlier.last().and_then(|previous| previous.end).map_or(0, |end| end.at_ms);
    let start_ms = spell.start_ms.max(previous_end_ms).min(now_ms);
    if start_ms <= outage.start_ms {
        outage.start_ms = start_ms;
        outage.is_only_noticed = spell.is_only_noticed;
    }
}

/// Counts the time from `start_ms` on as downtime. Ticks, or k3s's checks, begin to fail while the subject still counts
/// as up.
fn take_back_uptime(subject: &mut SubjectHistory, start_ms: u64) {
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
