//! Tests that the restart of a running k3s, and no other repair, waits for the fleet's permission (a slot).

use super::bench::*;
use super::k3s::{k3s_policy, ladder};
use super::*;
use crate::protocol::types::EpisodeId;
use crate::protocol::warden::gate::{
    FleetAlert, FleetGateStatus, FleetHold, FleetReport, GRANT_LIFE, SlotGrant, last_restart_seq,
};

fn stale() -> FleetReport {
    let alert = FleetAlert { cause: FleetCause::Stale, text: "b is silent".into(), since_ms: None, absences: vec![] };
    FleetReport { alerts: vec![alert], ..FleetReport::default() }
}

fn in_fleet() -> Bench {
    let mut bench = Bench::recovered(k3s_policy(Mode::Act, ladder()), RecoveredJournal::default());
    bench.warden.join_fleet(0);
    bench.pages.clear();
    bench
}

fn waiting() -> Bench {
    let mut bench = in_fleet();
    bench.accuse_k3s(FaultClass::Broken, Reason::ProbeFailed);
    assert!(bench.gate().wants_slot && bench.acts.is_empty());
    bench
}

impl Bench {
    fn report(&mut self, report: FleetReport) -> FleetGateStatus {
        self.step(WardenInput::FleetReported { report, reply: ReplyTo(0) });
        let Some(WardenAnswer::Gate(Some(status))) = self.answers.pop() else { panic!("the journal is unusable") };
        status
    }

    fn override_slot(&mut self, reason: &str) -> Option<u64> {
        self.step(WardenInput::SlotOverridden { uid: 0, reason: reason.into(), reply: ReplyTo(0) });
        if let WardenAnswer::Accepted { seq } = self.answers.pop().unwrap() { Some(seq) } else { None }
    }

    fn hold_fleet(&mut self, until: Option<u64>) {
        let hold = Some(FleetHold { reason: "upgrade".into(), until });
        self.step(WardenInput::FleetHoldSet { hold, reply: ReplyTo(0) });
    }

    fn gate(&mut self) -> FleetGateStatus {
        self.report(FleetReport::default())
    }

    fn grant_for(&mut self, episode: EpisodeId, until: Timestamp) {
        self.report(FleetReport { grant: Some(SlotGrant { episode, until }), ..FleetReport::default() });
    }

    fn grant(&mut self) {
        let episode = self.gate().episode;
        self.grant_for(episode, self.now + GRANT_LIFE);
    }

    /// Advances time while k3s stays broken for `reason` and the fleet process keeps reporting.
    fn stay_broken(&mut self, seconds: u32, reason: Reason) {
        for _ in 0..seconds {
            self.tick(S);
            for (voter, _) in PERSONAS {
                self.send_verdicts(voter, &[("k3s", Verdict::Down, Some(FaultClass::Broken), reason)]);
            }
            self.accuse_k3s(FaultClass::Broken, reason);
            self.gate();
        }
    }

    fn journaled_restart(&self) -> u64 {
        let receipts = self.records.iter().filter_map(|(_, record)| match record {
            Record::Receipt(envelope) => Some(envelope.clone()),
            _ => None,
        });
        last_restart_seq(
            &RecoveredJournal { receipts: receipts.collect(), ..RecoveredJournal::default() },
            &subject("k3s"),
            &Proto,
        )
    }
}

#[test]
fn restarting_a_running_k3s_needs_the_fleets_permission_and_is_journaled() {
    let mut bench = waiting();
    assert!(bench.receipts(ReceiptKind::Intent).is_empty());
    bench.grant();
    assert_eq!(bench.acts.len(), 1);
    let status = bench.gate();
    let intent = bench.receipts(ReceiptKind::Intent)[0].seq;
    assert_eq!(
        (status.wants_slot, status.is_repairing, status.is_healthy, status.last_restart),
        (false, false, false, intent)
    );
    assert_eq!(bench.journaled_restart(), intent);
    bench.heartbeat("otto", &[]);
    assert!(!bench.gate().is_healthy, "one vendor is no quorum");
    bench.heartbeat("lior", &[]);
    assert!(bench.gate().is_healthy);
}

#[test]
fn a_grant_without_a_waiting_repair_is_discarded() {
    let mut bench = in_fleet();
    bench.grant();
    assert!(bench.acts.is_empty());
    bench.accuse_k3s(FaultClass::Broken, Reason::ProbeFailed);
    assert!(bench.acts.is_empty() && bench.gate().wants_slot);
}

#[test]
fn a_fleet_permission_is_ignored_if_expired_too_long_lived_or_for_another_episode() {
    let mut bench = waiting();
    let episode = bench.gate().episode;
    let now = bench.now;
    bench.grant_for(episode, now);
    bench.grant_for(episode, now + GRANT_LIFE + MS);
    bench.grant_for(EpisodeId(episode.0 + 1), now + S);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_fleet_permission_starts_no_repair_if_the_votes_have_expired_or_been_withdrawn() {
    let mut expired = waiting();
    let episode = expired.gate().episode;
    expired.now = expired.now + expired.policy.timing.broken_k3s.vote_ttl + MS;
    expired.grant_for(episode, expired.now + S);
    let mut withdrawn = waiting();
    withdrawn.heartbeat("otto", &[]);
    withdrawn.grant();
    assert!(expired.acts.is_empty() && withdrawn.acts.is_empty());
}

#[test]
fn an_aborted_repair_uses_up_the_fleet_permission_and_is_not_counted_as_a_restart() {
    let mut bench = waiting();
    bench.stalled = true;
    bench.grant();
    assert!(bench.gate().is_repairing);
    bench.order_later(OperatorOrder::Hold { subject: None, until: None });
    bench.unstall();
    assert_eq!(bench.receipts(ReceiptKind::Abort).len(), 1);
    let status = bench.gate();
    assert_eq!((status.is_repairing, status.last_restart, bench.journaled_restart()), (false, 0, 0));
    bench.order(OperatorOrder::Release { subject: None });
    bench.stay_broken(4, Reason::ProbeFailed);
    assert!(bench.acts.is_empty() && bench.gate().wants_slot);
}

#[test]
fn a_crashed_k3s_is_restarted_without_the_fleets_permission() {
    let mut bench = in_fleet();
    bench.kill("k3s");
    bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    assert_eq!(bench.acts.len(), 1);
    assert_eq!((bench.gate().last_restart, bench.journaled_restart()), (0, 0));
}

#[test]
fn a_persona_is_repaired_while_k3s_waits_for_the_fleets_permission() {
    let mut bench = waiting();
    bench.crash_and_certify("vera");
    assert_eq!(bench.acts.iter().map(|(name, ..)| name.as_str()).collect::<Vec<_>>(), ["vera"]);
}

#[test]
fn a_long_wait_for_the_fleets_permission_keeps_the_votes_and_pages_once() {
    for (reason, cause) in [(Reason::ProbeFailed, "fleet_wait"), (Reason::CertificateEnds, "fleet_certificate")] {
        let mut bench = waiting();
        let round = bench.episodes[&subject("k3s")].round;
        bench.stay_broken(89, reason);
        assert_eq!(bench.pages, [""; 0]);
        bench.stay_broken(3, reason);
        assert_eq!((&bench.pages[..], bench.acts.len()), (&[cause][..], 0));
        assert_eq!(bench.episodes[&subject("k3s")].round, round);
    }
}

#[test]
fn the_fleet_processs_last_report_is_a_fact() {
    let mut bench = in_fleet();
    bench.pass(61 * S);
    bench.report(stale());

    let fleet = bench.warden.facts().fleet.unwrap();
    assert_eq!((fleet.reported_at, fleet.alerts, fleet.cleared), (bench.now, stale().alerts, Some(Vec::new())));
}

#[test]
fn a_fleet_override_is_recorded_before_the_repair_and_allows_one_restart() {
    assert!(in_fleet().override_slot("too early").is_none());
    let mut bench = waiting();
    let seq = bench.override_slot("etcd is down").unwrap();
    bench.step(WardenInput::Timer);
    assert!(bench.acts.len() == 1 && seq < bench.receipts(ReceiptKind::Intent)[0].seq);
    let record = bench.records.iter().find(|(at, _)| *at == seq).map(|(_, record)| record);
    assert!(matches!(record, Some(Record::Operator { reason, .. }) if reason == "fleet override: etcd is down"));
    assert!(bench.override_slot("again").is_none());
}

#[test]
fn a_fleet_hold_stops_every_repair_and_a_local_release_does_not_end_it() {
    let mut bench = in_fleet();
    bench.hold_fleet(None);
    let answer = bench.order(OperatorOrder::Release { subject: None });
    assert!(matches!(answer, WardenAnswer::Done(text) if text.contains("zeta-bft fleet release")));
    bench.crash_and_certify("vera");
    assert_eq!((bench.acts.len(), bench.state("vera")), (0, StateName::Held));
    assert_eq!(bench.warden.view(bench.now).holds[0].reason, "upgrade");

    bench.hold_fleet(Some(bench.wall_ms / 1000 + 1));
    bench.tick(2 * S);
    bench.accuse("vera", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1, "a timed hold ends without the fleet process");
}
