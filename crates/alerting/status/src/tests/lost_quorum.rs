//! What is listed and paged while agents are absent.

use super::*;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::SubjectPolicy;

/// The agents of lior and vera are silent.
fn without_quorum() -> WardenView {
    let mut view = WardenView { vendors_live: 1, ..all_well() };
    view.personas[0].live = false;
    view.personas[2].live = false;
    view
}

#[test]
fn a_lost_quorum_and_its_agents_keep_their_own_starts() {
    let agent = |name: &str, health| SubjectFacts {
        name: subject(&format!("{name}/agent")),
        kind: SubjectKind::Agent(persona(name)),
        health,
        outage: None,
        ..facts_with(NextAction::Nothing).subjects.remove(0)
    };
    let stopped = facts::SubjectHealth::Stopped { is_own_stop: true };
    let subjects = vec![agent("lior", stopped), agent("vera", facts::SubjectHealth::Unseen)];

    let tracker = tracker();
    set_facts(&tracker, WardenFacts { subjects, ..WardenFacts::default() });
    let open = [(Topic::for_node(Cause::NoQuorum), 2000)].into();
    tracker.set_pager_state(PagerState { open, ..Default::default() }, 9000);
    let mut only_lior = all_well();
    only_lior.personas[0].live = false;
    tracked(&tracker, &only_lior, now() + tracker::START_LIMIT, 3000);

    let starts = after_start(&tracker, &without_quorum()).problems.into_iter().map(|it| (it.cause, it.since_ms));
    let wanted = [
        (Cause::NoQuorum, Some(2000)),
        (Cause::Agent, Some(3000)),
        (Cause::Agent, Some(9000)),
        (Cause::Stopped, Some(3000)),
    ];
    assert_eq!(Vec::from_iter(starts), wanted);
}

#[test]
fn a_crashed_subject_is_listed_without_a_quorum_and_its_page_names_the_agents_once() {
    let mut view = without_quorum();
    view.subjects[1] = SubjectStatus { state: StateName::Suspect, pid: None, margin: -2, ..healthy("otto") };
    let facts = facts_with(NextAction::Votes { delay: Duration::ZERO, lacks_voters: true });
    let tracker = tracker();
    set_facts(&tracker, facts.clone());
    assert_eq!(
        tracked(&tracker, &view, now(), 0).health_or_repair_problem("otto"),
        None,
        "the agents may be about to report"
    );

    let overview = after_start(&tracker, &view);
    assert_eq!(kinds(&overview), [Cause::NoQuorum, Cause::Failing, Cause::Agent, Cause::Agent]);
    assert!(overview.problems[0].text.ends_with("The health of lior, vera is unknown"), "{overview:?}");
    let otto = overview.health_or_repair_problem("otto").unwrap();
    assert_eq!((otto.text.as_str(), otto.since_ms), ("otto: failing: the process exited", Some(5000)));

    let topic = Topic { subject: Some("otto".into()), ..Topic::for_node(Cause::NoQuorum) };
    let severity = zeta_bft_causes::PageSeverity::Critical;
    let page = DuePage {
        topic,
        trigger: PageTrigger::First,
        severity,
        span: zeta_bft_outages::OutageSpan::unbroken(5000),
        has_other_cause: false,
        problem_index: None,
        needs_person: true,
    };
    let text = page_text::PageText::from_due_page(&page, &overview, 9000).to_string();
    assert_eq!(text.matches("lior's agent does not report").count(), 1, "{text}");
    assert!(text.contains("| Repair: no repair until more agents can vote |"), "{text}");
}

#[test]
fn a_lost_quorum_has_the_next_steps_of_two_agents_and_points_to_the_rest() {
    let has_parts = |view: &WardenView| {
        let mut policy = policy();
        let template = policy.subjects[&subject("otto")].clone();
        for name in ["lior", "otto", "vera"] {
            let agent = SubjectPolicy { unit: format!("{name}-agent.service"), ..template.clone() };
            policy.subjects.insert(subject(&format!("{name}/agent")), agent);
        }

        let tracker = tracker_for(LocalSetup::from_policy(Some(&policy), true));
        let step = after_start(&tracker, view).problems.remove(0).next_step.unwrap();
        ["restart lior-", "restart otto-", "restart vera-", "zeta-bft status"].map(|part| step.contains(part))
    };
    let mut view = without_quorum();
    assert_eq!(has_parts(&view), [true, false, true, false]);

    view.personas[1].live = false;
    assert_eq!(has_parts(&view), [true, true, false, true]);
}

#[test]
fn an_agent_that_fails_to_start_is_not_called_stopped() {
    for (reason, wanted) in [("stopped", "vera's agent is stopped"), ("exited", "vera's agent is not running")] {
        let mut view = all_well();
        view.personas[2].live = false;
        view.subjects.push(SubjectStatus { pid: None, reason, ..healthy("vera/agent") });

        let view = shown(&view);
        assert_eq!(missing_votes::describe_absent_agents(&view, &view.subjects[1]).unwrap(), wanted);
    }
}
