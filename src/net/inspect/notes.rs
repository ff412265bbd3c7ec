//! The `notes` of a view: one sentence for each thing that is wrong with the committee.

use super::health::{self, Health};
use super::wording::{self, span, votes_missing};
use crate::protocol::policy::Mode;
use crate::protocol::types::Timestamp;
use crate::protocol::view::WardenView;
use crate::wire::v1::{HoldView, PersonaView, QuorumView, SubjectView};
use std::collections::BTreeSet;
use std::time::Duration;

/// The notes on `view`, which was made from `facts` at `now`. `disk_trouble`: the journal's disk failed, and not the journal.
pub(super) fn of(view: &QuorumView, facts: &WardenView, disk_trouble: bool, now: Timestamp) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(damage) = &facts.journal_damage {
        notes.push(format!("all repairs are paused because the journal is unusable: {damage}"));
    }
    if facts.journal_damage.is_some() && !disk_trouble {
        notes.push(
            "restore the journal from a backup and restart the warden. Without a backup: stop the committee, move the journal, \
             roster and warden key away, and run `zeta-bft init` or `up`. That resets budgets and quarantines"
                .into(),
        );
    }
    if view.vendors_live < view.threshold {
        let vendors = view.personas.iter().map(|persona| &persona.vendor).collect::<BTreeSet<_>>().len();
        notes.push(format!(
            "no quorum: {} of {vendors} vendors live, {} must agree; nothing is repaired",
            view.vendors_live, view.threshold
        ));
    }
    if let Some((until, cause)) = facts.frozen_until {
        let cause = match cause {
            "mass_accusation" => "most subjects are reported down at once",
            "mutual_accusation" => "two vendors report each other as broken",
            _ => "the warden has just started or resumed",
        };
        notes.push(format!("only crashes are repaired for the next {}: {cause}", span(until.saturating_since(now))));
    }
    notes.extend(view.personas.iter().flat_map(of_agent));
    notes.extend(view.holds.iter().map(of_hold));
    notes.extend(view.subjects.iter().flat_map(|subject| of_subject(view, subject)));
    if view.mode == Mode::Observe.as_str() {
        notes.push("mode observe: faults are recorded but not repaired".to_owned());
    }
    if view.drill {
        notes.push("drill: repair budgets and cool-downs are disabled".to_owned());
    }
    if !view.isolation {
        notes.push("isolation off: personas share a user, and one could stop another or read its key".to_owned());
    }
    notes
}

pub(crate) fn of_hold(hold: &HoldView) -> String {
    let what = hold.subject.as_deref().unwrap_or("everything");
    let until = hold.until.as_deref().unwrap_or("released");
    format!("{what} is held by {} until {until}: {}", super::wording::holder(hold), hold.reason)
}

pub(crate) fn of_agent(persona: &PersonaView) -> Vec<String> {
    let (name, mut notes) = (&persona.persona, Vec::new());
    if persona.quarantined {
        notes.push(format!(
            "{name} has no vote: its agent signed two conflicting statements. Investigate, then `zeta-bft readmit {name}`"
        ));
    }
    if persona.policy_matches == Some(false) {
        notes.push(format!("{name} has no vote: its agent and the warden loaded different rosters or configurations"));
    }
    match (persona.live || persona.quarantined, &persona.session, persona.heartbeat_age_ms) {
        (true, ..) => {}
        (false, None, _) => notes.push(format!("{name} has no session: its agent is not connected")),
        (false, Some(_), None) => notes.push(format!("{name}: no heartbeat from its agent yet")),
        (false, Some(_), Some(ms)) => {
            notes.push(format!("{name}: no heartbeat from its agent for {}", span(Duration::from_millis(ms))));
        }
    }
    notes
}

pub(crate) fn of_subject(view: &QuorumView, subject: &SubjectView) -> Vec<String> {
    let (name, found) = (&subject.name, health::assess(view, subject));
    let health = (found.health != Health::Ok).then(|| wording::headline(subject, found));
    // Holds and the journal have their own notes.
    let noted = matches!(subject.held_by.as_deref(), Some("operator" | "journal"));
    let repair = wording::repair(subject, view.threshold as usize, view.mode == Mode::Observe.as_str());
    let repair = repair.filter(|_| !noted).map(|repair| format!("{name}: {repair}"));
    let margin =
        (subject.margin < 0).then(|| format!("{name} cannot be repaired now: {}", votes_missing(subject.margin)));
    [health, repair, margin].into_iter().flatten().collect()
}
