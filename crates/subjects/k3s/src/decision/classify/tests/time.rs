//! Tests the grace period, consecutive samples, repeated exits, maintenance windows and operator rules.

use super::super::*;
use super::bench::*;
use crate::collector::certificates::Certificate;
use crate::decision::verdict::reading_to_sign;
use crate::settings::NodeRole;
use crate::settings::schedule::{MaintenanceWindow, RestartTurn};
use zeta_bft_core::protocol::types::Incarnation;

#[test]
fn a_vote_needs_enough_consecutive_failed_samples() {
    let mut driver = Driver::new(judge());
    let active = unit(UnitWord::Active);
    for seen in 1..=2 {
        let finding = driver.sample(&silent(), &active);
        assert_eq!(finding.withheld, Some(Withheld::FewLooks { seen, wanted: 3 }));
        assert_eq!((finding.verdict, finding.reason, finding.page), (Verdict::Unknown, Reason::ProbeFailed, false));
    }
    assert!(driver.sample(&silent(), &active).is_votable());
    driver.sample(&well(), &active);
    assert!(!driver.sample(&silent(), &active).is_votable(), "a healthy sample resets the count");
    let unseen = Sample { livez: Probe::Unable("no CA file".into()), ..silent() };
    driver.samples(2, &silent(), &active);
    driver.sample(&unseen, &active);
    assert!(!driver.sample(&silent(), &active).is_votable(), "so does an incomplete sample");
}

#[test]
fn a_probe_that_could_not_run_makes_the_verdict_unknown_and_is_named_as_the_reason() {
    // If a probe could not run, no restart may follow, even with an operator rule that restarts on any failure.
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { any = \"fails\" }\nclass = \"BROKEN\"\nact = \"restart\"\nsays = \"Ours.\"";
    for port in EndpointWord::ALL {
        let mut sample = silent();
        let probe = match port {
            EndpointWord::Ping => &mut sample.ping,
            EndpointWord::Livez => &mut sample.livez,
            EndpointWord::Readyz => &mut sample.readyz,
            EndpointWord::Kubelet => &mut sample.kubelet,
            EndpointWord::KubeProxy => &mut sample.kube_proxy,
        };
        *probe = Probe::Unable("no CA file".into());
        let finding = Driver::new(judge_with(rules)).samples(5, &sample, &unit(UnitWord::Active));
        assert_eq!(finding.withheld, Some(Withheld::Doubt(format!("{port} cannot be probed: no CA file"))));
        assert_eq!(
            (finding.verdict, finding.class, finding.page),
            (Verdict::Unknown, Some(FaultClass::Unknown), false)
        );
    }
}

#[test]
fn failed_probes_are_ignored_during_the_start_up_grace_period() {
    let mut driver = Driver::new(judge());
    let young = |seconds| Sample { age: Some(Duration::from_secs(seconds)), ..silent() };
    for seconds in [0, 60, 119] {
        let finding = driver.sample(&young(seconds), &unit(UnitWord::Active));
        assert!(matches!(finding.withheld, Some(Withheld::Grace { .. })), "{finding}");
        assert_eq!((finding.reason, finding.page), (Reason::Grace, false));
    }
    assert!(!driver.sample(&young(120), &unit(UnitWord::Active)).is_votable());
    assert!(driver.samples(2, &young(125), &unit(UnitWord::Active)).is_votable());
    // A datastore check that fails while k3s is still starting is not a fault.
    let said = "[-]etcd failed: reason withheld\nreadyz check failed";
    let datastore = Sample { readyz: Probe::Status { code: 500, said: said.into() }, ..young(10) };
    let finding =
        Driver::new(judge()).samples(4, &Sample { livez: ok(), ping: ok(), ..datastore }, &unit(UnitWord::Active));
    assert_eq!((finding.verdict, finding.page), (Verdict::Unknown, false), "{finding}");
}

#[test]
fn a_k3s_restart_resets_the_count_of_failed_samples() {
    let mut driver = Driver::new(judge());
    driver.samples(3, &silent(), &unit(UnitWord::Active));
    let next = Sample { run: Some(run(2)), ..silent() };
    let state = UnitState { incarnation: run(2), ..unit(UnitWord::Active) };
    assert!(!driver.samples(2, &next, &state).is_votable());
    assert!(driver.sample(&next, &state).is_votable());
}

#[test]
fn a_sample_from_another_invocation_of_k3s_gives_an_unknown_verdict() {
    for run in [None, Some(Incarnation::default())] {
        let finding = Driver::new(judge()).samples(4, &Sample { run, ..silent() }, &unit(UnitWord::Active));
        assert_eq!((finding.row.as_str(), finding.verdict), (NO_RULE, Verdict::Unknown));
        let stopped = Driver::new(judge()).sample(&Sample { run, ..silent() }, &unit(UnitWord::Stopped));
        assert_eq!(stopped.class, Some(FaultClass::Operator), "a stop needs no sample");
    }
}

#[test]
fn a_crash_is_reported_only_from_a_sample_taken_after_the_exit() {
    let state = unit(UnitWord::Failed);
    let sample = well();
    let judged = |since| {
        let unit = ObservedUnit { state: &state, since, exit_zero: ExitZero::Operator };
        judge().classify(sample.at + Duration::from_secs(9), &sample, unit, &SampleHistory::default())
    };
    let too_old = judged(sample.at + Duration::from_millis(1));
    assert_eq!((too_old.withheld, too_old.reason), (Some(Withheld::TooOld), Reason::CannotSee));
    let finding = judged(sample.at);
    assert_eq!((finding.class, finding.reason), (Some(FaultClass::Crash), Reason::Killed), "{finding}");
    assert_eq!(finding.evidence, EvidenceStrength::Hard);
}

#[test]
fn a_fatal_looking_line_sampled_while_k3s_still_ran_is_ignored() {
    // Ignore a fatal-looking line while k3s is still running, because the line may just be quoting a pod's response.
    let sample = Sample { fatal: words(1, MALFORMED), ..silent() };
    assert_eq!(found(&sample).row, "api-silent", "a hung k3s is still repaired");
    let state = unit(UnitWord::Failed);
    let judged = |since| {
        let unit = ObservedUnit { state: &state, since, exit_zero: ExitZero::Operator };
        judge().classify(sample.at + Duration::from_secs(9), &sample, unit, &SampleHistory::default())
    };
    let too_old = judged(sample.at + Duration::from_millis(1));
    assert_eq!((too_old.withheld, too_old.act), (Some(Withheld::TooOld), RuleAction::None));
    assert_eq!(judged(sample.at).act, RuleAction::CopyAside, "a sample after the exit has the cause");
}

#[test]
fn no_fault_is_reported_while_systemd_has_a_job_queued_for_k3s() {
    let state = UnitState { job_pending: true, ..unit(UnitWord::Active) };
    let finding = Driver::new(judge()).samples(5, &silent(), &state);
    assert_eq!((finding.withheld, finding.reason), (Some(Withheld::JobPending), Reason::JobPending));
}

#[test]
fn the_same_fatal_line_after_a_restart_stops_further_repairs() {
    let mut driver = Driver::new(judge());
    let ended = |number: u8, second: u32| {
        let fatal = format!("time=\"2026-01-01T00:00:{second:02}Z\" level=fatal msg=\"an unknown error\"");
        let sample = Sample { age: None, run: Some(run(number)), fatal: words(number, fatal), ..silent() };
        (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Failed) })
    };
    let (sample, state) = ended(1, 1);
    let first = driver.sample(&sample, &state);
    assert_eq!((first.row.as_str(), first.act), ("ended", RuleAction::Restart), "{first}");
    let (sample, state) = ended(2, 9);
    let second = driver.sample(&sample, &state);
    assert_eq!(
        (second.row.as_str(), second.act, second.page),
        ("same-fatal-again", RuleAction::None, true),
        "{second}"
    );
    // A custom `[[faults]]` rule behaves the same: when k3s exits again with the same fatal line, it pages instead of
    // requesting another restart.
    let mut driver = Driver::new(judge_with(
        "[[faults]]\nname = \"ours\"\nwhen = { unit = \"failed\", fatal = 'unknown error' }\nclass = \"CRASH\"\nact = \"restart\"\nsays = \"Slow disk.\"",
    ));
    let (sample, state) = ended(1, 1);
    assert_eq!(driver.sample(&sample, &state).row, "ours");
    let (sample, state) = ended(2, 9);
    let second = driver.sample(&sample, &state);
    assert!(!second.is_votable() && second.page, "{second}");
}

#[test]
fn a_failed_certificate_renewal_causes_no_second_restart() {
    let mut driver = Driver::new(judge());
    let soon = |number: u8, days: u64| {
        let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + days * DAY }];
        let sample = Sample { certificates, run: Some(run(number)), ..well() };
        (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Active) })
    };
    let (sample, state) = soon(1, 20);
    assert!(driver.samples(3, &sample, &state).is_votable());
    let (sample, state) = soon(2, 20);
    let again = driver.samples(3, &sample, &state);
    assert!(matches!(again.withheld, Some(Withheld::CameBack { .. })), "{again}");
    assert_eq!((again.class, again.act, again.page), (None, RuleAction::None, true));
    assert!(!again.is_votable() && again.noted().asked.is_none(), "{again}");
    let (sample, state) = soon(2, 10);
    assert!(driver.samples(3, &sample, &state).is_votable(), "another certificate is another cause");
}

#[test]
fn an_agent_one_sample_behind_requests_no_second_renewal_restart() {
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + 20 * DAY }];
    let soon = |number| Sample { certificates: certificates.clone(), run: Some(run(number)), ..well() };
    let state = |number| UnitState { incarnation: run(number), ..unit(UnitWord::Active) };
    let mut driver = Driver::new(judge());
    assert!(!driver.samples(2, &soon(1), &state(1)).is_votable());
    let again = driver.samples(3, &soon(2), &state(2));
    assert_eq!((again.class, again.act, again.page), (None, RuleAction::None, true), "{again}");
}

#[test]
fn a_certificate_that_a_restart_did_not_renew_pages_and_leaves_k3s_repairable() {
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + 20 * DAY }];
    let soon = |number, sample: Sample| Sample { certificates: certificates.clone(), run: Some(run(number)), ..sample };
    let state = |number| UnitState { incarnation: run(number), ..unit(UnitWord::Active) };
    let signed = |finding: &Finding, sample: &Sample| {
        let reading = reading_to_sign(finding, sample, &state(2), ExitZero::Operator, sample.at);
        (reading.verdict, reading.class, reading.reason)
    };
    let mut driver = Driver::new(judge());
    assert!(driver.samples(3, &soon(1, well()), &state(1)).is_votable());
    let young = soon(2, Sample { age: Some(Duration::from_secs(5)), ..well() });
    assert_eq!(
        signed(&driver.sample(&young, &state(2)), &young),
        (Verdict::Up, None, Reason::Running),
        "it may be written yet"
    );
    let again = soon(2, well());
    assert_eq!(signed(&driver.samples(9, &again, &state(2)), &again), (Verdict::Up, None, Reason::WantsHuman));
    let fails = soon(2, silent());
    assert!(!driver.samples(2, &fails, &state(2)).is_votable(), "healthy samples do not count as failures");
    assert!(driver.sample(&fails, &state(2)).is_votable(), "it is repaired as ever");
}

#[test]
fn a_restarted_agent_requests_no_second_restart_for_one_certificate() {
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + 20 * DAY }];
    let sample = Sample { certificates, at: at(20 * DAY), ..well() };
    let began = |days: u64| UnitState { began_at: Some(at((20 - days) * DAY)), ..unit(UnitWord::Active) };
    let mut driver = Driver::new(judge());
    // Simulate a reboot: the agent takes its first sample before k3s has started.
    let idle = UnitState::never_started(Incarnation::default());
    driver.sample(&Sample { run: Some(Incarnation::default()), age: None, at: at(20 * DAY - 60), ..silent() }, &idle);
    let found = driver.samples(3, &sample, &began(9));
    assert_eq!((found.class, found.act, found.page), (None, RuleAction::None, true), "29 days before the end: {found}");
    assert!(Driver::new(judge()).samples(3, &sample, &began(11)).is_votable(), "nothing was due when it began");
    let next = Sample { run: Some(run(2)), ..sample };
    let again = driver.samples(3, &next, &UnitState { incarnation: run(2), ..began(0) });
    assert_eq!((again.class, again.act), (None, RuleAction::None), "after a crash it is remembered: {again}");
}

#[test]
fn a_crash_does_not_count_as_the_planned_restart() {
    let mut driver = Driver::new(judge());
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + 20 * DAY }];
    let soon = |number: u8| {
        let sample = Sample { certificates: certificates.clone(), run: Some(run(number)), ..well() };
        (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Active) })
    };
    let (sample, state) = soon(1);
    assert!(driver.samples(3, &sample, &state).is_votable());
    // Simulate a crash of k3s before the planned restart happens.
    driver.sample(&Sample { age: None, ..sample }, &UnitState { incarnation: run(1), ..unit(UnitWord::AutoRestart) });
    let (sample, state) = soon(2);
    assert!(driver.samples(3, &sample, &state).is_votable(), "it was never done");
    // Simulate the planned restart that should renew the expiring certificate: k3s stops and starts again.
    driver.sample(&sample, &UnitState { incarnation: run(2), ..unit(UnitWord::Stopping) });
    let (sample, state) = soon(3);
    let again = driver.samples(3, &sample, &state);
    assert!(matches!(again.withheld, Some(Withheld::CameBack { .. })), "{again}");
}

/// The sample and unit state of a k3s that exited while `file` was empty.
fn empty(number: u8, file: &str) -> (Sample, UnitState) {
    let empty_files = vec![format!("/var/lib/rancher/k3s/agent/{file}").into()];
    let sample = Sample { age: None, empty_files, run: Some(run(number)), ..silent() };
    (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Failed) })
}

#[test]
fn an_empty_key_file_that_reappears_is_not_moved_aside_twice() {
    let mut driver = Driver::new(judge());
    for number in 1..=7 {
        let (sample, state) = empty(number, "client.key");
        let finding = driver.samples(3, &sample, &state);
        assert_eq!(
            (finding.row.as_str(), finding.act),
            ("empty-key-ended", RuleAction::MoveAside),
            "the empty key was never moved aside: {finding}"
        );
    }
    let (sample, state) = empty(7, "client.key");
    driver.sample(&Sample { empty_files: Vec::new(), ..sample }, &state);
    let (sample, state) = empty(8, "client.key");
    let again = driver.sample(&sample, &state);
    assert!(matches!(again.withheld, Some(Withheld::CameBack { .. })) && again.page, "{again}");
    assert_eq!((again.row.as_str(), again.act), ("empty-key-ended", RuleAction::None));
    let (sample, state) = empty(8, "other.key");
    assert_eq!(driver.sample(&sample, &state).act, RuleAction::MoveAside, "another file is another cause");
}

#[test]
fn a_healthy_k3s_is_not_paged_for_files_that_may_have_been_read_before_it_was_ready() {
    let (Sample { empty_files, .. }, _) = empty(1, "client-kubelet.key");
    let old_ca = Certificate { place: "server-ca.crt".into(), is_ca: true, not_after: UNIX + DAY };
    let samples = [
        ("empty-key-unused", Sample { empty_files, ..well() }),
        ("ca-ends-soon", Sample { certificates: vec![old_ca], ..well() }),
    ];

    for (rule, sample) in samples {
        let aged = |seconds| found(&Sample { age: Some(Duration::from_secs(seconds)), ..sample.clone() });
        // Unknown, not healthy, so that a page which is already open does not resolve at each start.
        assert_eq!((aged(1).verdict, aged(1).page), (Verdict::Unknown, false), "{}", aged(1));
        assert_eq!((aged(20).row.as_str(), aged(20).verdict, aged(20).page), (rule, Verdict::Up, true));
    }
    assert_eq!(found(&Sample { age: Some(Duration::from_secs(1)), ..well() }).verdict, Verdict::Up);
}

#[test]
fn only_an_empty_key_of_k3ss_own_needs_no_grace_period() {
    let seconds_until_vote = |file: &str| {
        let mut driver = Driver::new(judge());
        (0..200).step_by(5).find(|second| {
            let sample = Sample { age: Some(Duration::from_secs(*second)), ..empty(1, file).0 };
            driver.sample(&sample, &unit(UnitWord::Activating)).is_votable()
        })
    };

    assert_eq!(seconds_until_vote("client-kubelet.key"), Some(15));
    assert_eq!(seconds_until_vote("client-kubelet.crt"), Some(130));
    assert_eq!(seconds_until_vote("operators-own.key"), Some(130));
}

#[test]
fn a_key_that_has_long_been_empty_gets_its_wait_again_in_a_new_run() {
    let mut driver = Driver::new(judge());
    let unused = Sample { empty_files: empty(1, "client-kubelet.key").0.empty_files, ..well() };
    driver.samples(20, &unused, &unit(UnitWord::Active));
    assert!(!driver.sample(&Sample { kubelet: Probe::TimedOut, ..unused }, &unit(UnitWord::Active)).is_votable());

    let starting = Sample { age: Some(Duration::from_secs(1)), ..empty(2, "client-kubelet.key").0 };
    let state = UnitState { incarnation: run(2), ..unit(UnitWord::Activating) };
    assert!(!driver.samples(3, &starting, &state).is_votable());
    assert!(driver.sample(&starting, &state).is_votable());
}

#[test]
fn an_empty_key_is_moved_despite_a_repeated_fatal_line() {
    let mut driver = Driver::new(judge());
    for number in 1..=6 {
        let (sample, state) = ended_by(number, number.into(), "missing content for serving cert");
        let (Sample { empty_files, .. }, _) = empty(number, "serving-kubelet.key");
        let finding = driver.sample(&Sample { empty_files, ..sample }, &state);
        assert_eq!((finding.row.as_str(), finding.is_votable()), ("empty-key-ended", true), "run {number}: {finding}");
    }
}

#[test]
fn a_kubelet_port_that_has_not_answered_since_k3s_started_causes_no_restart() {
    let mut driver = Driver::new(judge());
    let refuses = |number: u8| {
        let sample = Sample { kubelet: Probe::Refused, run: Some(run(number)), ..well() };
        (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Active) })
    };
    let (sample, state) = refuses(1);
    let never = driver.samples(4, &sample, &state);
    assert_eq!((never.row.as_str(), never.page, never.is_votable()), ("kubelet-refuses", true, false), "{never}");
    driver.sample(&well(), &state);
    let gone = driver.samples(3, &sample, &state);
    assert_eq!((gone.row.as_str(), gone.is_votable()), ("kubelet-gone", true), "{gone}");
    let (sample, state) = refuses(2);
    assert_eq!(
        driver.samples(4, &sample, &state).row,
        "kubelet-refuses",
        "a response in the previous run does not count"
    );
    let ignored = vec!["kubelet-refuses".to_owned()];
    let judge = SampleClassifier::new(&K3sConfig { ignored, ..K3sConfig::new(NodeRole::Server) });
    assert!(!Driver::new(judge).samples(4, &sample, &state).is_votable(), "left out, it is no reason either");
}

/// The sample and unit state of a k3s that exited with the fatal message `what`, logged at `second`.
fn ended_by(number: u8, second: u32, what: &str) -> (Sample, UnitState) {
    let fatal = format!("time=\"2026-01-01T00:00:{second:02}Z\" level=fatal msg=\"{what}\"");
    let sample = Sample { age: None, run: Some(run(number)), fatal: words(number, fatal), ..silent() };
    (sample, UnitState { incarnation: run(number), ..unit(UnitWord::Failed) })
}

/// k3s keeps exiting with the same fatal log line, because systemd restarts it while the agents vote. However often the
/// line repeats, an agent must keep asking for a copy of the damaged datastore until the copy is made.
#[test]
fn a_damaged_datastore_is_copied_despite_a_repeated_fatal_line() {
    let mut driver = Driver::new(judge());
    for number in 1..=6 {
        let (sample, state) = ended_by(number, number.into(), "database disk image is malformed");
        let finding = driver.sample(&sample, &state);
        assert_eq!(
            (finding.row.as_str(), finding.act),
            ("sqlite-damaged", RuleAction::CopyAside),
            "run {number}: {finding}"
        );
    }
}

const MALFORMED: &str = "level=fatal msg=\"starting kubernetes: database disk image is malformed\"";

#[test]
fn a_fatal_line_from_before_the_last_k3s_start_is_not_blamed_for_a_later_exit() {
    let state = UnitState { incarnation: run(2), ..unit(UnitWord::Failed) };
    let killed = Sample { age: None, run: Some(run(2)), fatal: words(1, MALFORMED), ..silent() };
    let finding = Driver::new(judge()).sample(&killed, &state);
    assert_eq!((finding.row.as_str(), finding.act), ("ended", RuleAction::Restart), "{finding}");
    // The earlier invocation's fatal line must also be ignored if systemd reports the exit while the latest sample
    // still shows k3s running.
    let young = Sample { age: Some(Duration::from_secs(5)), ..killed.clone() };
    let finding = Driver::new(judge()).sample(&young, &state);
    assert_eq!(finding.row, "ended", "{finding}");
    let own = Sample { fatal: words(2, MALFORMED), ..killed };
    assert_eq!(Driver::new(judge()).sample(&own, &state).act, RuleAction::CopyAside);
}

#[test]
fn a_fatal_line_from_an_earlier_k3s_invocation_is_shown_during_start_up_but_gets_no_vote() {
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { unit = \"activating\", fatal = 'lost' }\nclass = \"BROKEN\"\nact = \"restart\"\nsays = \"Ours.\"";
    let found = |number: u8, seconds, line| {
        let age = Some(Duration::from_secs(seconds));
        let sample = Sample { run: Some(run(2)), age, fatal: words(number, line), ..silent() };
        let state = UnitState { incarnation: run(2), ..unit(UnitWord::Activating) };
        Driver::new(judge_with(rules)).samples(4, &sample, &state)
    };
    for seconds in [5, 600] {
        let finding = found(1, seconds, MALFORMED);
        let rule = finding.row.as_str();
        let class = finding.class;
        assert_eq!((rule, class, finding.is_votable()), ("sqlite-damaged", Some(FaultClass::Environment), false));
        let ours = found(1, seconds, "panic: lost");
        assert_eq!((ours.row.as_str(), ours.verdict), ("ours", Verdict::Unknown), "{ours}");
    }
    let own = found(2, 600, "panic: lost");
    assert_eq!((own.row.as_str(), own.is_votable()), ("ours", true), "{own}");
}

#[test]
fn an_old_fatal_line_no_longer_blocks_a_restart_once_k3s_has_been_healthy() {
    let mut driver = Driver::new(judge());
    let state = UnitState { incarnation: run(2), ..unit(UnitWord::Active) };
    let of_run = |sample: Sample| Sample {
        run: Some(run(2)),
        age: Some(Duration::from_secs(600)),
        fatal: words(1, MALFORMED),
        ..sample
    };
    assert_eq!(driver.samples(4, &of_run(silent()), &state).row, "sqlite-damaged", "not well yet");
    assert_eq!(driver.sample(&of_run(well()), &state).row, "well");
    let hangs = driver.samples(4, &of_run(silent()), &state);
    assert_eq!((hangs.row.as_str(), hangs.act), ("api-silent", RuleAction::Restart), "{hangs}");
    // A new agent has not seen k3s recover from the earlier fatal line. It must still ignore that line, because k3s has
    // been running for a week.
    let old = Sample { age: Some(Duration::from_secs(7 * DAY)), ..of_run(silent()) };
    assert_eq!(Driver::new(judge()).samples(4, &old, &state).row, "api-silent");
}

#[test]
fn a_stuck_start_after_a_repeated_fatal_line_is_not_restarted() {
    let mut driver = Driver::new(judge());
    let (sample, state) = ended_by(1, 1, "an unknown error");
    driver.sample(&sample, &state);
    let (sample, _) = ended_by(2, 9, "an unknown error");
    let state = UnitState { incarnation: run(2), ..unit(UnitWord::Activating) };
    let young = driver.samples(4, &Sample { age: Some(Duration::from_secs(200)), ..sample.clone() }, &state);
    assert_eq!((young.row.as_str(), young.page, young.withheld), ("starting", false, None), "nothing was to be done");
    let stuck = driver.samples(4, &Sample { age: Some(Duration::from_secs(1000)), others: (2, 0), ..sample }, &state);
    assert_eq!((stuck.row.as_str(), stuck.act, stuck.page), ("starts-for-ever", RuleAction::None, true), "{stuck}");
}

#[test]
fn a_page_needs_enough_consecutive_failed_samples() {
    let said = "[-]etcd failed: reason withheld\nreadyz check failed";
    let datastore = Sample { readyz: Probe::Status { code: 500, said: said.into() }, ..well() };
    let stranger = Sample { livez: Probe::Stranger, ..well() };
    for (sample, class) in [(datastore, FaultClass::Environment), (stranger, FaultClass::Unknown)] {
        let mut driver = Driver::new(judge());
        let active = unit(UnitWord::Active);
        let told: Vec<_> = (0..4).map(|_| driver.sample(&sample, &active)).map(|f| (f.class, f.page)).collect();
        let class = Some(class);
        assert_eq!(told, [(class, false), (class, false), (class, true), (class, true)]);
    }
}

#[test]
fn an_unsynchronised_clock_marks_the_host_as_unreliable_even_during_the_grace_period() {
    let sample = Sample { clock_synchronised: Some(false), age: Some(Duration::from_secs(9)), ..silent() };
    let finding = found(&sample);
    assert!(matches!(finding.withheld, Some(Withheld::Grace { .. })) && finding.frozen, "{finding}");
}

#[test]
fn a_rule_that_marks_the_host_as_unreliable_does_not_hide_a_crash() {
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { clock = \"unsynchronised\" }\nclass = \"UNKNOWN\"\nfrozen = true\nveto = true\nsays = \"Ours.\"";
    let sample = Sample { clock_synchronised: Some(false), ..silent() };
    let judged = |word| Driver::new(judge_with(rules)).samples(4, &sample, &unit(word));
    assert_eq!((judged(UnitWord::Active).row.as_str(), judged(UnitWord::Active).frozen), ("ours", true));
    let ended = judged(UnitWord::Failed);
    assert_eq!((ended.row.as_str(), ended.class, ended.frozen), ("ended", Some(FaultClass::Crash), false), "{ended}");
}

#[test]
fn a_full_disk_overrides_even_a_rule_that_reports_broken_without_a_repair() {
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { livez = \"fails\" }\nclass = \"BROKEN\"\nsays = \"Ours.\"";
    let mut sample = silent();
    sample.mounts[0].free_bytes = 0;
    let finding = Driver::new(judge_with(rules)).samples(4, &sample, &unit(UnitWord::Active));
    assert_eq!((finding.row.as_str(), finding.page), ("disk-full", true), "{finding}");
    let quiet = Driver::new(judge_with(rules)).samples(4, &silent(), &unit(UnitWord::Active));
    assert_eq!((quiet.row.as_str(), quiet.is_votable()), ("ours", false), "it asks for nothing");
}

#[test]
fn planned_restarts_wait_for_the_maintenance_window() {
    let window = |text| Some(MaintenanceWindow::parse(text).unwrap());
    let judge = |text| SampleClassifier::new(&K3sConfig { window: window(text), ..K3sConfig::new(NodeRole::Server) });
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX + 20 * DAY }];
    // The sample is taken at midnight, so it falls inside a 23:00-01:00 window.
    let sample = Sample { certificates, ..well() };
    let inside = Driver::new(judge("23:00-01:00")).samples(4, &sample, &unit(UnitWord::Active));
    assert_eq!(inside.act, RuleAction::PlannedRestart, "{inside}");
    let outside = Driver::new(judge("02:00-05:00")).samples(4, &sample, &unit(UnitWord::Active));
    assert_eq!((outside.row.as_str(), outside.verdict), ("well", Verdict::Up), "{outside}");
}

/// How many seconds before its certificate expires a node's planned restart becomes due.
fn planned(turn: RestartTurn, window: Option<&str>) -> u64 {
    let window = window.map(|text| MaintenanceWindow::parse(text).unwrap());
    let judge = SampleClassifier::new(&K3sConfig { turn, window, ..K3sConfig::new(NodeRole::Server) });
    let ends = UNIX + 60 * DAY;
    let certificates = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: ends }];
    let state = unit(UnitWord::Active);
    let sample = Sample { certificates, ..well() };
    let is_due = |before: &u64| {
        let sample = Sample { unix: ends - before, ..sample.clone() };
        let unit = ObservedUnit { state: &state, since: at(0), exit_zero: ExitZero::Operator };
        judge.classify(sample.at, &sample, unit, &SampleHistory::default()).row == "certificate-renewal"
    };
    (0..=31 * DAY).rev().step_by(1800).find(is_due).expect("before the certificate ends")
}

#[test]
fn servers_whose_certificates_expire_together_are_not_restarted_together() {
    for window in [None, Some("02:00-05:00")] {
        let first = planned(RestartTurn::default(), window);
        assert!((29 * DAY..=30 * DAY).contains(&first), "the first turn is a month before expiry");
        let mut times = ["server-1", "server-2", "server-3"]
            .map(|node| planned(RestartTurn::for_node(node, NodeRole::Server), window));
        times.sort_unstable();
        assert!(times[0] >= 14 * DAY, "there is time left for another try: {times:?}");
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] >= 1800), "{window:?}: {times:?}");
    }
}

#[test]
fn workers_renew_their_certificates_after_the_servers() {
    for node in ["worker-1", "worker-2", "worker-3"] {
        let before = planned(RestartTurn::for_node(node, NodeRole::Agent), None);
        assert!((7 * DAY..=15 * DAY).contains(&before), "{node}: {before}");
    }
}

#[test]
fn an_operators_rule_wins_over_built_in_rules_except_those_that_forbid_repairs() {
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { livez = \"fails\" }\nclass = \"BROKEN\"\nact = \"restart\"\nsays = \"Ours.\"";
    let found = |sample: &Sample| Driver::new(judge_with(rules)).samples(4, sample, &unit(UnitWord::Active));
    let said = "[-]etcd failed: reason withheld\nreadyz check failed";
    let datastore = Sample { readyz: Probe::Status { code: 500, said: said.into() }, livez: Probe::TimedOut, ..well() };
    assert_eq!((found(&silent()).row.as_str(), found(&silent()).act), ("ours", RuleAction::Restart));
    assert_eq!(found(&datastore).row, "datastore-refuses");
    let mut full = silent();
    full.mounts[0].free_bytes = 0;
    assert_eq!(found(&full).row, "disk-full");
    let stopped = Driver::new(judge_with(rules)).samples(4, &silent(), &unit(UnitWord::Stopped));
    assert_eq!(stopped.row, "left-alone", "no rule restarts a unit that the operator stopped");
}

#[test]
fn an_ignored_rule_does_not_match() {
    let ignored = vec!["clock-unsynchronised".to_owned(), "disk-full".to_owned()];
    let judge = SampleClassifier::new(&K3sConfig { ignored, ..K3sConfig::new(NodeRole::Server) });
    let sample = Sample { clock_synchronised: Some(false), ..silent() };
    assert_eq!(Driver::new(judge.clone()).samples(4, &sample, &unit(UnitWord::Active)).row, "api-silent");
    assert!(judge.table().row("disk-full").is_some(), "a veto cannot be ignored");
}

#[test]
fn no_fault_is_reported_while_disk_usage_is_unknown_unless_no_mounts_are_configured() {
    let sample = Sample { mounts: Vec::new(), ..silent() };
    let finding = found(&sample);
    assert!(matches!(finding.withheld, Some(Withheld::Doubt(_))), "{finding}");
    let judge = SampleClassifier::new(&K3sConfig { mounts: Some(Vec::new()), ..K3sConfig::new(NodeRole::Server) });
    assert!(Driver::new(judge).samples(4, &sample, &unit(UnitWord::Active)).is_votable());
}
