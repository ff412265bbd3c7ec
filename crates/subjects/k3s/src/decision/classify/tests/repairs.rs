//! Tests the faults whose repair depends on the clock, the keys or k3s's exit status. The lines are recorded from k3s 1.34.3.

use super::super::*;
use super::bench::*;
use super::logs::logged;
use zeta_bft_core::protocol::evidence::LastExit;

const KEY: &str = "/var/lib/rancher/k3s/agent/serving-kubelet.key";
const BAD_KEY: &str = r#"time="2027-01-02T19:04:46Z" level=info msg="Waiting to retrieve agent configuration; server is not ready: /var/lib/rancher/k3s/agent/serving-kubelet.crt: failed to create certificate request /var/lib/rancher/k3s/agent/serving-kubelet.crt: error loading key from /var/lib/rancher/k3s/agent/serving-kubelet.key: <nil>""#;
const SHUTDOWN: &str =
    r#"time="2027-01-02T18:38:19Z" level=error msg="Shutdown request received: containerd exited: signal: killed""#;

#[test]
fn an_unsynchronised_clock_blocks_the_restart_of_a_hang_only_before_the_certificates_start() {
    for (certificates_start, rule, act) in [
        (Some(UNIX), "api-silent", RuleAction::Restart),
        (Some(UNIX + 1), "clock-unsynchronised", RuleAction::None),
        (None, "clock-unsynchronised", RuleAction::None),
    ] {
        let finding = found(&Sample { clock_synchronised: Some(false), certificates_start, ..silent() });
        assert_eq!((&*finding.row, finding.act), (rule, act), "{certificates_start:?}");
    }
}

#[test]
fn a_planned_restart_needs_a_synchronised_clock() {
    for (is_synchronised, act) in [(true, RuleAction::PlannedRestart), (false, RuleAction::None)] {
        let mut sample = Sample { clock_synchronised: Some(is_synchronised), certificates_start: Some(0), ..well() };
        sample.certificates[0].not_after = UNIX + DAY;

        assert_eq!(found(&sample).act, act);
    }
}

#[test]
fn a_key_that_does_not_load_is_named_and_is_moved_aside_only_if_it_is_empty() {
    let damaged = logged(&Sample { kubelet: Probe::Refused, ..well() }, 1, &[BAD_KEY.to_owned()], 5);
    let empty = Sample { empty_files: vec![KEY.into()], ..damaged.clone() };

    for word in [UnitWord::Activating, UnitWord::Active] {
        let finding = Driver::new(judge()).samples(4, &damaged, &unit(word));
        assert!(finding.row == "key-unreadable" && finding.page && finding.is_vetoed, "{finding}");
        assert!(zeta_bft_untrusted::safe_line(&finding.detail).contains(KEY), "{finding}");

        assert_eq!(Driver::new(judge()).samples(4, &empty, &unit(word)).act, RuleAction::MoveAside);
    }
}

#[test]
fn an_exit_with_zero_quotes_the_shutdown_request_whether_or_not_it_is_repaired() {
    let state = UnitState { activity: Activity::Inactive, last_exit: LastExit::Code(0), ..unit(UnitWord::Active) };
    let sample = Sample { age: None, fatal: words(1, SHUTDOWN), ..silent() };

    for (exit_zero, act) in [(ExitZero::Operator, RuleAction::None), (ExitZero::Fault, RuleAction::Restart)] {
        let unit = ObservedUnit { state: &state, since: at(0), exit_zero };
        let finding = judge().classify(sample.at, &sample, unit, &SampleHistory::default());

        assert_eq!(finding.act, act);
        assert!(finding.detail.contains("Shutdown request received: containerd exited"), "{finding}");
    }
}
