//! Picks what a quorum of vendors reports about k3s or a probed unit.
//!
//! These reports hold commands for the operator to run as root, so no single vendor may choose them.

use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_k3s::changes::Changes;
use zeta_bft_net::v1::{LookView, QuorumView};
use zeta_bft_status::agreement;
use zeta_bft_status::health::{Assessment, Health};
use zeta_bft_untrusted as untrusted;

/// The k3s rule for a certificate that is not yet valid. It shares its reason with faults that a change can cause.
const CLOCK_BEHIND: &str = "clock-behind";

/// One of the reports that are `alike` and come from a quorum. It is the one whose evidence most vendors share.
pub(super) fn agreed<'a>(
    view: &QuorumView,
    looks: &'a [LookView],
    alike: impl Fn(&LookView, &LookView) -> bool,
) -> Option<&'a LookView> {
    let with_vendor = |look: &'a LookView| {
        let author = view.personas.iter().find(|agent| agent.persona == look.persona && !agent.quarantined)?;
        Some((author.vendor.as_str(), look))
    };
    let reports: Vec<_> = looks.iter().filter_map(with_vendor).collect();

    let group = agreement::agreed(&reports, view.threshold as usize, alike)?;
    agreement::largest_group(&group, |one, other| one.seen == other.seen).last().map(|(_, look)| *look)
}

/// Whether undoing a change could help. It cannot if k3s answers, or if the host's clock, network or disk is at fault.
pub(super) fn may_go_back(view: &QuorumView, found: Assessment, looks: &[LookView]) -> bool {
    let look = agreed(view, looks, |one, other| one.row == other.row);
    found.health != Health::Ok
        && !matches!(found.reason, Some(Reason::HostInDoubt | Reason::DiskFull))
        && look.is_none_or(|look| look.row != CLOCK_BEHIND && look.fault_class.is_some())
}

/// What changed in k3s since it was last stable, and how to undo it.
pub(super) fn changes(view: &QuorumView, entries: &[LookView]) -> Option<Changes> {
    let entry = agreed(view, entries, |one, other| one.says == other.says && one.seen == other.seen)?;
    Some(Changes { what: untrusted::line(&entry.says), way_back: untrusted::line(&entry.seen) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::v1::PersonaView;

    #[test]
    fn two_personas_of_one_vendor_cannot_choose_the_undo_command() {
        let agents =
            [("a1", "a", "forged"), ("a2", "a", "forged"), ("b", "b", "undo\x1b[2J"), ("c", "c", "undo\x1b[2J")];
        let personas = agents.map(|(persona, vendor, _)| PersonaView {
            persona: persona.into(),
            vendor: vendor.into(),
            ..PersonaView::default()
        });
        let entries = agents.map(|(persona, _, seen)| LookView {
            persona: persona.into(),
            seen: seen.into(),
            ..LookView::default()
        });
        let view = QuorumView { threshold: 2, personas: personas.into(), ..QuorumView::default() };

        assert_eq!(changes(&view, &entries[..3]), None);
        assert_eq!(changes(&view, &entries).unwrap().way_back, "undo");
    }
}
