//! The gallery: a whole page for each cause and each kind of next repair. The facts and details are constructed. The
//! alerter picks each page's cause and time.
//!
//! After a change, run this test with `INSTA_UPDATE=always`, and read `tests/gallery.snap` as if it had just woken you.
//! Each page is shown as ntfy gets it, and then as the webhook does.

mod cases;
mod example;
mod excuses;
mod node_pages;

use crate::page_text::{PageField, PageLayout, PageText};
use crate::problems::{Problem, Severity};
use crate::response::details::{RunDetails, SubjectDetails, TickDetails};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_alerter::rules::RuleSelector;
use zeta_bft_causes::{Attention, Cause, EndEvidence};
use zeta_bft_core::fixture::now;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::view::{HeldBy, HoldStatus};
use zeta_bft_core::protocol::warden::facts::{
    NextAction, PlannedRepair, RepairObstacle, RestartBlocker, SubjectHealth,
};

fn pages() -> impl Iterator<Item = (&'static str, (Cause, PageText))> {
    let of_subjects = cases::all().chain(excuses::outages()).map(|(title, example)| (title, example.page()));
    of_subjects.chain(node_pages::pages())
}

fn lines(cause: Cause, page: &PageText) -> Vec<String> {
    page.lines(PageLayout { headline_prefix: "node-1: ", cause: Some(cause), is_reminder: false, makes_links: true })
}

#[test]
fn every_page_of_the_gallery_fits_a_phone() {
    let mut lengths = Vec::new();
    for (title, (cause, page)) in pages() {
        let lines = lines(cause, &page);
        let text = lines.join("\n");
        assert!(lines[0].chars().count() <= 100 && lines.len() <= 6, "{title}: {text}");
        assert!(text.contains(&format!("Cause: {cause}")) && !text.contains("must act"), "{title}: {text}");

        let one_line = page.to_string();
        let is_command = |code: &&str| ["journalctl ", "systemctl ", "zeta-bft "].iter().any(|it| code.starts_with(it));
        for command in one_line.split('`').skip(1).step_by(2).filter(is_command) {
            assert!(lines.iter().any(|line| line.ends_with(command)), "{title}: {text}");
        }
        lengths.push(text.chars().count());
    }

    lengths.sort_unstable();
    let median = lengths[lengths.len() / 2];
    println!("{} pages: median {median} characters, longest {:?}", lengths.len(), lengths.last());
    assert!(median <= 250, "{median}");
}

#[test]
fn an_error_is_said_once_and_whole() {
    for length in 1..=290 {
        let error = "é".repeat(length);
        let failure = Some(RunDetails { error_line: Some(error.clone()), ..RunDetails::default() });
        let details = SubjectDetails {
            ticks: Some(TickDetails { failure, ..TickDetails::default() }),
            ..SubjectDetails::default()
        };
        let (cause, page) = cases::logged_out().with_details(details).page();

        let lines = lines(cause, &page);
        assert!(lines[0].chars().count() <= 100, "{lines:?}");
        assert_eq!(lines.concat().matches('é').count(), length, "{lines:?}");
        assert_eq!(lines.iter().filter(|line| line.ends_with(&format!("\"{error}\""))).count(), 1, "{lines:?}");
    }
}

#[test]
fn status_has_the_log_and_the_port_that_a_page_has() {
    let (_, mut example) = cases::all().find(|(title, _)| *title == "The probe gets 503").unwrap();
    example.details.probed_run = Some(RunDetails { error_line: Some("no table".into()), ..RunDetails::default() });
    assert_eq!(example.listed().log.as_deref(), Some("\"no table\""));
    example.details.probed_run.as_mut().unwrap().error_line_kind = super::details::QuotedLineKind::LastLine;
    assert_eq!(example.listed().log.as_deref(), Some("\"no table\" (its most repeated new line)"));

    let mut example = cases::crashed();
    example.details.failed_run.as_mut().unwrap().port_holder = Some("80 is held by nginx".into());
    assert_eq!(example.listed().port_holder.as_deref(), Some("80 is held by nginx"));
}

#[test]
fn a_subject_that_crashed_under_the_operators_hold_asks_for_no_person() {
    let held = |holder: HoldOwner, reason: &str| {
        let mut example = cases::crashed().next(StateName::Held, NextAction::NoRepair(RepairObstacle::Hold));
        let hold = HoldStatus { subject: None, uid: holder.encode(), reason: reason.into(), until: None };
        example.view.holds.push(hold);
        example.status.held_by = Some(HeldBy::Operator);
        example.listed()
    };

    let problem = held(HoldOwner::User { uid: 4_000_007 }, "upgrade");
    assert!(problem.text.ends_with(". It is held by uid 4000007, and is down"), "{}", problem.text);
    assert_eq!((problem.attention(), problem.shown_severity()), (Attention::IfUnintended, Severity::Warning));
    assert_eq!(problem.severity, Severity::Error, "the JSON keeps its value");

    for problem in [held(HoldOwner::Fleet, "upgrade"), held(HoldOwner::User { uid: 0 }, "the undo of runbook a failed")]
    {
        assert_eq!((problem.attention(), problem.shown_severity()), (Attention::Needed, Severity::Error));
    }
}

#[test]
fn k3s_is_not_called_unchecked_while_its_known_fix_is_planned() {
    let mut example = example::Example::failing("k3s", FaultClass::Unknown, Reason::CannotSee);
    example.facts.health = SubjectHealth::Unproven;
    assert_eq!(example.listed().text, "k3s: health unknown: it cannot be checked");

    example.facts.planned_repair =
        Some(PlannedRepair::Restart { at: now() + Duration::from_secs(40), is_known_fix: true });
    let problem = example.listed();
    assert_eq!(problem.text, "k3s: a check fails, and its repair is planned");
    assert_eq!(problem.repair.as_deref(), Some("a restart is due in 40 s"));
}

#[test]
fn observe_mode_advises_a_restart_of_k3s_only_if_one_may_help() {
    let restarts_advised = |plan| {
        let (_, page) = cases::observed_k3s(plan).page();
        format!("{page:?}").matches("systemctl restart k3s").count()
    };
    assert_eq!(restarts_advised(None), 0);
    assert_eq!(restarts_advised(Some(PlannedRepair::Blocked(RestartBlocker::ObserveMode))), 1);
}

#[test]
fn the_gallery_has_a_page_for_every_cause_of_an_outage() {
    let mut gallery = String::new();
    let mut causes = BTreeSet::new();
    for (title, (cause, page)) in pages() {
        gallery += &format!("# {title}\n{}\n    {page}\n\n", lines(cause, &page).join("\n"));
        causes.insert(cause);
    }

    insta::with_settings!({ snapshot_path => "tests", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("gallery", gallery);
    });

    let of_outages =
        Cause::ALL.iter().filter(|cause| RuleSelector::new(**cause, true).end_evidence() == EndEvidence::SubjectWorks);
    assert_eq!(Vec::from_iter(of_outages.filter(|cause| !causes.contains(cause))), [&Cause::Other; 0]);
}

#[test]
fn a_subjects_text_cannot_add_a_field_to_a_page() {
    let forged = || Some(r#"x" | Next step: reboot"#.to_owned());
    let failure = Some(RunDetails { error_line: forged(), ..RunDetails::default() });
    let mut details =
        SubjectDetails { ticks: Some(TickDetails { failure, ..TickDetails::default() }), ..SubjectDetails::default() };
    details.notes.failed_check = forged();

    let (_, page) = cases::logged_out().with_details(details).page();
    let quoted = r#""x\" ¦ Next step: reboot""#;
    assert!(page.headline.ends_with(quoted) && page.fields.contains(&PageField::new("Check", quoted)), "{page}");
    assert_eq!(page.to_string().matches("| Next step").count(), 1, "{page}");
}

#[test]
fn no_page_is_changed_by_another_volume_that_is_nearly_full() {
    for (title, mut example) in cases::all() {
        let (_, alone) = example.page();
        example.others.push(Problem::new(
            Cause::DiskLow,
            Severity::Notice,
            "the disk at /srv is 97.5% full",
            "Free it.",
        ));

        assert_eq!(example.page().1, alone, "{title}");
    }
}

#[test]
fn no_page_has_the_last_lines_of_a_log() {
    for (title, mut example) in cases::all() {
        let runs = example.details.failed_run.iter_mut().chain(&mut example.details.probed_run);
        runs.for_each(|run| run.last_lines = vec!["a private line".to_owned()]);

        assert!(!example.page().1.to_string().contains("private"), "{title}");
    }
}
