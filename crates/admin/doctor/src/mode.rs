//! Reports the mode and, in observe mode, the repairs that would have been made.

use super::WardenAnswers;
use super::finding::{CheckGroup, NO_HEARTBEAT_ID, ReportSection};
use std::collections::BTreeMap;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::ReceiptKind;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_net::v1::HistoryEntry;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

const APPLY_FIX: &str = "run `zeta-bft apply`";

/// Reports the mode. Warns if the warden runs in another mode, if drill mode is on, or if pages or the heartbeat are
/// not set up.
pub fn check(settings: &Settings, warden_answers: &WardenAnswers) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Mode);
    let configured_mode = settings.policy.mode;
    if let Ok(running) = &warden_answers.view
        && running.verified
        && running.mode != configured_mode
    {
        let text =
            format!("the warden is running in {} mode, but node.toml says {}", running.mode, configured_mode.as_str());
        section.warning("mode-not-in-force", "mode", text, APPLY_FIX);
    }

    if settings.policy.drill {
        section.warning(
            "drill",
            "policy",
            "drill mode disables budgets or cool-downs, so a failing repair can repeat without limit",
            format!(
                "remove {}, then {}",
                current_platform().setting_name("[policy.drill] from node.toml", "policy.drill"),
                current_platform().apply_config_advice()
            ),
        );
    }

    // Warn about a missing page destination only on an installed node, because `zeta-bft up` is just for trials in a
    // terminal.
    if settings.page.destinations().is_empty() && ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd
    {
        let text = "no page destination is configured; pages appear only in the log and metrics";
        let file = settings.paths.node_toml();
        let fix = format!(
            "{}, then {} and run `zeta-bft test-page`",
            current_platform().add_table_advice("page", file),
            current_platform().apply_config_advice()
        );
        section.warning("no-page", "page", text, fix);
    }

    if settings.page.heartbeat_interval.is_none()
        && ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd
    {
        let text = "no heartbeat is configured, so you are not paged if this node or its network fails";
        let setting = current_platform().setting_name("`heartbeat` under [page] in node.toml", "page.heartbeat");
        let fix = format!("set {setting} to the URL of an outside monitor; see {}", manual::page_path("paging.md"));
        section.warning(NO_HEARTBEAT_ID, "page", text, fix);
    }

    match settings.policy.mode {
        Mode::Act => return section.summed_up("act: faults confirmed by a quorum are repaired"),
        Mode::Observe => report_observed_repairs(&warden_answers.history, &mut section),
    }
    section
}

/// Notes that repairs are disabled, and lists those that would have been made, by subject, fault and action.
fn report_observed_repairs(history: &Result<Vec<HistoryEntry>, String>, section: &mut ReportSection) {
    let enable_advice = format!("to enable repairs, {}", current_platform().set_mode_advice("zeta-bft", "act"));
    let entries = match history {
        Ok(entries) => {
            entries.iter().filter_map(zeta_bft_status::runbooks::record::to_repair_entry).collect::<Vec<_>>()
        }
        Err(why) => {
            section.note("observe", "observe", "repairs are disabled", Some(enable_advice));
            let text = format!("cannot read the history from the warden: {why}");
            return section.skipped("would-act", "history", text);
        }
    };

    let mut would_act_entries = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|entry| entry.kind == ReceiptKind::WouldAct) {
        would_act_entries.entry((&entry.subject, entry.fault_class.as_str(), &entry.action)).or_default().push(entry);
    }

    let summary = match would_act_entries.values().map(Vec::len).sum::<usize>() {
        0 => "repairs are disabled; none would have been made so far".to_owned(),
        n => format!("repairs are disabled; {n} would have been made"),
    };
    section.note("observe", "observe", summary, Some(enable_advice));

    for ((subject, class, action), entries) in would_act_entries {
        let times = match entries.len() {
            1 => "once".to_owned(),
            n => format!("{n} times"),
        };
        // The greatest string is the latest time, because the timestamps are RFC 3339 in one time zone.
        let last = entries.iter().map(|entry| entry.at.as_str()).max().unwrap_or_default();
        let text = format!("WOULD_ACT: {action} after {class}, {times}, last at {last}");
        section.note("would-act", subject, text, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{DoctorReport, FindingLevel};
    use std::time::Duration;
    use zeta_bft_config::settings::CommandSettings;
    use zeta_bft_config::{self as config, default_up_toml};
    use zeta_bft_host::paths::Paths;
    use zeta_bft_net::v1::QuorumView;

    fn settings(mode: &str) -> Settings {
        let text = default_up_toml(false).replace("mode = \"act\"", &format!("mode = \"{mode}\""));
        config::parse(&text, "node.toml", &Paths::below("/d".as_ref())).unwrap()
    }

    fn asked(history: Result<Vec<HistoryEntry>, String>) -> WardenAnswers {
        WardenAnswers { view: Err("silent".into()), history }
    }

    fn entry(subject: &str, kind: &str, at: &str) -> HistoryEntry {
        HistoryEntry {
            subject: subject.into(),
            kind: kind.into(),
            at: at.into(),
            action: "restart".into(),
            fault_class: "CRASH".into(),
            ..HistoryEntry::default()
        }
    }

    #[test]
    fn observe_mode_lists_the_skipped_repairs_and_how_to_enable_them() {
        let history = vec![
            entry("lior", "WOULD_ACT", "2026-02-01T00:00:00Z"),
            entry("lior", "WOULD_ACT", "2026-03-01T00:00:00Z"),
            entry("otto/agent", "WOULD_ACT", "2026-01-01T00:00:00Z"),
            entry("vera", "OUTCOME", "2026-01-01T00:00:00Z"),
        ];
        let section = check(&settings("observe"), &asked(Ok(history)));
        let report = DoctorReport::from_sections(&[section]);
        let text = report.render();
        assert!(text.contains("observe: repairs are disabled; 3 would have been made"), "{text}");
        assert!(text.contains("next: to enable repairs, run `zeta-bft mode act`"), "{text}");
        assert!(text.contains("lior: WOULD_ACT: restart after CRASH, 2 times, last at 2026-03-01T00:00:00Z"), "{text}");
        assert!(text.contains("otto/agent: WOULD_ACT: restart after CRASH, once"), "{text}");
        assert!(!text.contains("vera") && report.exit_code() == 0, "{text}");
    }

    #[test]
    fn act_mode_is_reported_in_one_line() {
        let section = check(&settings("act"), &asked(Err("silent".into())));
        assert_eq!((section.findings.len(), section.summary.starts_with("act: ")), (0, true));
    }

    #[test]
    fn a_node_without_a_page_destination_gets_a_warning_in_both_modes() {
        let found = |mode: &str, page: Option<CommandSettings>| {
            let mut node = Settings { paths: Paths::system(), ..settings(mode) };
            node.page.command = page;
            let section = check(&node, &asked(Ok(Vec::new())));
            section.findings.iter().find(|found| found.id == "no-page").map(|found| found.level)
        };
        assert_eq!(found("observe", None), Some(FindingLevel::Warning));
        assert_eq!(found("act", None), Some(FindingLevel::Warning));
        let command = CommandSettings { argv: vec!["/bin/true".into()], limit: Duration::from_secs(1) };
        assert_eq!(found("act", Some(command)), None);
    }

    #[test]
    fn a_node_without_a_heartbeat_gets_a_warning_that_leaves_the_exit_code_at_0() {
        let mut node = Settings { paths: Paths::system(), ..settings("act") };
        node.page.command = Some(CommandSettings { argv: vec!["/bin/true".into()], limit: Duration::from_secs(1) });
        let report = |node: &Settings| DoctorReport::from_sections(&[check(node, &asked(Ok(Vec::new())))]);
        assert!(report(&node).render().starts_with("warning  mode: page: no heartbeat"));
        assert_eq!(report(&node).exit_code(), 0);

        node.page.heartbeat_interval = Some(Duration::from_secs(60));
        assert_eq!(report(&node).warnings, 0);
    }

    #[test]
    fn a_configured_mode_that_the_warden_has_not_loaded_is_reported() {
        for (running, found) in [("observe", 1), ("act", 0)] {
            let view = QuorumView { mode: running.into(), verified: true, ..QuorumView::default() };
            let section = check(&settings("act"), &WardenAnswers { view: Ok(view), history: Ok(Vec::new()) });
            assert_eq!(section.findings.iter().filter(|found| found.id == "mode-not-in-force").count(), found);
        }
    }

    #[test]
    fn listing_observe_modes_repairs_is_skipped_if_the_wardens_history_is_unavailable() {
        let section = check(&settings("observe"), &asked(Err("nothing serves it".into())));
        assert_eq!(section.findings.last().unwrap().level, FindingLevel::Skipped);
    }

    #[test]
    fn drill_mode_is_reported_as_a_warning() {
        let section = check(&settings("act").into_drill(true, true), &asked(Ok(Vec::new())));
        assert_eq!(section.findings[0].id, "drill");
    }
}
