//! The status page's bars and its list of outages and boots, from the warden's record of outages.

use serde_json::{Value, json};
use zeta_bft_core::protocol::policy::{KindName, Policy};
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_outages::Boot;
use zeta_bft_outages::{OutageRecord, RecordedOutage, RecordedRepair, SubjectHistory, UptimeState};

/// The period that the status page's longest bar covers.
const SHOWN_PERIOD_MS: u64 = 30 * 24 * 3_600_000;
/// How much of the log before and after an outage its command shows.
const LOG_MARGIN_MS: u64 = 60_000;

/// A bar for each persona, service and k3s, and for each agent that had an outage. A persona that is off on purpose has
/// none. `None` if the warden has published no record.
pub(super) fn uptime_bars(paths: &Paths, policy: &Policy, view: &QuorumView, now_ms: u64) -> Option<Vec<Value>> {
    let record = zeta_bft_published::outages::read_published(paths)?;
    let is_current = view.verified && record.is_current(now_ms);
    let until_ms = if is_current { now_ms } else { record.alive_ms };
    let from_ms = now_ms.saturating_sub(SHOWN_PERIOD_MS);

    let unrecorded = SubjectHistory::default();
    let bar = |subject: &SubjectView| {
        let history = record.subjects.get(&subject.name).unwrap_or(&unrecorded);
        let outages = history.incidents_since(from_ms, until_ms);
        let is_agent = subject.kind == KindName::Agent;
        if (is_agent && outages.is_empty()) || zeta_bft_status::site::is_declared_stopped(subject) {
            return None;
        }

        let configured = policy.subjects.iter().find(|(name, _)| name.as_str() == subject.name);
        let unit = configured.filter(|_| has_systemd_journal(paths)).map(|(_, configured)| configured.unit.as_str());
        Some(json!({
            "name": subject.name,
            "is_agent": is_agent,
            "state": if is_current { history.state } else { UptimeState::Unseen },
            "health": subject.assessment().health.as_str(),
            "periods": history.periods(from_ms, until_ms),
            "outages": outages.iter().map(|outage| outage_json(&record, history, outage, unit)).collect::<Vec<_>>(),
            "repairs": history.repairs.iter().filter(|repair| repair.at_ms >= from_ms).map(repair_json).collect::<Vec<_>>(),
        }))
    };
    Some(view.subjects.iter().filter_map(bar).collect())
}

/// The node's reboots within the longest bar, oldest first.
pub(super) fn recent_boots(paths: &Paths, now_ms: u64) -> Vec<Value> {
    let describe = |boot: &Boot| {
        json!({
            "at_ms": boot.at_ms,
            "is_unclean": boot.is_unclean,
            "text": zeta_bft_status::problems::boots::boot_text(boot),
            "command": has_systemd_journal(paths).then(|| format!("journalctl -r -n 100 --until {}", journal_time(boot.at_ms))),
        })
    };

    let boots = zeta_bft_published::outages::read_published(paths).unwrap_or_default().boots;
    boots.iter().filter(|boot| boot.at_ms >= now_ms.saturating_sub(SHOWN_PERIOD_MS)).map(describe).collect()
}

fn outage_json(record: &OutageRecord, subject: &SubjectHistory, outage: &RecordedOutage, unit: Option<&str>) -> Value {
    json!({
        "start_ms": outage.start_ms,
        "end": outage.end,
        "down_ms": outage.down_ms,
        "count": outage.count(),
        "cause": zeta_bft_status::span::cause_text(outage),
        "paged": outage.paged,
        "repairs": subject.repair_summary(outage),
        "spans_reboot": record.had_reboot_during(outage),
        "command": unit.map(|unit| journalctl_command(unit, outage)),
    })
}

fn repair_json(repair: &RecordedRepair) -> Value {
    let text = format!("{}: {}", repair.action, repair.result.text());
    json!({ "at_ms": repair.at_ms, "result": repair.result, "text": text })
}

fn has_systemd_journal(paths: &Paths) -> bool {
    ServiceManager::for_paths(paths) == ServiceManager::Systemd
}

fn journalctl_command(unit: &str, outage: &RecordedOutage) -> String {
    // The backslash is the only character of a unit's name that a shell would change.
    let unit = unit.replace('\\', r"\\");
    let since = journal_time(outage.start_ms.saturating_sub(LOG_MARGIN_MS));
    let until = outage.end.map(|end| format!(" --until {}", journal_time(end.at_ms.saturating_add(LOG_MARGIN_MS))));

    format!("journalctl -u {unit} --since {since}{}", until.unwrap_or_default())
}

/// A quoted time for `journalctl`, which reads RFC 3339 only from systemd 255 on.
fn journal_time(unix_ms: u64) -> String {
    format!("'{}'", rfc3339_s(unix_ms / 1000).replace('T', " ").replace('Z', " UTC"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_outages::{OutageEnd, OutageEndReason};

    #[test]
    fn the_log_command_covers_the_outage_and_survives_masking() {
        let open = RecordedOutage { start_ms: 1_800_000_000_500, ..RecordedOutage::default() };
        let ended = RecordedOutage {
            end: Some(OutageEnd { at_ms: 1_800_000_300_000, by: OutageEndReason::Recovery }),
            ..open.clone()
        };
        let shown = |unit, outage| zeta_bft_untrusted::safe_line(&journalctl_command(unit, outage));

        assert_eq!(
            shown("shop.service", &ended),
            "journalctl -u shop.service --since '2027-01-15 07:59:00 UTC' --until '2027-01-15 08:06:00 UTC'"
        );
        assert_eq!(
            shown(r"shop@a\x2db.service", &open),
            r"journalctl -u shop@a\\x2db.service --since '2027-01-15 07:59:00 UTC'"
        );
    }
}
