//! The fleet view for a terminal.

use crate::format_age;
use crate::status::K3sStatus;
use crate::view::{FleetView, NodeView};
use zeta_bft_cli::terminal::Terminal;
use zeta_bft_host::clock;
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_untrusted as untrusted;

const HEADER: [&str; 8] = ["NODE", "HEALTH", "K3S", "POSTS", "MODE", "VERSION", "LAST REPAIR", "AGE"];
/// The maximum length of a cell. Cells hold text from other nodes, which could be of any length.
const MAX_CELL: usize = 64;

/// Formats the view as a summary line, a table with one row per node, and remarks.
pub(crate) fn render(view: &FleetView, terminal: Terminal) -> String {
    let enrolled: Vec<_> = view.nodes.iter().filter(|node| node.enrolled).collect();
    let healthy = enrolled.iter().filter(|node| node.is_healthy()).count();
    let cluster = &view.cluster;
    let status = terminal.paint_status_word(view.status.as_str());
    let summary = format!("fleet {cluster}: {status}; {healthy} of {} nodes healthy", enrolled.len());

    let rows: Vec<_> =
        [HEADER.map(str::to_owned)].into_iter().chain(view.nodes.iter().map(node_row)).map(Vec::from).collect();
    let remarks: String = remark_lines(view).iter().map(|remark| untrusted::safe_line(remark) + "\n").collect();
    format!("{}\n\n{}\n{}", terminal.wrap_lines(&summary), terminal.table(&rows), terminal.wrap_lines(&remarks))
}

/// The cells of a node's row, in the order of [`HEADER`]. They are shortened and limited to printable ASCII.
fn node_row(node: &NodeView) -> [String; 8] {
    let repair = node.last_repair.as_ref().map(|repair| {
        let ago = parse_unix_ms(&repair.at)
            .map(|at| format!(", {} ago", format_age(at, clock::unix_ms())))
            .unwrap_or_default();
        // Show "ran" instead of "ok", because a receipt does not say whether the step helped.
        let outcome = if repair.outcome == "ok" { "ran" } else { &repair.outcome };
        format!("{} {}: {outcome}{ago}", repair.action, repair.subject)
    });

    let cells = [
        Some(node.node.clone()),
        Some(node.health.to_owned()),
        node.k3s.as_ref().map(k3s_cell),
        node.posts.map(|posts| format!("{}/{}", posts.staffed, posts.count)),
        node.mode.clone(),
        node.version.clone(),
        repair,
        node.age_ms.map(|ms| format_age(0, ms)),
    ];

    let printable = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    cells.map(|cell| match cell {
        Some(text) => text.chars().take(MAX_CELL).map(printable).collect(),
        None => "-".to_owned(),
    })
}

fn k3s_cell(k3s: &K3sStatus) -> String {
    let doing = if k3s.waiting_for_slot {
        ", waiting for a slot"
    } else if k3s.restarting {
        ", restarting"
    } else {
        ""
    };
    format!("{} {}{doing}", k3s.group, k3s.health)
}

/// The lines below the table: etcd's members, the slots, the hold, the circuit breaker and all notes.
fn remark_lines(view: &FleetView) -> Vec<String> {
    let members = &view.etcd.members;
    let up = view.etcd.up_count();
    let states =
        members.iter().map(|member| format!("{} {}", member.label(), if member.healthy { "up" } else { "down" }));
    let states = states.collect::<Vec<_>>().join(", ");
    let mut remarks = vec![format!("etcd: {up} of {} members up ({states})", members.len())];

    for slot in &view.slots {
        remarks.push(match (&slot.node, &slot.episode, slot.age_ms) {
            (Some(node), Some(episode), Some(ms)) => {
                format!("slot {}: held by {node} for {} (episode {episode})", slot.slot, format_age(0, ms))
            }
            _ => format!("slot {}: its value is unreadable; free it with `zeta-bft fleet unlock`", slot.slot),
        });
    }
    if view.slots.is_empty() {
        remarks.push("slots: all free".to_owned());
    }

    if let Some(hold) = &view.hold {
        let until = hold.until.as_deref().unwrap_or("`zeta-bft fleet release`");
        remarks.push(format!("on hold until {until}, set on {}: {}", hold.by, hold.reason));
    }
    if let Some(breaker) = &view.breaker {
        remarks.push(format!(
            "circuit breaker tripped at {}: {}. Reset it with `zeta-bft fleet resume`",
            breaker.since, breaker.reason
        ));
    }

    for node in &view.nodes {
        if let Some(note) = &node.note {
            remarks.push(format!("{}: {}", node.node, note));
        }
    }
    remarks.extend(view.notes.iter().cloned());
    remarks
}
