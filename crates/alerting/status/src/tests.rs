use super::problems::Kind;
use super::receipts::Receipts;
use super::site::Site;
use super::tracker::Tracker;
use super::*;
use crate::problems::{Problem, Severity};
use zeta_bft_alerter::rules::{Case, End};
use zeta_bft_alerter::{Page, Topic, Why};
use zeta_bft_core::fixture::{SECOND, all_well, detailed_receipt, healthy, now, policy, receipt, said};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::fixture::{persona, roster, subject};
use zeta_bft_core::protocol::statement::{Receipt, ReceiptKind, StateName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{self, Next, Obstacle, Restraint, SubjectFacts};
use zeta_bft_core::protocol::warden::gate::FleetAlert;
use zeta_bft_core::wire::decode_envelope;
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_published::warnings::Warning;

fn shown(view: &WardenView) -> v1::QuorumView {
    shown_by(view, &policy(), true)
}

fn shown_by(view: &WardenView, policy: &Policy, isolation: bool) -> v1::QuorumView {
    quorum(view, Background { roster: &roster(), policy, isolation, disk_trouble: false, now: now() }, None, |_| None)
}

#[test]
fn a_committee_without_problems_is_healthy_and_has_no_notes() {
    let view = shown(&all_well());
    assert_eq!((view.status.as_str(), view.vendors_live, view.threshold, view.f), ("healthy", 3, 2, 1));
    assert_eq!((view.node.as_str(), view.mode.as_str(), view.verified), ("node1", "act", true));
    assert_eq!(view.notes, Vec::<String>::new());
    let otto = &view.subjects[1];
    assert_eq!(
        (otto.name.as_str(), otto.kind.as_str(), otto.vendor.as_deref()),
        ("otto", "persona", Some("anthropic"))
    );
    assert_eq!((otto.state.as_str(), otto.pid, otto.budget, otto.episode.as_str()), ("healthy", Some(42), 5, "1.4"));
    assert_eq!(otto.verdicts[0].vendor, "google-gemini");
    assert_eq!((otto.verdicts[0].verdict.as_str(), otto.verdicts[0].age_ms), ("UP", 120));
    assert_eq!(view.personas[0].heartbeat_age_ms, Some(90));
}

#[test]
fn one_silent_vendor_degrades_the_node_and_two_lose_the_quorum() {
    let mut view = all_well();
    view.personas[2].live = false;
    view.personas[2].heartbeat_at = Some(now() - Duration::from_millis(3200));
    view.vendors_live = 2;
    view.subjects[0].margin = -1;
    let one = shown(&view);
    assert_eq!((one.status.as_str(), one.margin), ("degraded", -1));
    assert!(one.notes.contains(&"vera: no heartbeat from its agent for 3 s".to_owned()), "{:?}", one.notes);
    assert!(one.notes.iter().any(|note| note.starts_with("lior cannot be repaired")), "{:?}", one.notes);

    view.personas[0].live = false;
    view.personas[0].session = None;
    view.vendors_live = 1;
    let two = shown(&view);
    assert_eq!(two.status, Status::Lost);
    assert!(two.notes[0].starts_with("no quorum: 1 of 3 vendors can vote, 2 must agree"), "{:?}", two.notes);
    assert!(two.notes.contains(&"lior has no session: its agent is not connected".to_owned()), "{:?}", two.notes);
}

#[test]
fn a_quota_fault_degrades_the_node_and_shows_the_reset_time() {
    let mut view = all_well();
    let quota = Attestation {
        reason: Reason::Quota,
        resume_at: Some(1_800_000_000),
        ..said("otto", Verdict::Up, Some(FaultClass::Environment))
    };
    view.subjects[1].verdicts = vec![(persona("lior"), quota.clone()), (persona("vera"), quota)];
    let view = shown(&view);
    assert_eq!(view.status, Status::Degraded);
    assert_eq!(view.subjects[1].resume_at.as_deref(), Some("2027-01-15T08:00:00Z"));
    assert_eq!(
        view.notes,
        ["otto: blocked: quota or rate limit reached, until 2027-01-15T08:00:00Z (2 vendors agree)"]
    );
}

#[test]
fn a_hold_shows_its_user_reason_and_expiry() {
    let mut view = all_well();
    let hold =
        HoldStatus { subject: Some(subject("lior")), uid: 0, reason: "upgrade".into(), until: Some(1_800_000_000) };
    view.holds.push(hold);
    view.subjects[0].state = StateName::Held;
    view.subjects[0].held_by = Some(HeldBy::Operator);
    let view = shown(&view);
    assert_eq!(view.status, Status::Degraded);
    assert_eq!(view.notes, ["lior is held by uid 0 until 2027-01-15T08:00:00Z: upgrade"]);
    assert_eq!(view.subjects[0].held_by.as_deref(), Some("operator"));
    assert_eq!(view.holds[0].until.as_deref(), Some("2027-01-15T08:00:00Z"));
}

#[test]
fn settings_that_weaken_the_committee_are_noted_but_do_not_degrade_it() {
    let policy = Policy { mode: Mode::Observe, drill: true, ..policy() };
    let view = shown_by(&all_well(), &policy, false);
    assert_eq!(
        (view.status.as_str(), view.mode.as_str(), view.drill, view.isolation),
        ("healthy", "observe", true, false)
    );
    assert_eq!(
        view.notes,
        [
            "mode observe: faults are recorded but not repaired",
            "drill: repair budgets and cool-downs are disabled",
            "isolation off: personas share a user, and one could stop another or read its key"
        ]
    );
}

fn tracked(tracker: &Tracker, view: &WardenView, now: Timestamp, unix_ms: u64) -> Overview {
    let background = Background { roster: &roster(), policy: &policy(), isolation: true, disk_trouble: false, now };
    tracker.overview(without_status(view, background, |_| None), view, background, unix_ms)
}

fn tracker() -> Tracker {
    let tracker = Tracker::new(Site::default(), now());
    tracker.set_surveyed(Vec::new());
    tracker
}

fn kinds(overview: &Overview) -> Vec<Kind> {
    overview.problems.iter().map(|problem| problem.kind).collect()
}

fn with_otto(verdict: Verdict, class: Option<FaultClass>, reason: Reason) -> WardenView {
    let mut view = all_well();
    for (_, word) in &mut view.subjects[1].verdicts {
        *word = Attestation { reason, ..said("otto", verdict, class) };
    }
    view
}

#[test]
fn a_working_subject_that_needs_a_person_is_not_called_healthy_and_has_a_next_step() {
    let mut view = with_otto(Verdict::Up, None, Reason::HostInDoubt);
    view.subjects[1].state = StateName::Frozen;
    let overview = tracked(&tracker(), &view, now(), 0);

    let problem = overview.problems.iter().find(|problem| problem.kind == Kind::Repair).unwrap();
    assert!(problem.text.starts_with("otto: works, but needs attention"), "{}", problem.text);
    assert_eq!(problem.attention(), attention::Attention::Needed);
    assert!(problem.next_step.as_ref().is_some_and(|step| step.contains("`zeta-bft explain otto`")));
}

#[test]
fn startup_is_one_problem_until_all_agents_report_or_the_limit_passes() {
    let mut empty = WardenView { vendors_live: 0, ..all_well() };
    for agent in &mut empty.personas {
        agent.live = false;
        agent.session = None;
        agent.heartbeat_at = None;
    }
    let start = tracked(&tracker(), &empty, now(), 0);
    assert_eq!((start.word(), start.view.status.as_str(), kinds(&start)), ("starting", "lost", vec![Kind::Starting]));
    assert_eq!(tracked(&tracker(), &empty, now() + tracker::START_LIMIT, 0).word(), "lost");

    let heard = tracker();
    assert_eq!(tracked(&heard, &all_well(), now(), 0).word(), "healthy");
    assert_eq!(kinds(&tracked(&heard, &empty, now(), 0))[..2], [Kind::NoQuorum, Kind::Agent]);

    empty.journal_damage = Some("bad checksum".into());
    assert_eq!(tracked(&tracker(), &empty, now(), 0).word(), "lost", "a start hides no real problem");
}

#[test]
fn a_persona_without_a_good_tick_is_not_counted_as_ok() {
    for (reason, word, status, kind) in [
        (Reason::Starting, "starting", "healthy", Kind::Starting),
        (Reason::TickNotStarted, "degraded", "degraded", Kind::NoGoodTick),
    ] {
        let found = tracked(&tracker(), &with_otto(Verdict::Up, None, reason), now(), 0);
        assert_eq!((found.word(), found.view.status.as_str(), kinds(&found)), (word, status, vec![kind]));
        assert!(found.totals().starts_with("2 of 3 subjects ok"));
    }
}

#[test]
fn a_persona_that_waits_for_its_cli_is_a_warning_and_not_healthy() {
    let waiting = with_otto(Verdict::Down, Some(FaultClass::Environment), Reason::TickNotStarted);
    let found = tracked(&tracker(), &waiting, now(), 0);
    assert_eq!((found.word(), kinds(&found)), ("degraded", vec![Kind::NoGoodTick]));

    let problem = &found.problems[0];
    assert_eq!(problem.severity, problems::Severity::Warning);
    assert!(problem.text.starts_with("otto: waits for its CLI"), "{}", problem.text);
}

#[test]
fn a_problem_keeps_its_start_time_until_it_ends() {
    let tracker = tracker();
    let mut spent = all_well();
    spent.subjects[1].budget = 0;
    let since = |view, unix_ms| tracked(&tracker, view, now(), unix_ms).problems.first().and_then(|p| p.since_ms);
    let well = all_well();
    assert_eq!(
        [since(&spent, 1), since(&spent, 2), since(&well, 3), since(&spent, 4)],
        [Some(1), Some(1), None, Some(4)]
    );
}

#[test]
fn a_pages_headline_is_the_outage_and_names_the_agent_that_a_repair_lacks() {
    let headline = |view: &WardenView, cause| {
        let overview = tracked(&tracker(), view, now(), 0);
        let unlisted = Problem::new(Kind::Unknown, Severity::Warning, "", "").about("otto").since(Some(0));
        let problem = overview.of_subject("otto").unwrap_or(&unlisted);
        outage::Outage::of_page(&overview.view, problem, cause)
            .map(|outage| outage.headline(" for 3 min", outage.why.as_deref()))
    };

    let blocked = with_otto(Verdict::Up, Some(FaultClass::Environment), Reason::Quota);
    let wanted = "otto is blocked for 3 min: quota or rate limit reached";
    assert_eq!(headline(&blocked, PageCause::Environment).unwrap(), wanted);
    assert_eq!(headline(&all_well(), PageCause::CrashLoop).unwrap(), "otto keeps crashing for 3 min");
    assert_eq!(headline(&all_well(), PageCause::RunbookApproval), None);

    let mut hung = with_otto(Verdict::Down, Some(FaultClass::Hang), Reason::PingSilent);
    let verdict = hung.subjects[1].verdicts[0].1.clone();
    hung.subjects[1].verdicts = vec![(persona("lior"), verdict.clone()), (persona("otto"), verdict)];
    hung.personas[2].live = false;
    let wanted = "otto hangs for 3 min, and cannot be repaired while vera's agent does not report";
    assert_eq!(headline(&hung, PageCause::NoQuorum).unwrap(), wanted);
}

#[test]
fn the_problem_list_round_trips_and_falls_back_to_an_older_wardens_notes() {
    let sent = tracked(&tracker(), &with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed), now(), 7);
    let received = Overview::decode(sent.clone().encode());
    assert_eq!((&received.view, &received.problems), (&sent.view, &sent.problems));
    let older = Overview::decode(sent.view.clone());
    assert_eq!((kinds(&older), &older.problems[0].text), (vec![Kind::Other], &sent.problems[0].text));
    assert_eq!(serde_json::from_str::<Kind>("\"FromANewerWarden\"").unwrap(), Kind::Other);
}

#[test]
fn waiting_is_advised_only_while_a_repair_is_possible() {
    let mut crashed = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
    crashed.subjects[1].state = StateName::Certified;

    let advice = |next, aborts: bool, others: Vec<Problem>, view: &WardenView| {
        let tracker = tracker();
        tracker.set_surveyed(others);
        tracker.set_facts(facts_with(next));

        let aborted = v1::ActionView { episode: "1.4".into(), outcome: "aborted".into(), ..v1::ActionView::default() };
        let at = Background { roster: &roster(), policy: &policy(), isolation: true, disk_trouble: false, now: now() };
        let overview = tracker.overview(without_status(view, at, |_| aborts.then(|| aborted.clone())), view, at, 0);
        overview.of_subject("otto").unwrap().next_step.clone().unwrap()
    };

    let unhindered = advice(Next::Step, false, vec![], &crashed);
    assert!(unhindered.ends_with("Wait 40 s for the repair."), "{unhindered}");

    let executor = Problem::new(Kind::ExecutorDown, Severity::Error, "the executor is stopped", "Start it.");
    let mut held = crashed.clone();
    let uid = zeta_bft_core::protocol::markers::Holder::Fleet.encode();
    held.holds.push(HoldStatus { subject: None, uid, reason: "upgrade".into(), until: None });
    held.subjects[1].held_by = Some(HeldBy::Operator);

    for (text, wanted) in [
        (advice(Next::Step, false, vec![executor], &crashed), "Start it."),
        (advice(Next::Step, true, vec![], &crashed), "was aborted"),
        (advice(Next::NoRepair(Obstacle::Freeze), false, vec![], &crashed), "Check the host's load"),
        (advice(Next::NoRepair(Obstacle::FleetHold), false, vec![], &held), "run `zeta-bft fleet release`."),
    ] {
        assert!(text.contains(wanted) && !text.contains("Wait"), "{text}");
    }
}

#[test]
fn views_that_differ_only_in_ages_compare_equal() {
    let roster = roster();
    let policy = policy();
    let view = all_well();
    let at = |now| {
        quorum(
            &view,
            Background { roster: &roster, policy: &policy, isolation: true, disk_trouble: false, now },
            None,
            |_| None,
        )
    };
    let early = at(now());
    let late = at(now() + SECOND);
    assert_ne!(early, late);
    assert_eq!(without_ages(&early), without_ages(&late));
    let mut other = view.clone();
    other.subjects[0].state = StateName::Suspect;
    assert_ne!(without_ages(&shown(&other)), without_ages(&shown(&view)));
}

#[test]
fn a_view_can_be_limited_to_one_subject() {
    let roster = roster();
    let policy = policy();
    let background = Background { roster: &roster, policy: &policy, isolation: true, disk_trouble: false, now: now() };
    let view = quorum(&all_well(), background, Some(&subject("vera")), |_| None);
    assert_eq!(view.subjects.iter().map(|s| s.name.as_str()).collect::<Vec<_>>(), ["vera"]);
}

#[test]
fn every_state_has_a_sentence() {
    let roster = roster();
    let policy = policy();
    let background = Background { roster: &roster, policy: &policy, isolation: true, disk_trouble: false, now: now() };
    for state in StateName::ALL {
        let status =
            SubjectStatus { state: *state, deadline: Some(now() + SECOND), reason: "some_reason", ..healthy("otto") };
        let sentence = summary(&status, background);
        assert!(sentence.starts_with("otto: ") && sentence.ends_with('.') && !sentence.contains('_'), "{sentence}");
    }
}

#[test]
fn an_action_is_listed_once_with_both_receipts_when_it_is_on_disk() {
    let mut receipts = Receipts::default();
    let intent = receipt(7, ReceiptKind::Intent, None);
    let outcome = receipt(9, ReceiptKind::Outcome, Some(7));
    receipts.insert(intent.clone());
    receipts.insert(outcome.clone());
    receipts.insert(outcome.clone());
    assert_eq!(receipts::ended(&receipts, 0, 8, |_| true).count(), 0, "not durable yet");
    assert_eq!(
        receipts::ended(&receipts, 9, 9, |_| true).count() + receipts::ended(&receipts, 9, 8, |_| true).count(),
        0,
        "already listed"
    );
    let told: Vec<_> = receipts::ended(&receipts, 0, 9, |_| true).collect();
    assert_eq!(told.len(), 1);
    let entry = &told[0];
    assert_eq!((entry.seq, entry.kind.as_str(), entry.outcome.as_deref()), (9, "OUTCOME", Some("ok")));
    assert_eq!(entry.at, "2027-01-15T08:00:00.123Z");
    let decoded = |text: &str| decode_envelope(&data_encoding::BASE64.decode(text.as_bytes()).unwrap()).unwrap();
    assert_eq!(decoded(&entry.receipt), outcome);
    assert_eq!(decoded(entry.intent.as_ref().unwrap()), intent);

    let last = receipts::last_action(&receipts, 9, &subject("otto")).unwrap();
    assert_eq!((last.action.as_str(), last.outcome.as_str()), ("restart", "ok"));
    assert_eq!(last.certificate, intent.digest().to_string());
    assert!(receipts::last_action(&receipts, 9, &subject("vera")).is_none());
}

#[test]
fn only_the_newest_receipts_are_kept() {
    let mut receipts = Receipts::default();
    let last = Receipts::CAPACITY as u64 + 10;
    for seq in 1..=last {
        receipts.insert(receipt(seq, ReceiptKind::Abort, None));
    }
    let told: Vec<_> = receipts::ended(&receipts, 0, u64::MAX, |_| true).collect();
    assert_eq!((told.len(), told.last().unwrap().seq), (Receipts::CAPACITY, last));
}

#[test]
fn an_explanation_always_fits_into_one_message() {
    use prost::Message as _;
    let mut receipts = Receipts::default();
    let last = Receipts::CAPACITY as u64;
    for seq in 1..=last {
        receipts.insert(detailed_receipt(seq, ReceiptKind::Abort, None, &"x".repeat(Receipt::MAX_DETAIL)));
    }
    let room = zeta_bft_net::grpc::MAX_MESSAGE / 2;
    let told = receipts::newest_ended(&receipts, u64::MAX, room, |_| true);
    assert!(told.len() > 1 && told.is_sorted_by_key(|entry| entry.seq));
    assert_eq!(told.last().unwrap().seq, last);
    let explanation = v1::Explanation { receipts: told, ..v1::Explanation::default() };
    assert!(explanation.encoded_len() <= room, "{} bytes", explanation.encoded_len());
}

#[test]
fn an_out_of_range_time_is_shown_as_a_number() {
    assert_eq!(rfc3339_s(u64::MAX), u64::MAX.to_string());
    assert_eq!(rfc3339_ms(0), "1970-01-01T00:00:00Z");
}

fn workload_warning(key: &str) -> problems::Problem {
    let warning = Warning { key: key.into(), text: key.into(), page: true, ..Warning::default() };
    warnings::problem(&warning, PageCause::Workload, &subject("k3s"))
}

#[test]
fn each_warning_has_its_own_start_time() {
    let tracker = tracker();
    let since = |keys: &[&str], unix_ms: u64| -> Vec<u64> {
        tracker.set_warnings(keys.iter().copied().map(workload_warning).collect());
        tracked(&tracker, &all_well(), now(), unix_ms).problems.iter().filter_map(|found| found.since_ms).collect()
    };
    assert_eq!(since(&["web"], 1000), [1000]);
    assert_eq!(since(&["db", "web"], 5000), [5000, 1000]);
    assert_eq!(since(&["db"], 9000), [5000]);
}

#[test]
fn a_warning_degrades_the_node_but_no_subject() {
    let tracker = tracker();
    let before = tracked(&tracker, &all_well(), now(), 0);
    tracker.set_warnings(vec![workload_warning("web")]);
    let warned = tracked(&tracker, &all_well(), now(), 0);
    assert_eq!((before.has_only_warnings(), warned.has_only_warnings(), warned.word()), (false, true, "degraded"));
    assert_eq!(warned.without_warnings("k3s").view, before.view);

    let failing = tracked(&tracker, &with_otto(Verdict::Down, Some(FaultClass::Broken), Reason::TickFailed), now(), 0);
    assert!(!failing.has_only_warnings());
    assert_eq!(failing.without_warnings("k3s").word(), "degraded");
}

#[test]
fn only_the_agents_own_warnings_wait_for_their_check() {
    for &cause in PageCause::ALL {
        let is_warning = PageCause::WARNINGS.contains(&cause) || PageCause::NODE_WARNINGS.contains(&cause);

        assert_eq!(Case::of(cause, true).end() == End::Checked, is_warning, "{cause}");
        assert_eq!(warnings::kind(cause) != problems::Kind::Other, is_warning, "{cause}");
    }
}

/// Otto has crashed, and this is what the protocol core says will happen.
fn facts_with(next: Next) -> Facts {
    let otto = SubjectFacts {
        name: subject("otto"),
        kind: SubjectKind::Wrapper(persona("otto")),
        health: facts::Health::Down,
        is_held: false,
        outage: Some(facts::Outage { since: now(), since_ms: 5000, is_inherited: false }),
        recoveries: 0,
        fault: None,
        is_fault_past: false,
        next,
        cool_down_left: Duration::from_secs(40),
        is_at_shared_limit: false,
        has_approval_step: false,
        plan: None,
        setbacks: Vec::new(),
        orders: 0,
        restarts: None,
        runs: Default::default(),
        start_grace: None,
        needs_runbook: false,
        vote: None,
    };
    Facts { subjects: vec![otto], ..Facts::default() }
}

#[test]
fn the_listed_repair_is_the_plan() {
    use facts::{Plan, RestartBlocker};
    use zeta_bft_core::protocol::forecast::Objection;

    let at = now() + Duration::from_mins(4);
    let unlisted = RestartBlocker::Agents(Objection::OthersUnlisted);
    for (plan, action, repair) in [
        (Plan::Restart { at, is_known_fix: false }, "if_it_lasts", "a restart is due in 4 min"),
        (Plan::Runbook { name: "roll-back-config".into(), at }, "not_yet", "runbook roll-back-config is due in 4 min"),
        (
            Plan::Blocked(unlisted),
            "needed",
            "no restart, because other servers may depend on this one, and `others` lists none",
        ),
    ] {
        let mut facts = facts_with(Next::NoRepair(Obstacle::NoStep(Reason::WantsHuman)));
        facts.subjects[0].plan = Some(plan);
        let tracker = tracker();
        tracker.set_facts(facts);

        let view = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
        let overview = tracked(&tracker, &view, now(), 9000);
        let problem = overview.of_subject("otto").unwrap();
        assert_eq!((problem.attention().as_str(), problem.repair.as_deref()), (action, Some(repair)));
    }
}

#[test]
fn a_page_has_the_response_and_the_start_of_the_listed_problem() {
    let restrained = |restraint| Next::NoRepair(Obstacle::Restrained { restraint, exit: None });
    let offer = Next::RunbookApproval { names: vec!["prune".into()], because: None };
    for (next, action, words) in [
        (Next::Step, "none yet; zeta-bft is repairing it", "Wait 40 s for the repair."),
        (Next::Slot { blocker: Some("n2 has it".into()) }, "a person must act if this lasts", "fleet slot: n2 has it"),
        (offer, "a person must act", "`zeta-bft runbooks run prune`"),
        (Next::NoRepair(Obstacle::NoStep(Reason::WantsHuman)), "a person must act", "no repair step applies"),
        (Next::NoRepair(Obstacle::Starved), "a person must act", "no chance to answer"),
        (restrained(Restraint::NeedsStopped("db.service".into())), "a person must act", "start db.service, which was"),
        (restrained(Restraint::Unavailable), "a person must act", "with an error, so it is not restarted"),
        (
            restrained(Restraint::SlowStart { until: now() + Duration::from_mins(5) }),
            "a person must act if this lasts",
            "restarted only in 5 min",
        ),
    ] {
        let mut view = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
        view.subjects[1].state = StateName::Certified;
        let facts = facts_with(next);
        let tracker = tracker();
        tracker.set_facts(facts.clone());

        let overview = tracked(&tracker, &view, now(), 9000);
        let problem = overview.of_subject("otto").unwrap();
        assert_eq!((problem.since_ms, problem.attention().text()), (Some(5000), action));

        let topic = Topic { subject: Some("otto".into()), ..Topic::of_node("still_down") };
        let severity = zeta_bft_alerter::Severity::Critical;
        let page = Page { topic, why: Why::First, severity, since_ms: 5000, earlier: None, needs_person: false };
        let text = page_text::PageText::of_page(&page, &overview, &facts, 9000);

        let field = |label| text.fields.iter().find(|field| field.label == label).map(|field| field.text.clone());
        let listed = [problem.repair.clone(), Some(action.to_owned()), problem.next_step.clone()];
        assert_eq!(["Repair", "Action", "Next step"].map(field), listed);
        assert!(text.to_string().contains(words), "{text}");
    }
}

/// The agents of lior and vera are silent.
fn without_quorum() -> WardenView {
    let mut view = WardenView { vendors_live: 1, ..all_well() };
    view.personas[0].live = false;
    view.personas[2].live = false;
    view
}

/// Lists the problems of a warden that has finished starting.
fn after_start(tracker: &Tracker, view: &WardenView) -> Overview {
    tracked(tracker, view, now() + tracker::START_LIMIT, 9000)
}

#[test]
fn a_lost_quorum_and_its_agents_keep_the_starts_that_the_alerter_knows() {
    let agent = |name: &str, health| SubjectFacts {
        name: subject(&format!("{name}/agent")),
        kind: SubjectKind::Agent(persona(name)),
        health,
        ..facts_with(Next::Nothing).subjects.remove(0)
    };
    let stopped = facts::Health::Stopped { is_own_stop: true };
    let subjects = vec![agent("lior", stopped), agent("vera", facts::Health::Unseen)];

    let tracker = tracker();
    tracker.set_facts(Facts { subjects, ..Facts::default() });
    tracker.set_starts(zeta_bft_alerter::Starts {
        outages: [("lior/agent".to_owned(), 1000), ("vera/agent".to_owned(), 2000)].into(),
        problems: [(Topic::of_node("no_quorum"), 2000)].into(),
        ..Default::default()
    });

    let starts = after_start(&tracker, &without_quorum()).problems.into_iter().map(|it| (it.kind, it.since_ms));
    let wanted = [(Kind::NoQuorum, Some(2000)), (Kind::Agent, Some(1000)), (Kind::Agent, Some(9000))];
    assert_eq!(Vec::from_iter(starts), wanted);
}

#[test]
fn a_crashed_subject_is_listed_without_a_quorum_and_its_page_names_the_agents_once() {
    let mut view = without_quorum();
    view.subjects[1] = SubjectStatus { state: StateName::Suspect, pid: None, margin: -2, ..healthy("otto") };
    let facts = facts_with(Next::Votes { delay: Duration::ZERO, lacks_voters: true });
    let tracker = tracker();
    tracker.set_facts(facts.clone());
    assert_eq!(tracked(&tracker, &view, now(), 0).of_subject("otto"), None, "the agents may be about to report");

    let overview = after_start(&tracker, &view);
    assert_eq!(kinds(&overview), [Kind::NoQuorum, Kind::Failing, Kind::Agent, Kind::Agent]);
    assert!(overview.problems[0].text.ends_with("The health of lior, vera is unknown"), "{overview:?}");
    let otto = overview.of_subject("otto").unwrap();
    assert_eq!((otto.text.as_str(), otto.since_ms), ("otto: failing: it is down", Some(5000)));

    let topic = Topic { subject: Some("otto".into()), ..Topic::of_node("no_quorum") };
    let severity = zeta_bft_alerter::Severity::Critical;
    let page = Page { topic, why: Why::First, severity, since_ms: 5000, earlier: None, needs_person: true };
    let text = page_text::PageText::of_page(&page, &overview, &facts, 9000).to_string();
    assert_eq!(text.matches("lior's agent does not report").count(), 1, "{text}");
    assert!(text.contains("| Repair: no repair until more agents can vote |"), "{text}");
}

#[test]
fn a_lost_quorum_has_the_next_steps_of_two_agents_and_points_to_the_rest() {
    let has_parts = |view: &WardenView| {
        let step = after_start(&tracker(), view).problems.remove(0).next_step.unwrap();
        ["rotate-key lior", "rotate-key otto", "rotate-key vera", "zeta-bft status"].map(|part| step.contains(part))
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
        assert_eq!(missing_votes::absent_agents(&view, &view.subjects[1]).unwrap(), wanted);
    }
}

#[test]
fn a_subject_whose_step_is_running_is_listed_with_its_fault() {
    let mut view = with_otto(Verdict::Unknown, None, Reason::JobPending);
    let text = after_start(&tracker(), &view).problems.remove(0).text;
    assert_eq!(text, "otto: health unknown: a systemd job is pending", "the job is not zeta-bft's");

    for state in [StateName::Acting, StateName::Reconciling] {
        view.subjects[1].state = state;
        view.subjects[1].class = Some(FaultClass::Crash);
        view.subjects[1].deadline = Some(now() + tracker::START_LIMIT + 30 * SECOND);
        let tracker = tracker();
        tracker.set_facts(facts_with(Next::Step));

        let otto = after_start(&tracker, &view).problems.remove(0);
        assert_eq!(otto.text, "otto: it crashed, and is being repaired");
        assert!(otto.next_step.unwrap().starts_with("Wait up to 30 s for the result."));
    }
}

#[test]
fn a_silent_fleet_process_and_problems_of_etcd_are_listed() {
    let listed = |silent: u64, unreachable: u64, alerts: &[PageCause]| {
        let alert = |&cause| FleetAlert { cause, text: String::new(), since_ms: None, absences: Vec::new() };
        let fleet = facts::Fleet {
            reported_at: now() - Duration::from_secs(silent),
            reachable_at: now() - Duration::from_secs(unreachable),
            alerts: alerts.iter().map(alert).collect(),
            cleared: None,
        };

        let facts = Facts { at: now(), fleet: Some(fleet), ..Facts::default() };
        Vec::from_iter(problems::fleet::of_reports(&facts, &[], true).into_iter().map(|it| it.key.unwrap_or(it.text)))
    };

    assert_eq!(listed(14, 14, &[]), [""; 0]);
    assert_eq!(listed(15, 15, &[]), [problems::fleet::SILENT_PROCESS]);
    assert_eq!(listed(0, 15, &[]), ["fleet_unreachable"]);
    assert_eq!(listed(0, 0, &[PageCause::FleetStale, PageCause::FleetEtcdAlarm]), ["fleet_etcd_alarm"]);
}

#[test]
fn a_subject_that_works_while_its_page_is_open_is_recovering() {
    let tracker = tracker();
    let spells = Some(zeta_bft_alerter::Spells { since_ms: 60_000, down_ms: 540_000 });
    tracker.set_starts(zeta_bft_alerter::Starts { open_pages: [("otto".into(), spells)].into(), ..Default::default() });

    let overview = tracked(&tracker, &all_well(), now(), 1_080_000);
    let text = "otto works now, but its page is still open: it was down for 9 min of the last 17 min";
    assert_eq!((overview.word(), overview.headline.title.as_str()), ("degraded", text));
    assert_eq!(overview.totals(), "2 of 3 subjects ok, 1 recovering, 3 of 3 vendors can vote");
    assert_eq!(overview.view.subjects[1].health.as_deref(), Some("ok"));
    assert!(overview.has_only_warnings());
    assert_eq!((overview.problems[0].since_ms, overview.problems[0].page_cause()), (Some(60_000), None));
    assert_eq!(["otto", "vera"].map(|name| overview.clone().without_warnings(name).problems.len()), [1, 0]);

    let mut settling = all_well();
    settling.subjects[1].state = StateName::Settling;
    assert_eq!(tracked(&tracker, &settling, now(), 1_080_000).headline.title, text);

    let down = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
    assert_eq!(kinds(&tracked(&tracker, &down, now(), 1_080_000)), [Kind::Failing]);
}

#[test]
fn the_headline_and_the_counts_reach_a_client_that_asks_for_one_subject() {
    let mut sent = tracked(&tracker(), &with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed), now(), 7);
    keep_only(&mut sent.view, Some(&subject("vera")));

    let received = Overview::decode(sent.encode());
    let headline = v1::Headline {
        tone: "error".into(),
        title: "otto: failing: the process was killed by a signal (2 vendors agree)".into(),
        text: "Degraded: 2 of 3 subjects ok, 3 of 3 vendors can vote.".into(),
    };
    assert_eq!((received.headline, received.counts.personas_down), (headline, 1));
}

#[test]
fn a_subjects_view_has_its_health_although_no_repair_is_under_way() {
    let otto = shown(&with_otto(Verdict::Up, Some(FaultClass::Environment), Reason::Quota)).subjects.remove(1);

    let shown = (otto.state.as_str(), otto.health.as_deref(), otto.health_reason.as_deref());
    assert_eq!(shown, ("healthy", Some("blocked"), Some("quota")));
}

#[test]
fn an_error_that_could_not_be_read_in_time_is_not_dropped_in_silence() {
    use response::details::{Details, Run};

    let view = with_otto(Verdict::Down, Some(FaultClass::Crash), Reason::Killed);
    let Overview { mut view, problems, .. } = tracked(&tracker(), &view, now(), 0);
    view.subjects[1].pid = None;
    let situation = response::Situation {
        view: &view,
        subject: &view.subjects[1],
        prospect: &prospect::Prospect::default(),
        problems: &problems,
        site: &Site::default(),
        span: None,
        page: None,
        now_ms: 0,
    };

    let late = Details { is_error_late: true, ..Details::default() };
    let unread = response::respond(situation, Some(&late));
    assert!(unread.line(response::Label::Error, 0).unwrap().starts_with("could not be read in time"));
    assert!(unread.in_problem(problems[0].clone()).is_error_unread);

    let failed_run = Some(Run { error_line: Some("fatal".into()), ..Run::default() });
    let read = response::respond(situation, Some(&Details { failed_run, ..late }));
    assert!(!read.in_problem(problems[0].clone()).is_error_unread);
}
