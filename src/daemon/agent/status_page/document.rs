//! Builds `/status.json`. Its only reader is `assets/status.js`, which declares the same shape.
//!
//! Health and sentences come from [`crate::net::inspect`], as in `quorum`. Every string is masked on the way out.

use super::sources::Facts;
use super::tick_log::Ticks;
use crate::net::inspect::health::{self, Health};
use crate::net::inspect::{staffing, wording};
use crate::posts::layout;
use crate::posts::status::{self, Summary};
use crate::protocol::evidence::{FaultClass, Reason, TickEnd};
use crate::protocol::policy::Mode;
use crate::protocol::types::Timestamp;
use crate::sys::{clock, untrusted};
use crate::wire::v1::{HistoryEntry, SubjectView};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Reads the posts' files, so it may block.
pub(super) fn build(mut facts: Facts) -> Value {
    let count = layout::count(&facts.policy);
    let staffing = (count > 0).then(|| status::summary(&facts.paths, count));
    if let Some(summary) = staffing {
        staffing::apply(summary, &mut facts.view);
    }
    let (facts, view) = (&facts, &facts.view);
    let subjects: Vec<_> = view.subjects.iter().map(|view| subject(facts, view)).collect();
    let agents = view
        .personas
        .iter()
        .map(|agent| json!({ "name": agent.persona, "vendor": agent.vendor, "votes": health::can_vote(agent) }));
    let mut document = json!({
        "node": view.node,
        "agent": facts.agent.as_str(),
        "version": env!("CARGO_PKG_VERSION"),
        "at_ms": clock::unix_ms(),
        "status": if view.verified { view.status.as_str() } else { "unverified" },
        "warden_problem": facts.warden_problem,
        "mode": view.mode,
        "vendors": view.personas.iter().map(|agent| &agent.vendor).collect::<BTreeSet<_>>().len(),
        "vendors_live": view.vendors_live,
        "threshold": view.threshold,
        "margin": view.margin,
        "notes": view.notes.iter().filter(|note| !subjects.iter().any(|subject| repeats(note, subject))).collect::<Vec<_>>(),
        "agents": agents.collect::<Vec<_>>(),
        "subjects": subjects,
        "repairs": facts.repairs.as_ref().map(|repairs| repairs.iter().map(repair).collect::<Vec<_>>()),
        "posts": staffing.map(|summary| posts(facts, summary)),
        "fleet": facts.fleet.as_ref().map(fleet),
    });
    mask(&mut document);
    document
}

fn subject(facts: &Facts, subject: &SubjectView) -> Value {
    let view = &facts.view;
    let found = health::assess(view, subject);
    let verdicts = view.personas.iter().map(|agent| {
        let said = subject.verdicts.iter().find(|said| said.persona == agent.persona)?;
        let reported = health::reported(subject, said);
        Some(json!({
            "health": reported.as_str(),
            "word": wording::verdict(reported, said),
            "cause": Reason::from_word(&said.reason).filter(|_| reported != Health::Ok).map(wording::cause),
        }))
    });
    let ticks = facts.ticks.iter().find(|(name, _)| name.as_str() == subject.name).map(|(_, ticks)| ticks);
    // Without the warden, the repair state and any advice that rests on it are out of date.
    let repair = wording::repair(subject, view.threshold as usize, view.mode == Mode::Observe.as_str());
    let next_step = facts.options.next_step.filter(|_| view.verified);
    let has_process = subject.pid.is_some() || !view.verified;
    // A hold and a journal problem have one note each, however many subjects they cover.
    let noted = matches!(subject.held_by.as_deref(), Some("operator" | "journal"));
    json!({
        "name": subject.name,
        "needs_attention": found.health != Health::Ok || (view.verified && repair.is_some() && !noted),
        "health": found.health.as_str(),
        "headline": wording::headline(subject, found),
        "state": view.verified.then(|| wording::repair_state(subject)),
        "budget": view.verified.then_some(subject.budget),
        "repair": repair.filter(|_| view.verified),
        "error_line": ticks.filter(|_| found.health != Health::Ok && has_process).and_then(|ticks| ticks.error_line.as_ref()),
        "next_step": next_step.and_then(|next_step| next_step(&facts.paths, &facts.policy, view, subject)),
        "verdicts": verdicts.collect::<Vec<_>>(),
        "ticks": ticks.map(|ticks| tick_lane(facts.now, ticks, has_process)),
    })
}

/// Whether a note says only what the subject's own entry says.
fn repeats(note: &str, subject: &Value) -> bool {
    let about_it = subject["name"].as_str().and_then(|name| note.strip_prefix(name)?.strip_prefix(": "));
    subject["headline"] == note || about_it.is_some_and(|rest| subject["repair"] == rest)
}

fn tick_lane(now: Timestamp, ticks: &Ticks, has_process: bool) -> Vec<Value> {
    let age_ms = |at| now.saturating_since(at).as_millis() as u64;
    let finished = |tick: &TickEnd| {
        let result = match tick.fault {
            None => Health::Ok,
            Some(FaultClass::Environment) => Health::Blocked,
            Some(_) => Health::Failing,
        };
        let cause = match (tick.reason, tick.exit_code) {
            (Reason::TickFailed, Some(code)) => format!("exit status {code}"),
            (reason, _) => wording::cause(reason).to_owned(),
        };
        json!({
            "number": tick.number,
            "age_ms": age_ms(tick.began_at),
            "duration_ms": u64::try_from(tick.duration.as_millis()).unwrap_or(u64::MAX),
            "result": result.as_str(),
            "cause": tick.fault.map(|_| cause),
        })
    };
    let running = |at| json!({ "number": 0, "age_ms": age_ms(at), "duration_ms": age_ms(at), "result": "running", "cause": null });
    ticks.finished.iter().map(finished).chain(ticks.running_since.filter(|_| has_process).map(running)).collect()
}

fn repair(entry: &HistoryEntry) -> Value {
    json!({
        "at": entry.at,
        "subject": entry.subject,
        "action": entry.action,
        "fault_class": entry.fault_class,
        "outcome": wording::outcome(entry.outcome.as_deref().unwrap_or("unknown")),
        "episode": entry.episode,
        "voters": entry.voters,
    })
}

fn posts(facts: &Facts, summary: Summary) -> Value {
    let rows = status::board(&facts.paths, layout::count(&facts.policy)).map(|board| board.posts).unwrap_or_default();
    json!({ "summary": summary.to_string(), "rows": rows })
}

fn fleet(answer: &Result<Vec<u8>, String>) -> Value {
    let view = answer.as_ref().map_err(String::clone);
    view.and_then(|json| serde_json::from_slice(json).map_err(|error| error.to_string())).unwrap_or_else(|problem| {
        json!({ "problem": format!("the fleet process does not answer: {problem}. Check zeta-bft-fleet.service.") })
    })
}

fn mask(value: &mut Value) {
    match value {
        Value::String(text) => *text = untrusted::line(text),
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => fields.values_mut().for_each(mask),
        _ => {}
    }
}
