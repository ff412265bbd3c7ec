//! Units of many shapes side by side on one node, judged by one rule: each is working, held or paged.
//!
//! `ZETA_BFT_CLOCK` and `ZETA_BFT_ALL_STARTS` select the run; see tests/README.md.

use serde_json::json;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::outcomes::setting;
use testkit::system::outcomes::shapes::events::{Entry, Event, NODE};
use testkit::system::outcomes::shapes::judge::{Judge, Kind};
use testkit::system::outcomes::shapes::{Outcome, Run, Settings};
use testkit::system::stage::Stage;

super::tests! {
    units_of_every_shape_are_working_held_or_paged,
    the_judge_of_shapes_reports_each_kind_of_violation,
}

const SHORT_CLOCK: u64 = 30;

fn units_of_every_shape_are_working_held_or_paged(stage: &'static Stage) -> Result<(), Unavailable> {
    let clock = setting("ZETA_BFT_CLOCK", SHORT_CLOCK);
    assert!((SHORT_CLOCK..=300).contains(&clock), "ZETA_BFT_CLOCK is {clock}; expected {SHORT_CLOCK} to 300");
    let settings = Settings { clock: Duration::from_secs(clock), all_starts: setting("ZETA_BFT_ALL_STARTS", 0) == 1 };
    let name = format!("shapes-{clock}s-debian{}", stage.release.number());
    let directory = testkit::scratch().join("outcomes").join(&name);

    let mut run = Run::boot(stage, settings)?;
    run.play()?;
    let Outcome { timeline, violations, errors } = run.finish(&directory)?;
    println!("{name}: logs are in {}", directory.display());

    // Print only the subjects that have a violation. The saved timeline has all.
    let is_wanted = |entry: &&Entry| {
        let has_violation = violations.iter().any(|violation| violation.subject == entry.subject);
        (has_violation || entry.subject == NODE) && !matches!(entry.event, Event::Status(_))
    };
    if !violations.is_empty() {
        timeline.iter().filter(is_wanted).for_each(|entry| println!("{entry}"));
    }

    let failures: Vec<_> = violations.iter().map(ToString::to_string).chain(errors).collect();
    assert!(failures.is_empty(), "{name}:\n{}", failures.join("\n"));
    Ok(())
}

/// The events are constructed, ten seconds apart.
fn the_judge_of_shapes_reports_each_kind_of_violation(_: &'static Stage) -> Result<(), Unavailable> {
    use Kind::{Harm, History, Noise, Resolution, Silence, Status, Wording};

    for (story, expected) in [
        ("db fails; PAGE db down; db starts; db works; RESOLVED db", &[][..]),
        ("db fails", &[Silence]),
        ("db fails; db starts; db fails; db starts; db fails; db starts; db works", &[Silence]),
        ("db needs-no-page; db fails", &[]),
        ("db needs-no-page; db fails; db needs-page", &[Silence]),
        ("db fails; PAGE db down; RESOLVED db", &[Resolution]),
        ("db fails; PAGE db down; db works", &[Resolution]),
        ("db fails; PAGE db down; STATUS; STATUS; STATUS; STATUS", &[Status]),
        ("db fails; PAGE db down; STATUS; STATUS; STATUS; STATUS; db starts; db works; RESOLVED db", &[Status]),
        ("lior/agent fails; db fails; PAGE node lior's agent leaves db unseen", &[]),
        ("lior/agent fails; db fails; PAGE node lior's agent leaves old-db unseen", &[Silence]),
        ("lior/agent fails; PAGE lior/agent down; PAGE db unseen", &[Noise]),
        ("db exits; db starts; db works", &[Harm]),
        ("db must-not-start held; db fails; db starts; db works", &[Harm]),
        ("db needs-no-page; db fails; PAGE db down", &[Noise]),
        ("db page-must-say disk; db fails; PAGE db down", &[Wording]),
        ("db history-must-say ok", &[History]),
    ] {
        let lines = ["db works", "node gets-faults"].into_iter().chain(story.split("; "));
        let timeline: Vec<_> = (0..).step_by(10).map(Duration::from_secs).zip(lines).map(constructed).collect();
        let judge = Judge::of(&timeline, Duration::from_secs(SHORT_CLOCK), Duration::from_secs(3600));

        let history = [json!({"subject": "db", "outcome": "failed"})];
        let found: Vec<_> = judge.finish(&timeline, &history).iter().map(|violation| violation.kind).collect();
        assert_eq!(found, expected, "{story}");
    }
    Ok(())
}

fn constructed((at, line): (Duration, &str)) -> Entry {
    match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["PAGE", subject, text] => Entry::from_webhook(at, &json!({"subject": subject, "text": text})),
        ["RESOLVED", subject] => Entry::from_webhook(at, &json!({"subject": subject, "status": "resolved"})),
        ["STATUS"] => Entry::from_status(at, &json!({"status": "healthy"})),
        _ => Entry::parse(at, line),
    }
}
