//! The figures below the status page's headline: the personas' health, the vendors that can vote, and whether repairs run.

use super::NodeOverview;
use crate::health::Health;
use crate::site::is_declared_stopped;
use serde::Serialize;
use zeta_bft_causes::RepairLimit;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

/// A tile counts the subjects if there are more than it has room to name.
const MAX_NAMES: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Tile {
    pub label: &'static str,
    pub value: String,
    pub note: Option<String>,
}

/// The node's tiles. Without the warden there are none, because no vote counts.
pub fn summary_tiles(overview: &NodeOverview) -> Vec<Tile> {
    if !overview.view.verified {
        return Vec::new();
    }
    personas_tile(&overview.view).into_iter().chain([vendors_tile(overview), repairs_tile(overview)]).collect()
}

/// Counts the personas by their health, such as `2 ok, 1 unknown`. `None` if no persona should run.
fn personas_tile(view: &QuorumView) -> Option<Tile> {
    let personas =
        view.subjects.iter().filter(|subject| subject.kind == KindName::Persona && !is_declared_stopped(subject));
    let healths: Vec<_> = personas.map(|persona| persona.assessment().health).collect();

    let count_text = |health: &Health| {
        let count = healths.iter().filter(|other| *other == health).count();
        (count > 0).then(|| format!("{count} {}", health.as_str()))
    };
    let value = Health::ALL.iter().filter_map(count_text).reduce(|all, next| format!("{all}, {next}"))?;
    Some(Tile { label: "Personas", value, note: None })
}

fn vendors_tile(NodeOverview { view, counts, .. }: &NodeOverview) -> Tile {
    let outlook = match view.spare_votes() {
        ..0 => String::new(),
        0 => ", so none may drop out".to_owned(),
        spare => format!(", so {spare} may drop out"),
    };

    Tile {
        label: "Vendors that can vote",
        value: format!("{} of {}", view.vendors_live, counts.vendors),
        note: Some(format!("a repair needs {}{outlook}", view.threshold)),
    }
}

/// Says whether a fault would be repaired now, and if not, why.
fn repairs_tile(NodeOverview { view, problems, .. }: &NodeOverview) -> Tile {
    let node_problems = problems.iter().filter(|problem| problem.subject.is_none());
    let limit = if view.mode == Mode::Observe {
        Some(RepairLimit::Off("the mode is observe"))
    } else {
        node_problems.filter_map(|problem| problem.cause.repair_limit()).min()
    };

    let is_left_out = |subject: &&SubjectView| {
        let is_held = view.holds.iter().any(|hold| hold.subject.as_ref() == Some(&subject.name));
        is_held || subject.held_by.is_some() || subject.margin < 0
    };
    let left_out: Vec<_> = view.subjects.iter().filter(is_left_out).map(|subject| subject.name.as_str()).collect();

    let (value, note) = match (limit, left_out.len()) {
        (Some(RepairLimit::Off(why)), _) => ("off", Some(why.to_owned())),
        (Some(RepairLimit::NotKnownYet), _) => ("not known yet", Some("the warden is starting".to_owned())),
        (Some(RepairLimit::CrashesOnly), _) => ("limited", Some("only crashes are repaired".to_owned())),
        (Some(RepairLimit::NoFleetSlots), _) => ("limited", Some("the fleet's circuit breaker has tripped".to_owned())),
        (None, 0) => ("on", None),
        (None, 1..=MAX_NAMES) => ("limited", Some(format!("not for {}", left_out.join(", ")))),
        (None, count) => ("limited", Some(format!("not for {count} subjects"))),
    };
    Tile { label: "Repairs", value: value.to_owned(), note }
}
