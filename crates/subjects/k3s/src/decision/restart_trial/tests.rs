//! Tests the restart for a fault without a repair rule, on constructed samples and default timings.

use super::*;
use crate::collector::report::containerd::{Runtime, State};
use crate::decision::classify::tests::bench::{unit, well};
use crate::decision::classify::{self, Judge, Unit};
use crate::decision::history::History;
use crate::diagnose::input;
use crate::settings::Role;
use crate::settings::rules::words::UnitWord;
use zeta_bft_core::protocol::evidence::ExitZero;

const WORKER: Restartable = Restartable { has_peers: false, is_server: false };
const SOLE: Restartable = Restartable { has_peers: false, is_server: true };
const MEMBER: Restartable = Restartable { has_peers: true, is_server: true };
/// From k3s issue 8059.
const NO_ADDRESS: &str = r#"time="x" level=error msg="Failed to configure agent: invalid node-ip ""#;

struct Case {
    config: K3sConfig,
    has_fleet: bool,
    word: UnitWord,
    restartable: Option<Restartable>,
}

impl Case {
    fn of(restartable: Restartable) -> Self {
        let config = K3sConfig::new(if restartable.is_server { Role::Server } else { Role::Agent });
        Self { config, has_fleet: false, word: UnitWord::Active, restartable: Some(restartable) }
    }

    /// Takes a sample every 5 s for 14 min. Returns the first second at which a restart is asked for, and the rule.
    fn restart(&self, sample_at: impl Fn(u64) -> Sample) -> Option<(u64, String)> {
        let judge = Judge::new(&self.config);
        let mut history = History::default();
        let mut trial =
            RestartTrial::new(Policy { wait: Duration::from_mins(5), has_fleet: self.has_fleet }, &self.config);
        let state = unit(self.word);

        (0..840).step_by(5).find_map(|second| {
            let mut sample = sample_at(second);
            sample.at = sample.at + Duration::from_secs(second);
            sample.age = Some(Duration::from_secs(second));
            sample.unix += second;

            let seen = Unit { state: &state, since: Timestamp::ZERO, exit_zero: ExitZero::Operator };
            let mut finding = judge.finding(sample.at, &sample, seen, &history);
            trial.apply(&mut finding, judge.table(), &sample, &state, || self.restartable);
            classify::record(&finding, &mut history, &sample, &state);
            finding.is_votable().then_some((second, finding.row))
        })
    }
}

fn not_ready() -> Sample {
    Sample { node_ready: Some(false), ..well() }
}

fn worker(base: Sample) -> Sample {
    Sample { ping: Probe::Off, livez: Probe::Off, readyz: Probe::Off, ..base }
}

fn repeating(line: &str, base: Sample) -> Sample {
    let log = input::read(format!("{line}\n").repeat(3).as_bytes()).unwrap().runs.remove(0).log;
    Sample { log: Some((base.run.unwrap().invocation, log)), ..base }
}

#[test]
fn a_node_that_is_not_ready_for_five_minutes_is_restarted() {
    let expected = Some((300, "node-not-ready".to_owned()));
    assert_eq!(Case::of(SOLE).restart(|_| not_ready()), expected);
    assert_eq!(Case::of(WORKER).restart(|_| worker(not_ready())), expected);
    assert_eq!(Case::of(SOLE).restart(|second| if second % 290 == 0 { well() } else { not_ready() }), None);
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

    let edited = Case { restartable: None, ..Case::of(SOLE) };
    assert_eq!(edited.restart(|_| not_ready()), None);

    let rule = "[[faults]]\nname = 'ours'\nwhen = { node_ready = false }\nclass = 'UNKNOWN'\npage = true\nsays = 'x'";
    let mut own_rule = Case::of(SOLE);
    own_rule.config.faults.push(crate::settings::rules::parse::file(rule, "rules").unwrap().remove(0).0);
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
fn the_turns_of_servers_are_a_minute_apart() {
    let all =
        ["192.0.2.7:6443", "192.0.2.10:6443", "192.0.2.2:6443"].map(|server| server.parse::<SocketAddr>().unwrap());
    let whose_turn = |unix| {
        let has_turn = |own: &&SocketAddr| {
            let others: Vec<_> = all.into_iter().filter(|other| other != *own).collect();
            is_turn_of(own.ip(), &others, unix)
        };
        all.iter().filter(has_turn).map(|server| server.ip().to_string()).collect::<String>()
    };

    let turns = [0, 59, 60, 119, 120, 180, 240, 359, 360].map(whose_turn);
    assert_eq!(turns, ["192.0.2.2", "192.0.2.2", "", "", "192.0.2.7", "", "192.0.2.10", "", "192.0.2.2"]);
}

#[test]
fn a_missing_pause_image_gets_a_restart_which_may_import_it() {
    let missing_pause_image = Some("rancher/mirrored-pause:3.6".to_owned());
    let runtime = Runtime {
        state: State::Ready,
        was_ready: true,
        failing_for: Duration::ZERO,
        failure: None,
        missing_pause_image,
    };

    let restart = Case::of(SOLE).restart(|_| Sample { runtime: Some(runtime.clone()), ..well() });
    assert_eq!(restart, Some((300, "pause-image-missing".to_owned())));
}
