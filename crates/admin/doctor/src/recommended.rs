//! Notes the recommended settings that are off. They are the operator's choice, so no note changes the exit code.

use super::finding::{CheckGroup, ReportSection};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_policy::steps::has_rollback;
use zeta_bft_runbooks::settings::missing_safe_entries;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::Platform;

/// One note for each recommended setting that is off, or `None` if all are on. The `stopped` personas get no note.
pub(super) fn check(settings: &Settings, stopped: &[PersonaId], platform: Platform) -> Option<ReportSection> {
    let mut checker =
        RecommendationChecker { settings, platform, section: ReportSection::new(CheckGroup::Configuration) };

    checker.check_severities();
    checker.check_digest();
    for name in settings.personas.keys().filter(|name| !stopped.contains(name)) {
        checker.check_rollback(name);
    }
    checker.check_safe_runbooks();
    checker.check_pod_logs();

    if checker.section.findings.is_empty() { None } else { Some(checker.section) }
}

struct RecommendationChecker<'a> {
    settings: &'a Settings,
    platform: Platform,
    section: ReportSection,
}

impl RecommendationChecker<'_> {
    /// Adds a note if `page_severities` is off.
    fn check_severities(&mut self) {
        if self.settings.page.has_severities {
            return;
        }

        let consequence = "you get no page about a failed unit, a filling or read-only disk, an unclean boot, or k3s's DNS, \
                    tunnels, servers and rollbacks";
        let change = self.node_setting_advice("page_severities = true", "page.severities = true");
        let next_step = format!(
            "{change}. Pages that can wait then have the severity `warning`, so your routes must match that too"
        );
        self.note_setting_off("severities-off", "page_severities", consequence, next_step);
    }

    /// Adds a note if no daily digest is configured.
    fn check_digest(&mut self) {
        let page = &self.settings.page;
        if page.digest_time.is_some() {
            return;
        }

        let mut next_step = self.node_setting_advice(r#"page_digest = "08:00""#, r#"page.digest = "08:00""#);
        if page.digest_destinations().is_empty() {
            next_step +=
                &format!(". It also needs a destination that takes it; see {}", manual::page_path("paging.md"));
        }
        self.note_setting_off(
            "digest-off",
            "page_digest",
            "you get no daily digest of outages, repairs and cost",
            next_step,
        );
    }

    /// Adds a note if the persona uses a CLI preset, but has no `rollback` among its repair steps.
    fn check_rollback(&mut self, name: &PersonaId) {
        let Some(subject) = self.settings.policy.subject(&SubjectName::wrapper(name)) else { return };
        if self.settings.personas[name].harness.is_none() || has_rollback(&subject.ladder) {
            return;
        }

        let table = self.platform.persona_table_name(name);
        let change = if self.platform.is_nixos() {
            format!(r#"add `{{ action = "rollback"; }}` to {table}.ladder, before any `page` step"#)
        } else if subject.ladder == Policy::persona_ladder() {
            let steps =
                ["restart", "reset-failed", "rollback", "page"].map(|action| format!(r#"{{ action = "{action}" }}"#));
            format!("set `ladder = [{}]` in {table}", steps.join(", "))
        } else {
            format!(r#"add `{{ action = "rollback" }}` to the ladder of {table}, before any `page` step"#)
        };

        let consequence = "no `rollback` step undoes a bad CLI update or damaged settings";
        self.note_setting_off("rollback-off", name.as_str(), consequence, self.with_apply_step(&change));
    }

    /// Adds a note if k3s is guarded without all the safe runbooks.
    fn check_safe_runbooks(&mut self) {
        let Some(name) = self.settings.k3s.keys().next() else { return };
        let missing: Vec<_> = missing_safe_entries(&self.settings.runbooks).map(|entry| entry.name).collect();
        if missing.is_empty() {
            return;
        }

        let next_step = if self.platform.is_nixos() {
            self.with_apply_step("add `zeta.bft.k3s.safeRunbooks = true;`")
        } else {
            "run `zeta-bft guard k3s --safe-runbooks`, which adds their tables".to_owned()
        };
        let consequence = format!("the faults that these safe runbooks fix need a person: {}", missing.join(", "));
        self.note_setting_off("safe-runbooks-off", name.as_str(), &consequence, next_step);
    }

    /// Adds a note for each k3s whose pods are watched without `pod_logs`.
    fn check_pod_logs(&mut self) {
        for (name, _) in self.settings.pods.iter().filter(|(_, pods)| pods.watches_any_namespace() && !pods.quotes_logs)
        {
            let change = if self.platform.is_nixos() {
                format!("add `zeta.bft.subjects.{name}.pod_logs = true;`")
            } else {
                format!("add `pod_logs = true` to [subjects.{name}]")
            };

            let next_step =
                format!("if all who read your pages may see a line of a pod's log, {}", self.with_apply_step(&change));
            self.note_setting_off(
                "pod-logs-off",
                name.as_str(),
                "a page about a crashing pod does not quote its error",
                next_step,
            );
        }
    }

    /// The advice to set a top-level key. `line` is the setting in node.toml, and `option` is the same setting as a
    /// NixOS option below `zeta.bft`.
    fn node_setting_advice(&self, line: &str, option: &str) -> String {
        if self.platform.is_nixos() {
            self.with_apply_step(&format!(
                "add `zeta.bft.recommended = true;`, or set `zeta.bft.{option};` if you have turned it off"
            ))
        } else {
            self.with_apply_step(&format!(
                "set `{line}` at the top of node.toml, or of the file in conf.d that turns it off"
            ))
        }
    }

    fn with_apply_step(&self, change: &str) -> String {
        format!("{change}, then {}", self.platform.apply_config_advice())
    }

    /// Notes that a recommended setting is off. `consequence` says what the operator misses, and `next_step` how to
    /// turn it on.
    fn note_setting_off(&mut self, id: &'static str, subject: &str, consequence: &str, next_step: String) {
        self.section.note(id, subject, format!("recommended, but off: {consequence}"), Some(next_step));
    }
}

#[cfg(test)]
mod tests;
