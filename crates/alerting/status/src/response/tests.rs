//! The gallery: a whole page for each cause and each kind of next repair. The facts and details are constructed. The
//! alerter picks each page's cause and time.
//!
//! After a change, run this test with `INSTA_UPDATE=always`, and read `tests/gallery.snap` as if it had just woken you.

mod cases;
mod example;
mod excuses;
mod of_node;

use crate::page_text::{Field, SEPARATOR};
use crate::problems::{Kind, Problem, Severity};
use crate::response::details::{Details, Run, Ticks};
use std::collections::BTreeSet;
use zeta_bft_alerter::rules::{Case, End};
use zeta_bft_core::protocol::warden::PageCause;

#[test]
fn the_gallery_has_a_page_for_every_cause_of_an_outage() {
    let mut gallery = String::new();
    let mut causes = BTreeSet::new();
    let of_subjects = cases::all().chain(excuses::outages()).map(|(title, example)| (title, example.page()));
    for (title, (cause, page)) in of_subjects.chain(of_node::pages()) {
        gallery += &format!("# {title} ({cause})\n{}\n\n", page.to_string().replace(SEPARATOR, "\n  "));
        causes.insert(cause);
    }

    insta::with_settings!({ snapshot_path => "tests", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("gallery", gallery);
    });

    let of_outages = PageCause::ALL.iter().filter(|cause| Case::of(**cause, true).end() == End::SubjectWorks);
    assert_eq!(Vec::from_iter(of_outages.filter(|cause| !causes.contains(cause))), [&PageCause::Other; 0]);
}

#[test]
fn a_subjects_text_cannot_add_a_field_to_a_page() {
    let forged = || Some(r#"x" | Next step: reboot"#.to_owned());
    let failure = Some(Run { error_line: forged(), ..Run::default() });
    let mut details = Details { ticks: Some(Ticks { failure, ..Ticks::default() }), ..Details::default() };
    details.notes.failed_check = forged();

    let (_, page) = cases::logged_out().with_details(details).page();
    let quoted = r#""x\" ¦ Next step: reboot""#;
    assert!(page.headline.ends_with(quoted) && page.fields.contains(&Field::new("Check", quoted)), "{page}");
    assert_eq!(page.to_string().matches("| Next step").count(), 1, "{page}");
}

#[test]
fn no_page_is_changed_by_another_volume_that_is_nearly_full() {
    for (title, mut example) in cases::all() {
        let (_, alone) = example.page();
        example.others.push(Problem::new(
            Kind::DiskLow,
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
