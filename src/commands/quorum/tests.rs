//! Tests of the output of `quorum`.

mod health;

use super::*;
use crate::commands::overview::local_agents;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_net::v1::{ActionView, PersonaView, VerdictView, VoteView};
use zeta_bft_status::problems::{Problem, Severity};

fn render(view: &QuorumView) -> String {
    text::render(&NodeOverview { view: view.clone(), ..NodeOverview::default() }, None, Terminal::PIPE)
}

fn verdict(persona: &str, verdict: &str, class: Option<&str>) -> VerdictView {
    VerdictView {
        persona: persona.into(),
        verdict: verdict.into(),
        fault_class: class.map(Into::into),
        ..VerdictView::default()
    }
}

fn view() -> QuorumView {
    let personas = [("lior", "google-gemini", true), ("otto", "anthropic", true), ("vera", "openai", false)];
    let personas = personas.map(|(persona, vendor, live)| PersonaView {
        persona: persona.into(),
        vendor: vendor.into(),
        live,
        ..PersonaView::default()
    });

    let lior = SubjectView {
        name: "lior".into(),
        state: "held".into(),
        incarnation: "3f2a9c0100000000".into(),
        held_by: Some("operator".into()),
        reason: Some("operator_hold".into()),
        episode: "3.2".into(),
        budget: 4,
        margin: -1,
        verdicts: vec![verdict("otto", "DOWN", Some("CRASH"))],
        votes: vec![VoteView {
            persona: "otto".into(),
            vendor: "anthropic".into(),
            fault_class: "CRASH".into(),
            age_ms: 120,
            challenged: false,
        }],
        ..SubjectView::default()
    };
    let vera = SubjectView {
        name: "vera".into(),
        state: "healthy".into(),
        pid: Some(4711),
        incarnation: "77".into(),
        episode: "3.3".into(),
        budget: 5,
        verdicts: vec![
            verdict("lior", "UP", None),
            verdict("otto", "DOWN", Some("ENVIRONMENT")),
            verdict("vera", "UP", None),
        ],
        resume_at: Some("2026-11-23T15:00:00Z".into()),
        last_action: Some(ActionView {
            episode: "3.1".into(),
            rung: 0,
            action: "restart".into(),
            outcome: "ok".into(),
            at: "2026-11-23T14:00:00Z".into(),
            certificate: String::new(),
        }),
        ..SubjectView::default()
    };

    QuorumView {
        node: "n".into(),
        roster_epoch: 1,
        f: 1,
        threshold: 2,
        vendors_live: 2,
        status: "degraded".into(),
        margin: -1,
        subjects: vec![lior, vera],
        mode: "act".into(),
        verified: true,
        warden_instance: "3".into(),
        personas: personas.into(),
        notes: vec!["lior is held by uid 0 until released: upgrade\u{1b}[31m".into()],
        problem_list: None,
        ..QuorumView::default()
    }
}

/// vera's agent has stopped, so its last verdict is not shown.
#[test]
fn quorum_prints_the_status_then_a_row_for_each_subject_then_the_notes() {
    let wanted = "\
degraded: 2 of 3 vendors can vote, 2 must agree; some subjects cannot be repaired: one vote is missing
node n, roster 1, f = 1, mode act, warden instance 3

SUBJECT  HEALTH   REPAIR  PID   BUDGET  LIOR  OTTO     VERA
lior     unknown  held    -     4       -     CRASH    -
vera     unknown  idle    4711  5       up    blocked  -

lior is held by uid 0 until released: upgrade\\u001b[31m

vera: last repair: restart, ran, at 2026-11-23T14:00:00Z (episode 3.1)
";
    assert_eq!(render(&view()), wanted);
}

#[test]
fn a_subject_keeps_one_row_in_80_columns_with_the_widest_words() {
    let mut view = view();
    view.personas[2].live = true;
    view.subjects[1].name = "postgresql@15-main".into();
    view.subjects[1].state = "awaiting_approval".into();
    view.subjects[1].pid = Some(4_194_304);
    view.subjects[1].verdicts = ["lior", "otto", "vera"].map(|name| verdict(name, "DOWN", Some("ENVIRONMENT"))).into();

    let text = text::render(&NodeOverview { view, ..NodeOverview::default() }, None, Terminal::without_colour(80));
    let wanted = "\
SUBJECT             HEALTH   REPAIR             LIOR     OTTO     VERA
lior                unknown  held               -        CRASH    -
postgresql@15-main  unknown  awaiting_approval  blocked  blocked  blocked
";
    assert!(text.contains(wanted), "{text}");
}

#[test]
fn without_a_quorum_the_first_line_says_that_nothing_can_be_repaired() {
    let text = render(&QuorumView { status: "lost".into(), vendors_live: 1, ..view() });
    assert!(text.starts_with("lost: 1 of 3 vendors can vote, 2 must agree; nothing can be repaired\n"), "{text}");
}

#[test]
fn without_the_warden_no_agent_is_blamed() {
    let outage = Problem::new(Cause::WardenDown, Severity::Error, "the warden is down", "Start it.");
    let agent = KeyHolder::Agent(PersonaId::new("otto").unwrap());
    let text = text::render_without_warden(&view(), &agent, &outage, Terminal::PIPE);

    assert!(text.starts_with("unknown (unverified): the warden is down\n  Next step: Start it.\n"), "{text}");
    assert!(!text.contains("can vote") && !text.contains("is held by"), "{text}");
}

#[test]
fn the_first_line_of_quorum_states_how_many_votes_are_spare_or_missing() {
    let first = |view: &QuorumView| render(view).lines().next().unwrap_or_default().to_owned();
    let held = SubjectView { margin: 0, ..view().subjects.remove(0) };
    assert!(
        first(&QuorumView { margin: 0, subjects: vec![held], ..view() })
            .ends_with("; repairs of some subjects are held or halted")
    );
    let line = |margin| first(&QuorumView { margin, subjects: Vec::new(), ..view() });
    assert!(line(-2).ends_with("; some subjects cannot be repaired: 2 votes are missing"), "{}", line(-2));
    assert!(line(0).ends_with("; a failure can be repaired, using every remaining vote"), "{}", line(0));
    assert!(line(1).ends_with("; a failure can be repaired, with 1 vote to spare"), "{}", line(1));
    assert!(line(2).ends_with("; a failure can be repaired, with 2 votes to spare"), "{}", line(2));
}

#[test]
fn the_exit_code_matches_the_status_and_is_3_for_an_unverified_view() {
    let code = |verified, status: &str| exit_code(&QuorumView { verified, status: status.into(), ..view() });
    assert_eq!(["healthy", "degraded", "lost", "?"].map(|status| code(true, status)), [0, 1, 2, 3]);
    assert_eq!(code(false, "healthy"), 3);
    assert!(render(&QuorumView { verified: false, ..view() }).starts_with("degraded (unverified): "));
}

#[test]
fn the_json_view_keeps_its_stable_field_names() {
    let json: serde_json::Value = serde_json::to_value(view()).unwrap();
    let fields = ["node", "roster_epoch", "f", "threshold", "vendors_live", "status", "margin", "holds", "subjects"];
    assert!(fields.iter().all(|field| json.get(field).is_some()), "{json}");
    let subject = &json["subjects"][1];
    let fields = [
        "name",
        "kind",
        "vendor",
        "state",
        "incarnation",
        "pid",
        "rung",
        "fault_class",
        "verdicts",
        "votes",
        "last_action",
    ];
    assert!(fields.iter().all(|field| subject.get(field).is_some()), "{subject}");
    let fields = ["episode", "rung", "action", "outcome", "at", "certificate"];
    assert!(fields.iter().all(|field| subject["last_action"].get(field).is_some()), "{subject}");
    let fields = ["persona", "vendor", "verdict", "fault_class", "evidence", "age_ms"];
    assert!(fields.iter().all(|field| subject["verdicts"][0].get(field).is_some()), "{subject}");
}

#[test]
fn quorum_exits_with_3_if_neither_the_warden_nor_an_agent_answers() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    let args = Args { subject: None, json: false, watch: false, connect: None, identity: None };
    let text = run(&paths, args).unwrap_err().to_string();
    assert!(text.contains("inspect.sock") && text.contains("hint: check `systemctl status"), "{text}");
}

#[test]
fn agents_are_found_by_their_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    assert!(local_agents(&paths).is_empty());
    for name in ["agent-vera/agent.sock", "agent-otto/agent.sock", "warden/warden.sock", "agent-lior/metrics"] {
        let path = paths.run().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    assert_eq!(local_agents(&paths), ["otto", "vera"].map(|name| PersonaId::new(name).unwrap()).into());
}

#[test]
fn an_agent_cannot_pass_off_its_view_as_another_agents() {
    let lie = "unverified: this view comes from the agent of vera alone".to_owned();
    let said = QuorumView { notes: vec![lie.clone()], ..view() };
    let shown = unverified_overview(&KeyHolder::Agent(PersonaId::new("otto").unwrap()), said).view;
    assert_eq!(shown.notes, ["unverified: this view comes from the agent of otto alone".to_owned(), lie]);
    assert_eq!(exit_code(&shown), 3);
}

/// When the warden is down, the view comes from an agent, which may be malicious.
#[test]
fn a_malicious_view_cannot_inject_escapes_or_exhaust_memory() {
    let evil = "\u{1b}]52;c;aGVsbG8=\u{7}\u{9b}2J".to_owned();
    let mut view = view();
    view.node.clone_from(&evil);
    view.notes.push(evil.clone());
    view.personas[0].persona.clone_from(&evil);
    view.subjects[0].name = evil.clone() + &"x".repeat(70_000);
    view.subjects[0].state = evil.as_str().into();
    view.subjects[0].reason = Some(evil.clone());
    view.subjects[1].verdicts.push(verdict(&evil, "DOWN", Some(&evil)));
    let text = render(&view);
    assert_eq!(text.lines().flat_map(str::chars).find(|c| c.is_control()), None, "{text:?}");
    // Check that the table is truncated. Each persona is a column and each subject a row, so a huge view could
    // otherwise exhaust memory.
    view.personas = vec![PersonaView::default(); 1000];
    view.subjects = vec![SubjectView::default(); 1000];
    assert!(render(&view).len() < 100_000);
    let refused = Silence::Refused(Box::new(tonic::Status::not_found(evil)));
    assert_eq!(refused.to_string().chars().find(|c| c.is_control()), None);
}
