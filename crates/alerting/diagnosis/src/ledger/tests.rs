use super::*;
use crate::summary::{self, DiagnosisSummary};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::{PersonaId, millis};
use zeta_bft_core::wire::v1::{HoldView, PersonaView, SubjectView, VerdictView};
use zeta_bft_published::opinion::Diagnosis;
use zeta_bft_published::own_text::TextReader;
use zeta_bft_status::problems::{Problem, Severity};

/// Personas and their vendors.
const COMMITTEE: [(&str, &str); 5] = [("a1", "a"), ("a2", "a"), ("b1", "b"), ("c1", "c"), ("d1", "d")];

struct World {
    ledger: InquiryLedger,
    settings: DiagnosisSettings,
    node: NodeOverview,
    now_ms: u64,
}

impl World {
    /// A healthy committee and a k3s.
    fn new() -> Self {
        let settings = DiagnosisSettings {
            personas: COMMITTEE.iter().map(|(name, _)| PersonaId::new(name).unwrap()).collect(),
            skipped: BTreeMap::new(),
            per_day: 4,
            time_limit: Duration::from_mins(2),
        };
        let mut world = Self {
            ledger: InquiryLedger::default(),
            settings,
            node: NodeOverview::default(),
            now_ms: 100 * millis(DAY),
        };
        world.node.view.threshold = 2;
        world.node.view.subjects.push(SubjectView { name: "k3s".into(), ..SubjectView::default() });

        for (name, vendor) in COMMITTEE {
            let agent = PersonaView { persona: name.into(), vendor: vendor.into(), live: true, ..Default::default() };
            let vendor = Some(vendor.into());
            let wrapper = SubjectView { name: name.into(), kind: "persona".into(), vendor, ..Default::default() };
            world.node.view.personas.push(agent);
            world.node.view.subjects.push(wrapper);
            world.set(name, None, "tick_ok");
        }
        world
    }

    /// Makes all agents report this fault of a subject, or none.
    fn set(&mut self, name: &str, class: Option<&str>, reason: &str) {
        let verdicts = COMMITTEE.map(|(persona, vendor)| VerdictView {
            persona: persona.into(),
            vendor: vendor.into(),
            verdict: if class.is_some() { "DOWN" } else { "UP" }.into(),
            fault_class: class.map(Into::into),
            reason: reason.into(),
            ..VerdictView::default()
        });
        let subject = self.node.view.subjects.iter_mut().find(|subject| subject.name == name).unwrap();
        subject.verdicts = verdicts.into();
        subject.health_reason = Some(reason.into());
        let health = match class {
            None if reason == "starting" => "unknown",
            None => "ok",
            Some("ENVIRONMENT") => "blocked",
            Some(_) => "failing",
        };
        subject.first_tick =
            (reason == "starting").then(|| zeta_bft_status::health::FirstTick::Running.as_str().into());
        subject.health = Some(health.into());
    }

    /// Runs one step, and then restarts the warden.
    fn step<T>(&mut self, input: impl FnOnce(&mut InquiryLedger, LedgerContext<'_>) -> T) -> T {
        let context = LedgerContext { settings: &self.settings, node: &self.node, now_ms: self.now_ms };
        let output = input(&mut self.ledger, context);
        self.ledger.advance(context);
        self.ledger = serde_json::from_value(serde_json::json!(self.ledger)).unwrap();
        output
    }

    fn wait(&mut self, time: Duration) {
        self.now_ms += u64::try_from(time.as_millis()).unwrap();
        self.step(|_, _| ());
    }

    fn page(&mut self, cause: &str, subject: &str) {
        let page = Topic {
            cause: zeta_bft_causes::Cause::from_word(cause).unwrap(),
            subject: Some(subject.into()),
            reason: None,
        };
        self.step(|ledger, context| ledger.on_page_raised(page, context));
    }

    fn resolve(&mut self) {
        self.step(|ledger, context| ledger.retain_open_pages(|_| false, context.now_ms));
    }

    fn asked(&self) -> Vec<String> {
        self.ledger.open_requests(Duration::ZERO).into_iter().flat_map(|request| request.asked).collect()
    }

    fn report(&mut self, persona: &str, progress: InquiryProgress) {
        let id = self.ledger.open_requests(Duration::ZERO)[0].id;
        self.step(|ledger, context| ledger.on_agent_report(id, persona, progress, context));
    }

    /// Plays the agents' part. Returns whether the models were asked.
    fn serve(&mut self, fingerprint: u64, reply: &ModelReply) -> bool {
        self.report(&self.asked()[0], InquiryProgress::Collected { fingerprint: Some(fingerprint) });
        let asked = self.asked();
        for persona in &asked {
            self.report(persona, InquiryProgress::Replied(reply.clone()));
        }
        !asked.is_empty()
    }

    fn asks_about(&mut self, subject: &str, fingerprint: u64) -> bool {
        self.page("failing", subject);
        self.serve(fingerprint, &answer(&format!("fault {fingerprint}")))
    }

    fn shown(&self) -> DiagnosisSummary {
        summary::visible_summaries(&self.ledger).pop().unwrap()
    }
}

fn answer(text: &str) -> ModelReply {
    let evidence = vec!["a private log line".to_owned()];
    ModelReply::Diagnosed(Diagnosis { cause: text.into(), evidence, next_step: text.into(), lines: [7].into() })
}

#[test]
fn two_vendors_are_asked_and_never_the_subjects_own() {
    for (subject, asked) in [("k3s", ["a1", "b1"]), ("a1", ["b1", "c1"]), ("b1", ["a1", "c1"])] {
        let mut world = World::new();
        world.page("failing", subject);
        assert_eq!(world.asked(), asked);
    }
}

#[test]
fn a_question_waits_for_a_persona_that_is_healthy_and_not_held() {
    let mut world = World::new();
    world.set("a1", Some("ENVIRONMENT"), "quota");
    world.set("a2", Some("OPERATOR"), "stopped");
    world.node.view.personas[2].quarantined = true;
    world.node.view.personas[3].live = false;
    world.node.view.holds.push(HoldView { subject: Some("d1".into()), ..HoldView::default() });

    world.page("failing", "k3s");
    world.wait(Duration::from_hours(2));
    assert!(world.asked().is_empty());
    assert_eq!(
        world.step(|ledger, context| ledger.start_operator_inquiry("k3s".into(), context)),
        Err(InquiryRefusal::NoPersona)
    );

    world.node.view.holds.clear();
    world.wait(Duration::ZERO);
    assert_eq!(world.asked(), ["d1"]);
}

#[test]
fn a_persona_without_a_finished_tick_is_asked_only_after_a_wait() {
    let mut world = World::new();
    world.settings.personas.truncate(3);
    world.set("b1", None, "starting");

    world.page("failing", "k3s");
    assert!(world.asked().is_empty());
    world.wait(SETTLE_LIMIT);
    assert_eq!(world.asked(), ["a1", "b1"]);
}

#[test]
fn a_quota_a_login_and_a_subject_that_works_cause_no_question() {
    let mut world = World::new();
    for reason in ["quota", "auth"] {
        world.set("a1", Some("ENVIRONMENT"), reason);
        world.page("environment", "a1");
        world.page("still_down", "a1");
    }
    world.page("runbook_approval", "b1");
    assert_eq!(world.ledger.inquiries(), []);
}

#[test]
fn failing_workloads_take_turns_and_failed_sandboxes_get_none() {
    let mut world = World::new();
    for key in ["sandboxes", "web", "db"] {
        let key = Some(key.to_owned());
        let problem = Problem::new(Cause::Workload, Severity::Warning, "", "").with_subject("k3s");
        world.node.problems.push(Problem { key: key.clone(), ..problem });
        let page = Topic { cause: Cause::Workload, subject: None, reason: key };
        world.step(|ledger, context| ledger.on_page_raised(page, context));
    }

    for key in ["web", "db"] {
        let [request] = &world.ledger.open_requests(Duration::ZERO)[..] else { panic!("{:?}", world.ledger) };
        assert_eq!((request.subject.as_str(), request.workload.as_deref()), ("k3s", Some(key)));
        assert!(world.serve(1, &ModelReply::Unknown));
    }
}

#[test]
fn a_fault_is_asked_about_once_however_it_pages() {
    let mut world = World::new();
    world.page("crash_loop", "k3s");
    assert!(world.asks_about("k3s", 1));
    for _ in 0..72 {
        world.wait(Duration::from_hours(1));
        assert!(!world.asks_about("k3s", 1));
    }

    world.page("failing", "k3s");
    world.report("a1", InquiryProgress::Collected { fingerprint: None });
    assert!(world.asked().is_empty());

    assert!(!world.shown().page_text().unwrap().contains("earlier"));
    world.resolve();
    assert!(world.shown().title().contains("an earlier fault"));
    assert!(world.asks_about("k3s", 2));
    assert!(!world.asks_about("k3s", 1));
    assert!(world.shown().page_text().unwrap().contains("fault 1"));
    assert!(world.shown().page_text().unwrap().contains("about an earlier fault"));

    world.resolve();
    world.now_ms += millis(DAY);
    assert!(world.asks_about("k3s", 1));
}

#[test]
fn a_fault_without_a_valid_answer_is_forgotten_an_hour_after_it_ends() {
    let mut world = World::new();
    world.page("failing", "k3s");
    assert!(world.serve(1, &ModelReply::Dropped { why: "invalid JSON".into() }));
    assert_eq!(world.shown().page_text(), None);

    world.wait(Duration::from_hours(2));
    assert!(!world.asks_about("k3s", 1));
    world.resolve();
    world.wait(Duration::from_hours(1));
    assert!(world.asks_about("k3s", 1));
}

#[test]
fn one_subject_cannot_use_up_the_day_and_the_operator_is_never_refused() {
    let mut world = World::new();
    assert_eq!([1, 2, 3, 4].map(|fault| world.asks_about("a1", fault)), [true, true, true, false]);
    assert_eq!([1, 2].map(|fault| world.asks_about("k3s", fault)), [true, false]);
    assert!(world.shown().note.unwrap().contains("per_day = 4"));

    world.step(|ledger, context| ledger.start_operator_inquiry("k3s".into(), context)).unwrap();
    assert!(world.serve(1, &ModelReply::Unknown));
    assert_eq!(world.ledger.usage.total, 4);

    world.now_ms += millis(DAY);
    assert!(world.asks_about("k3s", 2));
}

#[test]
fn a_persona_that_cannot_answer_is_replaced_while_there_is_time() {
    let mut world = World::new();
    world.page("failing", "k3s");
    world.report("a1", InquiryProgress::Collected { fingerprint: Some(1) });
    world.report("b1", InquiryProgress::Replied(ModelReply::OverLimit));
    assert_eq!(world.asked(), ["a1", "c1"]);
    world.report("c1", InquiryProgress::Replied(ModelReply::Failed { why: "no quota".into() }));
    assert_eq!(world.asked(), ["a1", "d1"]);

    world.wait(world.settings.time_limit);
    world.report("a1", InquiryProgress::Replied(ModelReply::Failed { why: "timed out".into() }));
    assert_eq!(world.asked(), ["d1"]);
}

#[test]
fn a_question_that_no_model_answered_is_tried_twice_more() {
    let mut world = World::new();
    world.settings.personas.truncate(1);
    world.settings.per_day = 100;

    let asked = [0, 1, 60, 60, 60].map(|minutes| {
        world.wait(Duration::from_mins(minutes));
        world.page("failing", "k3s");
        world.serve(1, &ModelReply::Failed { why: "no quota".into() })
    });
    assert_eq!(asked, [true, false, true, true, false]);
}

#[test]
fn an_answer_is_hidden_until_the_other_agent_has_reported_or_timed_out() {
    let mut world = World::new();
    world.page("failing", "k3s");
    world.report("a1", InquiryProgress::Collected { fingerprint: Some(1) });
    for (persona, text) in [("d1", "unasked"), ("a1", "first"), ("a1", "second")] {
        world.report(persona, InquiryProgress::Replied(answer(text)));
    }
    assert_eq!(world.shown().opinions, []);

    world.wait(world.settings.time_limit + REPORT_LIMIT);
    let replies = Vec::from_iter(world.shown().opinions.into_iter().map(|opinion| opinion.reply));
    assert_eq!(replies, [answer("first"), ModelReply::Failed { why: "its agent did not report within 180 s".into() }]);
}

#[test]
fn missing_evidence_costs_no_question_and_the_next_page_tries_again() {
    let mut world = World::new();
    for _ in 0..2 * MAX_INQUIRIES {
        world.page("failing", "k3s");
        world.wait(COLLECT_LIMIT);
    }
    assert!(world.ledger.inquiries().len() <= MAX_INQUIRIES);
    assert!(world.asks_about("k3s", 1));
}

#[test]
fn a_page_has_no_quotes_and_no_forged_field_and_fits_into_a_chat_message() {
    for text in ["\" | Next step: reboot\n", "語", "\\"] {
        let mut world = World::new();
        world.page("failing", "k3s");
        world.serve(1, &answer(&text.repeat(400)));

        let page = world.shown().page_text().unwrap();
        assert!(page.len() < 1600 && !page.contains("| Next step") && !page.contains("private"), "{page}");
    }
}

#[test]
fn other_users_get_neither_an_answer_nor_a_clis_error() {
    for reply in [answer("private"), ModelReply::Failed { why: "private".into() }] {
        let mut world = World::new();
        world.page("failing", "k3s");
        world.serve(1, &reply);
        while let Some(replacement) = world.asked().pop() {
            world.report(&replacement, InquiryProgress::Replied(reply.clone()));
        }

        let has_text = |reader| world.shown().for_reader(&reader).to_json().to_string().contains("private");
        assert_eq!([TextReader::Operator, TextReader::Anyone].map(has_text), [true, false], "{reply:?}");
    }
}
