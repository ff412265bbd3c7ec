//! Appends records and receipts to the journal, and refills budgets.

use super::{Answer, ReplyTo, State, Subject, VOTABLE, Warden, WardenEffect};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{FaultClass, UnitState};
use crate::protocol::ladder::Ledger;
use crate::protocol::policy::SubjectKind;
use crate::protocol::record::{Record, chain_hash};
use crate::protocol::signing::Domain;
use crate::protocol::statement::{Codec, Envelope, JournalHead, Receipt};
use crate::protocol::types::{Rung, SubjectName};
use std::time::Duration;

/// How often the uptime, summed over all boots, is saved to the journal while any repair counts against the daily
/// limit. That limit's day is measured in this uptime, so a restart lengthens the day by at most this much.
const CLOCK_SAVE_INTERVAL: Duration = Duration::from_secs(3600);

/// An effect that waits until a record is on disk.
#[derive(Clone, Debug)]
pub(super) enum Deferred {
    PublishReceipt(Envelope),
    Reply { to: ReplyTo, answer: Answer },
}

impl From<Deferred> for WardenEffect {
    fn from(deferred: Deferred) -> Self {
        match deferred {
            Deferred::PublishReceipt(envelope) => Self::PublishReceipt(envelope),
            Deferred::Reply { to, answer } => Self::Reply { to, answer },
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Appends a record and returns its position. The record is on disk only after [`WardenInput::Synced`].
    pub(super) fn append(&mut self, record: Record) -> u64 {
        let previous = self.head.hash;
        let seq = self.head.seq + 1;
        let encoded = Codec::<Record>::encode(&self.codec, &record);
        self.head = JournalHead { seq, hash: chain_hash(&previous, seq, &encoded) };
        self.out.push(WardenEffect::Append { seq, previous, record });
        self.unsynced.get_or_insert(self.now);
        seq
    }

    /// Chains a receipt to the last journal record, then signs and appends it. Returns its sequence number.
    pub(super) fn append_receipt(&mut self, receipt: Receipt) -> u64 {
        self.append_extended_receipt(Vec::new(), receipt)
    }

    /// Like [`Self::append_receipt`], but also signs `payload`: extra encoded fields, such as a runbook entry, that go
    /// before the receipt's own.
    pub(super) fn append_extended_receipt(&mut self, mut payload: Vec<u8>, receipt: Receipt) -> u64 {
        let receipt = Receipt { seq: self.head.seq + 1, previous: self.head.hash, ..receipt };
        payload.extend(self.codec.encode(&receipt));
        let signature = self.codec.sign(&self.key, Domain::Receipt, &payload);
        let envelope = Envelope { domain: Domain::Receipt, payload: payload.into(), signature, key: self.key.public() };
        self.runbooks.receipts_since += 1;
        self.remember_receipt(&envelope);
        let seq = self.append(Record::Receipt(envelope.clone()));
        self.after_sync.push_back((seq, Deferred::PublishReceipt(envelope)));
        seq
    }

    pub(super) fn journal_ledger(&mut self, name: &SubjectName) {
        self.append_ledger(Some(name.clone()), |warden| &warden.subjects[name].ledger);
    }

    pub(super) fn journal_node(&mut self) {
        self.append_ledger(None, |warden| &warden.node);
    }

    fn append_ledger(&mut self, of: Option<SubjectName>, ledger: impl FnOnce(&Self) -> &Ledger) {
        let accumulated = self.accumulated();
        let entry = ledger(self).entry(of, accumulated);
        self.accumulated_saved = accumulated;
        self.append(Record::Ledger(entry));
    }

    /// When to write the accumulated uptime to the journal next. `None` unless a repair counts against today's budget.
    ///
    /// The daily repair limit resets after a day of this uptime. Without these writes, it would never reset on a node
    /// that restarts more often than daily.
    pub(super) fn clock_due(&self) -> Option<Duration> {
        let mut ledgers = self.subjects.values().map(|subject| &subject.ledger).chain([&self.node]);
        let counted = ledgers.any(|ledger| ledger.spent_today(self.accumulated_saved) > 0);
        (counted || self.runbooks.has_preventive_runs()).then(|| self.accumulated_saved + CLOCK_SAVE_INTERVAL)
    }

    pub(super) fn save_clock(&mut self) {
        let due = self.clock_due().is_some_and(|due| due <= self.accumulated());
        if due && self.booted && self.damage.is_none() {
            self.journal_node();
        }
    }

    /// Whether the subject is healthy enough to refill its budget: it runs, no repair is in progress, and no quorum
    /// reports it down. A single DOWN verdict does not matter.
    fn is_healthy(&self, subject: &Subject) -> bool {
        matches!(subject.state, State::Healthy | State::Suspect | State::Held(_))
            && !self.is_retrying(&subject.name)
            && subject.unit.as_ref().is_some_and(UnitState::is_running)
            && !VOTABLE.iter().any(|class| self.quorum_reports_down(subject, *class))
    }

    /// Records in `broken` whether a wrapper's latest confirmed fault was BROKEN, which means that its ticks fail.
    pub(super) fn note_fault(&mut self, name: &SubjectName, class: FaultClass) {
        let has_ticks = self.policy.subject(name).is_some_and(|policy| matches!(policy.kind, SubjectKind::Wrapper(_)));
        if has_ticks && class == FaultClass::Broken {
            self.broken.insert(name.clone());
        } else {
            self.broken.remove(name);
        }
    }

    /// Resets a persona's ladder to its first step, if its last fault was BROKEN and a quorum now sees a successful
    /// tick.
    ///
    /// Otherwise a vendor error that was misclassified as BROKEN could use up the steps, and leave none for a later
    /// crash. The budget is not refunded (rule S6).
    pub(super) fn reset_ladders_after_good_ticks(&mut self) {
        if self.damage.is_some() || !self.booted {
            return;
        }
        let recovered = |subject: &&Subject| self.quorum_reports_working(subject) && self.is_healthy(subject);
        let subjects = self.broken.iter().filter_map(|name| self.subjects.get(name)).filter(recovered);
        for name in subjects.map(|subject| subject.name.clone()).collect::<Vec<_>>() {
            self.broken.remove(&name);
            let subject = &self.subjects[&name];
            if subject.ledger.rung != Rung(0) || subject.has_rolled_back() {
                self.restart_ladder(&name);
                self.new_round(&name);
            }
        }
    }

    pub(super) fn credit_active_time(&mut self) {
        let accumulated = self.accumulated();
        let observed = |subject: &Subject| {
            let judged = subject.unjudged.is_some() && self.quorum_reports_up(subject, FaultClass::Broken);
            (self.is_healthy(subject), judged, judged && self.quorum_reports_working(subject))
        };
        let observed: Vec<_> = self.subjects.values().map(observed).collect();

        let mut earned = Vec::new();
        for ((name, subject), (healthy, judged, works)) in self.subjects.iter_mut().zip(observed) {
            if judged {
                subject.unjudged = None;
            }
            if works && !subject.state.is_committed() {
                // A successful tick has now shown that the earlier repair helped. Reset the ladder, as `recover` does,
                // so that the next fault starts at the first step.
                subject.ledger.renew_steps();
                subject.episode.rung = subject.ledger.rung;
                earned.push(name.clone());
            }

            if subject.unit.is_none() {
                // The unit's state is briefly unknown. Keep the healthy time counted so far; the next state will show
                // whether the unit kept running.
                continue;
            }
            if !healthy {
                subject.ledger.inactive();
                if !subject.ledger.is_hard_cap() && subject.ledger.refill(&subject.policy.budget, accumulated) {
                    earned.push(name.clone());
                }
            } else if subject.ledger.active(&subject.policy.budget, &self.policy.timing, accumulated) {
                subject.episode.rung = subject.ledger.rung;
                earned.push(name.clone());
            }
        }

        if self.damage.is_none() && self.booted {
            for name in earned {
                self.journal_ledger(&name);
            }
        }
    }
}
