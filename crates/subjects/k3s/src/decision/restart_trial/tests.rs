//! Tests the restart for a fault without a repair rule, on constructed samples and default timings.

use super::*;
use crate::collector::report::containerd::{ContainerdFacts, ContainerdState};
use crate::decision::classify::tests::bench::{decide, unit, well};
use crate::decision::{Decision, K3sDecider};
use crate::diagnose::input;
use crate::settings::NodeRole;
use crate::settings::rules::words::UnitWord;

const WORKER: RestartFacts = RestartFacts { has_peers: false, is_server: false };
const SOLE: RestartFacts = RestartFacts { has_peers: false, is_server: true };
const MEMBER: RestartFacts = RestartFacts { has_peers: true, is_server: true };
/// From k3s issue 8059.
const NO_ADDRESS: &str = r#"time="x" level=error msg="Failed to configure agent: invalid node-ip ""#;

struct Case {
    config: K3sConfig,
    has_fleet: bool,
    word: UnitWord,
    restartable: Result<RestartFacts, RestartObjection>,
    restores_cni_file: bool,
    /// The second from which that file is back.
    cni_file_returns: u64,
}

impl Case {
    fn of(restartable: RestartFacts) -> Self {
        let config = K3sConfig::new(if restartable.is_server { NodeRole::Server } else { NodeRole::Agent });
        Self {
            config,
            has_fleet: false,
            word: UnitWord::Active,
            restartable: Ok(restartable),
            restores_cni_file: false,
            cni_file_returns: u64::MAX,
        }
    }

    /// Decides on a sample every 5 s for 14 min.
    fn decisions(&self, sample_at: impl Fn(u64) -> Sample) -> impl Iterator<Item = (u64, Decision)> {
        let mut decider = K3sDecider::new(
            &self.config,
            TrialRestartPolicy { unknown_fault_wait: Duration::from_mins(5), has_fleet: self.has_fleet },
        );
        let Self { restartable, restores_cni_file, cni_file_returns, word, .. } = *self;

        (0..840).step_by(5).map(move |second| {
            let mut sample = sample_at(second);
            sample.at = sample.at + Duration::from_secs(second);
            sample.age = Some(Duration::from_secs(second));
            sample.unix += second;
            let restores_cni_file = restores_cni_file && second < cni_file_returns;
            let prospects = RestartProspects { restartable, restores_cni_file };
            (second, decide(&mut decider, &sample, &unit(word), prospects))
        })
    }

    /// The first second at which a restart is asked for, and the rule.
    fn restart(&self, sample_at: impl Fn(u64) -> Sample) -> Option<(u64, String)> {
        let asking = self.decisions(sample_at).find(|(_, it)| it.reading_to_sign.class == Some(FaultClass::Broken));
        asking.map(|(second, decision)| (second, decision.finding.row))
    }

    fn plan_at(&self, second: u64, sample_at: impl Fn(u64) -> Sample) -> Option<TrialRestart> {
        self.decisions(sample_at).find(|(at, _)| *at == second)?.1.forecast.restart
    }
}

fn not_ready() -> Sample {
    Sample { node_ready: Some(false), ..well() }
}

fn worker(base: Sample) -> Sample {
    Sample { ping: Probe::Off, livez: Probe::Off, readyz: Probe::Off, ..base }
}

fn repeating(line: &str, base: Sample) -> Sample {
    let log = input::read_saved_log(format!("{line}\n").repeat(3).as_bytes()).unwrap().runs.remove(0).log;
    Sample { log: Some((base.run.unwrap().invocation, log)), ..base }
}

#[test]
fn a_node_that_is_not_ready_for_five_minutes_is_restarted() {
    let expected = Some((300, "node-not-ready".to_owned()));
    assert_eq!(Case::of(SOLE).restart(|_| not_ready()), expected);
    assert_eq!(Case::of(WORKER).restart(|_| worker(not_ready())), expected);
    assert_eq!(Case::of(SOLE).restart(|second| if second % 290 == 0 { well() } else { not_ready() }), None);
}

fn not_ready_from_200(second: u64) -> Sample {
    if second < 200 { well() } else { Sample { others: (2, 0), ..not_ready() } }
}

fn planned(second: u64, is_known_fix: bool) -> Option<TrialRestart> {
    Some(TrialRestart::At { at_ns: (well().at + Duration::from_secs(second)).as_nanos(), is_known_fix })
}

#[test]
fn the_restart_comes_at_the_time_that_the_first_failed_sample_announces() {
    let mut member = Case::of(MEMBER);
    member.config.others = ["127.0.0.2:6443", "127.0.0.3:6443"].map(|other| other.parse().unwrap()).into();

    for (case, second) in
        [(Case { restores_cni_file: true, ..Case::of(SOLE) }, 260), (Case::of(SOLE), 500), (member, 720)]
    {
        assert_eq!(case.plan_at(200, not_ready_from_200), planned(second, case.restores_cni_file));
        assert_eq!(case.restart(not_ready_from_200).unwrap().0, second);
    }
}

#[test]
fn a_restored_cni_file_puts_off_the_restart_at_once_and_the_page_for_half_a_minute() {
    let case = Case { restores_cni_file: true, cni_file_returns: 210, ..Case::of(SOLE) };
    let plans = [205, 210, 230, 235].map(|second| case.plan_at(second, not_ready_from_200));
    assert_eq!(plans, [planned(260, true), planned(500, true), planned(500, true), planned(500, false)]);
}

#[test]
fn the_plan_names_what_blocks_the_restart() {
    let edited = Case { restartable: Err(RestartObjection::Edited), ..Case::of(SOLE) };

    for (case, objection) in [(edited, RestartObjection::Edited), (Case::of(MEMBER), RestartObjection::OthersUnlisted)]
    {
        assert_eq!(case.plan_at(200, not_ready_from_200), Some(TrialRestart::Blocked(objection)));
    }
}

#[test]
fn a_known_fix_keeps_the_vetoes_and_the_grace_periods() {
    let case = Case { restores_cni_file: true, ..Case::of(SOLE) };
    let vetoed_until = |end| {
        case.restart(|second| Sample { empty_password: second < end, ..not_ready_from_200(second) }).map(|it| it.0)
    };

    assert_eq!([190, 400, 900].map(vetoed_until), [Some(310), Some(520), None]);
    assert_eq!(case.restart(|_| not_ready()).unwrap().0, 130, "the grace after the start, and three samples");
}

#[test]
fn a_log_line_does_not_shorten_the_wait() {
    let logged = repeating("E0102 03:04:05.678901 1 kubelet.go:9] not ready reason:NetworkPluginNotReady", not_ready());
    assert_eq!(Case::of(SOLE).restart(|_| logged.clone()), Some((300, "cni-not-ready".to_owned())));
}

#[test]
fn a_requested_restart_stays_the_plan_until_the_next_fault() {
    let case = Case { restores_cni_file: true, ..Case::of(SOLE) };
    let sample_at = |second| match second {
        0..=260 => not_ready_from_200(second),
        _ => Sample { empty_password: second >= 400, ..well() },
    };

    assert_eq!([395, 400].map(|second| case.plan_at(second, sample_at)), [planned(260, true), None]);
}

#[test]
fn a_restart_that_helped_is_not_the_plan_for_a_later_start() {
    let case = Case { restores_cni_file: true, ..Case::of(SOLE) };
    assert_eq!(case.plan_at(600, |second| if second <= 260 { not_ready_from_200(second) } else { well() }), None);
}

#[test]
fn an_obstacle_just_before_the_failure_is_confirmed_is_followed_by_the_grace_period() {
    let mut decider = K3sDecider::new(
        &Case::of(SOLE).config,
        TrialRestartPolicy { unknown_fault_wait: Duration::from_mins(5), has_fleet: false },
    );

    let samples =
        [(0, well(), Ok(SOLE)), (200, well(), Err(RestartObjection::NoNetwork)), (205, not_ready(), Ok(SOLE))];
    let plans = samples.map(|(second, sample, restartable)| {
        let sample = Sample { at: sample.at + Duration::from_secs(second), ..sample };
        let prospects = RestartProspects { restartable, restores_cni_file: true };
        decide(&mut decider, &sample, &unit(UnitWord::Active), prospects).forecast.restart
    });
    assert_eq!(plans, [None, None, planned(325, true)]);
}

#[test]
fn the_job_of_a_requested_restart_does_not_block_its_plan() {
    let mut decider = K3sDecider::new(
        &Case::of(SOLE).config,
        TrialRestartPolicy { unknown_fault_wait: Duration::from_mins(5), has_fleet: false },
    );
    let prospects = RestartProspects { restartable: Ok(SOLE), restores_cni_file: true };

    let plans = [(0, false), (5, false), (120, false), (121, true)].map(|(second, job_pending)| {
        let sample = Sample { at: well().at + Duration::from_secs(second), ..not_ready() };
        decide(&mut decider, &sample, &UnitState { job_pending, ..unit(UnitWord::Active) }, prospects).forecast.restart
    });
    assert_eq!(plans, [planned(120, true); 4]);
}

#[test]
fn a_stuck_start_is_restarted_but_a_slow_one_is_not() {
    let starting = worker(Sample { kubelet: Probe::Refused, kube_proxy: Probe::Refused, node_ready: None, ..well() });
    let stuck = repeating(NO_ADDRESS, starting.clone());

    for (word, rule) in [(UnitWord::Activating, "starting"), (UnitWord::Active, "kubelet-refuses")] {
        let case = Case { word, ..Case::of(WORKER) };
        assert_eq!(case.restart(|_| stuck.clone()), Some((300, rule.to_owned())));
        assert_eq!(case.restart(|_| starting.clone()), None, "{word}");
    }

    let server = Case { word: UnitWord::Activating, ..Case::of(SOLE) };
    let waits = Sample { readyz: Probe::Refused, ..stuck };
    assert_eq!(server.restart(|_| waits.clone()), None, "its datastore may be slow");
}

#[test]
fn nothing_may_speak_against_the_restart() {
    let disabled = Probe::Status { code: 503, said: "apiserver disabled".into() };
    let unheard = repeating(r#"E0102 03:04:05.678901 1 x.go:9] "Unable to update node status""#, worker(well()));

    for (why, facts, sample) in [
        ("a veto", SOLE, Sample { empty_password: true, ..not_ready() }),
        ("a marked rule", SOLE, Sample { livez: disabled, ..well() }),
        ("a disabled kube-proxy", SOLE, Sample { kube_proxy: Probe::Refused, ..well() }),
        ("no server", WORKER, Sample { api_query: Some(Probe::Refused), node_ready: Some(false), ..unheard.clone() }),
        (
            "a later veto",
            WORKER,
            Sample { kubelet: Probe::Refused, clock_synchronised: Some(false), ..unheard.clone() },
        ),
        ("only a log line", WORKER, unheard),
    ] {
        assert_eq!(Case::of(facts).restart(|_| sample.clone()), None, "{why}");
    }

    let edited = Case { restartable: Err(RestartObjection::Edited), ..Case::of(SOLE) };
    assert_eq!(edited.restart(|_| not_ready()), None);

    let rule = "[[faults]]\nname = 'ours'\nwhen = { node_ready = false }\nclass = 'UNKNOWN'\npage = true\nsays = 'x'";
    let mut own_rule = Case::of(SOLE);
    own_rule.config.faults.push(crate::settings::rules::parse::parse_rules_file(rule, "rules").unwrap().remove(0).0);
    assert_eq!(own_rule.restart(|_| not_ready()), None);
}

#[test]
fn k3s_gets_its_grace_period_after_an_obstacle_is_gone() {
    let restart = Case::of(SOLE).restart(|second| Sample { empty_password: second < 600, ..not_ready() });
    assert_eq!(restart.unwrap().0, 720);
}

#[test]
fn one_of_several_servers_needs_a_fleet_or_ready_others() {
    assert_eq!(Case::of(MEMBER).restart(|_| not_ready()), None);
    assert!(Case { has_fleet: true, ..Case::of(MEMBER) }.restart(|_| not_ready()).is_some());

    let mut case = Case::of(MEMBER);
    case.config.others = ["127.0.0.2:6443", "127.0.0.3:6443"].map(|other| other.parse().unwrap()).into();
    for (others, restarts) in [((2, 0), true), ((2, 1), false), ((1, 0), false)] {
        assert_eq!(case.restart(|_| Sample { others, ..not_ready() }).is_some(), restarts, "{others:?}");
    }
}

#[test]
fn a_missing_pause_image_gets_a_restart_which_may_import_it() {
    let missing_pause_image = Some("rancher/mirrored-pause:3.6".to_owned());
    let runtime = ContainerdFacts {
        state: ContainerdState::Ready,
        was_ready: true,
        failing_for: Duration::ZERO,
        failure: None,
        missing_pause_image,
    };

    let restart = Case::of(SOLE).restart(|_| Sample { runtime: Some(runtime.clone()), ..well() });
    assert_eq!(restart, Some((300, "pause-image-missing".to_owned())));
}
