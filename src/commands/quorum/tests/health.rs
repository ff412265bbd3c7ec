//! Tests that all output formats report a subject's health consistently.

use super::super::text::render;
use super::super::{NodeOverview, Terminal, exit_code, to_json};
use proptest::prelude::*;
use proptest::sample::select;
use zeta_bft_core::fixture::{all_well, assessed, now, policy, said};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::policy::{Mode, Policy};
use zeta_bft_core::protocol::roster::fixture::{PERSONAS, persona, roster};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_status::{self as inspect, ViewContext};
use zeta_bft_warden::metrics::WardenMetrics;

/// otto's health as each output format reports it.
#[derive(Debug)]
struct Outputs {
    health: String,
    exit: u8,
    text: String,
}

fn outputs(view: &WardenView, mode: Mode) -> Outputs {
    let roster = roster();
    let policy = Policy { mode, ..policy() };
    let view = &assessed(view, &policy);
    let background =
        ViewContext { roster: &roster, policy: &policy, is_isolated: true, has_disk_trouble: false, now: now() };
    let shown = inspect::quorum_view(view, background, Some(&view.subjects[1].subject), |_| None);
    let overview = NodeOverview { view: shown.clone(), ..NodeOverview::default() };
    let json = to_json(&overview).unwrap();
    let health = json["subjects"][0]["health"].as_str().unwrap().to_owned();

    let metrics = WardenMetrics::new(&policy, &[], true);
    metrics.set_view_gauges(&shown);
    let scrape = metrics.exposition().render(zeta_bft_net::exposition::ExpositionFormat::Text);
    let set = |line: &&str| line.starts_with("zeta_bft_subject_health{subject=\"otto\"") && line.ends_with(" 1");
    let wanted = format!("zeta_bft_subject_health{{subject=\"otto\",health=\"{health}\"}} 1");
    assert_eq!(scrape.lines().filter(set).collect::<Vec<_>>(), [wanted]);
    let text = render(&overview, None, Terminal::PIPE);
    assert!(text.contains(&format!("\notto     {health} ")), "{text}");
    Outputs { health, exit: exit_code(&shown), text: text + &inspect::subject_summary(&view.subjects[1], background) }
}

fn view(state: StateName, mut verdicts: [Attestation; 3], liar: usize) -> WardenView {
    verdicts.rotate_right(liar);
    let mut view = all_well();
    view.subjects[1].state = state;
    view.subjects[1].verdicts = PERSONAS.iter().map(|(name, _)| persona(name)).zip(verdicts).collect();
    view
}

fn verdict(among: &'static [Verdict]) -> impl Strategy<Value = Attestation> {
    (select(among), prop::option::of(select(FaultClass::ALL)), select(Reason::ALL))
        .prop_map(|(verdict, class, reason)| Attestation { reason, ..said("otto", verdict, class) })
}

fn mode() -> impl Strategy<Value = Mode> {
    select(&[Mode::Act, Mode::Observe][..])
}

proptest! {
    #[test]
    fn no_output_calls_a_subject_healthy_while_a_quorum_reports_it_down(
        lie in verdict(Verdict::ALL), one in verdict(&[Verdict::Down]), two in verdict(&[Verdict::Down]),
        liar in 0..3_usize, state in select(StateName::ALL), mode in mode(),
    ) {
        let shown = outputs(&view(state, [lie, one, two], liar), mode);
        prop_assert!(shown.health != "ok" && shown.exit == 1 && !shown.text.contains("healthy"), "{shown:?}");
    }

    #[test]
    fn one_lying_agent_cannot_change_the_health_that_the_others_report(
        lie in verdict(Verdict::ALL), liar in 0..3_usize, state in select(StateName::ALL), mode in mode(),
        (truth, class, health) in select(&[
            (Verdict::Up, None, "ok"),
            (Verdict::Down, Some(FaultClass::Hang), "failing"),
            (Verdict::Down, Some(FaultClass::Environment), "blocked"),
            (Verdict::Unknown, Some(FaultClass::Operator), "stopped"),
            (Verdict::Unknown, Some(FaultClass::Unknown), "unknown"),
        ][..]),
    ) {
        let truth = said("otto", truth, class);
        prop_assert_eq!(outputs(&view(state, [lie, truth.clone(), truth], liar), mode).health, health);
    }
}

#[test]
fn a_crash_loop_is_failing_although_no_agent_votes() {
    let abstains = (Verdict::Unknown, Some(FaultClass::Unknown));
    for ((verdict, class), reason) in
        [(abstains, Reason::AutoRestart), (abstains, Reason::WantsHuman), ((Verdict::Up, None), Reason::AutoRestart)]
    {
        let verdicts = [(); 3].map(|()| Attestation { reason, ..said("otto", verdict, class) });
        let shown = outputs(&view(StateName::Healthy, verdicts, 0), Mode::Act);
        assert_eq!((shown.health.as_str(), shown.exit), ("failing", 1));
    }
}

#[test]
fn verdicts_from_silent_agents_or_about_earlier_runs_are_ignored() {
    let mut silent = all_well();
    let mut restarted = all_well();
    silent.personas[0].live = false;
    restarted.subjects[1].incarnation.invocation = InvocationId([7; 16]);
    for view in [silent, restarted] {
        assert_eq!(outputs(&view, Mode::Act).health, "unknown");
    }
}
