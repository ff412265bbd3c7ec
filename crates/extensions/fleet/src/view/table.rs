//! The fleet view for a terminal.

use crate::age;
use crate::status::K3s;
use crate::view::{FleetView, NodeView};
use zeta_bft_cli::terminal::Terminal;
use zeta_bft_host::clock;
use zeta_bft_host::dates::unix_ms;
use zeta_bft_untrusted as untrusted;

const HEADER: [&str; 8] = ["NODE", "HEALTH", "K3S", "POSTS", "MODE", "VERSION", "LAST REPAIR", "AGE"];
/// The maximum length of a cell. Cells hold text from other nodes, which could be of any length.
const MAX_CELL: usize = 64;

pub(crate) fn render(view: &FleetView, terminal: Terminal) -> String {
    let enrolled: Vec<_> = view.nodes.iter().filter(|node| node.enrolled).collect();
    let healthy = enrolled.iter().filter(|node| node.is_healthy()).count();
    let cluster = &view.cluster;
    let status = terminal.word(view.status.as_str());
    let summary = format!("fleet {cluster}: {status}; {healthy} of {} nodes healthy", enrolled.len());
    let rows: Vec<_> =
        [HEADER.map(str::to_owned)].into_iter().chain(view.nodes.iter().map(row)).map(Vec::from).collect();
    let remarks: String = remarks(view).iter().map(|remark| untrusted::line(remark) + "\n").collect();
    format!("{}\n\n{}\n{}", terminal.fit(&summary), terminal.table(&rows), terminal.fit(&remarks))
}

fn row(node: &NodeView) -> [String; 8] {
    let repair = node.last_repair.as_ref().map(|repair| {
        let ago = unix_ms(&repair.at).map(|at| format!(", {} ago", age(at, clock::unix_ms()))).unwrap_or_default();
        // Show "ran" instead of "ok", because a receipt does not say whether the step helped.
        let outcome = if repair.outcome == "ok" { "ran" } else { &repair.outcome };
        format!("{} {}: {outcome}{ago}", repair.action, repair.subject)
    });
    let cells = [
        Some(node.node.clone()),
        Some(node.health.to_owned()),
        node.k3s.as_ref().map(k3s),
        node.posts.map(|posts| format!("{}/{}", posts.staffed, posts.count)),
        node.mode.clone(),
        node.version.clone(),
        repair,
        node.age_ms.map(|ms| age(0, ms)),
    ];
    let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    cells.map(|cell| cell.map_or("-".to_owned(), |text| text.chars().take(MAX_CELL).map(printable).collect()))
}

fn k3s(k3s: &K3s) -> String {
    let doing = match (k3s.waiting_for_slot, k3s.restarting) {
        (true, _) => ", waiting for a slot",
        (false, true) => ", restarting",
        (false, false) => "",
    };
    format!("{} {}{doing}", k3s.group, k3s.health)
}

fn remarks(view: &FleetView) -> Vec<String> {
    let members = &view.etcd.members;
    let up = view.etcd.up();
    let states =
        members.iter().map(|member| format!("{} {}", member.label(), if member.healthy { "up" } else { "down" }));
    let states = states.collect::<Vec<_>>().join(", ");
    let mut remarks = vec![format!("etcd: {up} of {} members up ({states})", members.len())];

    for slot in &view.slots {
        remarks.push(match (&slot.node, &slot.episode, slot.age_ms) {
            (Some(node), Some(episode), Some(ms)) => {
                format!("slot {}: held by {node} for {} (episode {episode})", slot.slot, age(0, ms))
            }
            _ => format!("slot {}: its value is unreadable; free it with `zeta-bft fleet unlock`", slot.slot),
        });
    }
    if view.slots.is_empty() {
        remarks.push("slots: all free".to_owned());
    }

    remarks.extend(view.hold.iter().map(|hold| {
        let until = hold.until.as_deref().unwrap_or("`zeta-bft fleet release`");
        format!("on hold until {until}, set on {}: {}", hold.by, hold.reason)
    }));
    remarks.extend(view.breaker.iter().map(|breaker| {
        format!(
            "circuit breaker tripped at {}: {}. Reset it with `zeta-bft fleet resume`",
            breaker.since, breaker.reason
        )
    }));

    remarks.extend(view.nodes.iter().filter_map(|node| Some(format!("{}: {}", node.node, node.note.as_ref()?))));
    remarks.extend(view.notes.iter().cloned());
    remarks
}
