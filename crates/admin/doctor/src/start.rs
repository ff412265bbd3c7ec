//! Advice for starting stopped daemons, shared by `doctor` and `status`. It also works for masked and disabled units.

use super::units::{self, UnitPropertyMap, property};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_host::paths::Paths;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_setup::outside;

const TARGET: &str = "zeta-bft.target";
const WARDEN: &str = "zeta-bft-warden.service";

/// Chooses the commands that start zeta-bft's units, given their state. A unit that systemd did not report is taken to
/// be merely stopped.
#[derive(Debug, Default)]
pub struct StartAdvice {
    properties_by_unit: BTreeMap<String, UnitPropertyMap>,
    /// The units that watch and repair the node. Starting them starts no persona.
    watcher_units: Vec<String>,
    /// The units that `init` enables.
    all_units: Vec<String>,
}

impl StartAdvice {
    /// Builds the advice from the units' properties. A persona that the configuration keeps stopped is left out.
    pub(super) fn new(settings: &Settings, properties_by_unit: BTreeMap<String, UnitPropertyMap>) -> Self {
        let roles = units::required_units(settings);
        let is_stopped = |unit: &String| match (roles.get(unit), properties_by_unit.get(unit)) {
            (Some(role), Some(properties)) => units::is_declared_stopped(role, properties),
            _ => false,
        };
        let everything = outside::wanted_units(&settings.policy).into_iter().filter(|unit| !is_stopped(unit)).collect();
        Self { properties_by_unit, watcher_units: watcher_units(settings), all_units: everything }
    }

    /// Loads the configuration and asks systemd, waiting at most `limit`.
    pub async fn load(paths: &Paths, limit: Duration) -> Self {
        let Ok(settings) = zeta_bft_config::load(paths) else { return Self::default() };
        let wanted = units::required_units(&settings);

        let answer = tokio::time::timeout(limit, units::query_properties(wanted.keys())).await;
        Self::new(&settings, answer.ok().and_then(Result::ok).unwrap_or_default())
    }

    /// The next step if the warden is not running. While the target is active it names only the warden, because
    /// starting the target again would also start personas that the operator stopped.
    pub fn for_stopped_warden(&self) -> String {
        if self.property(TARGET, "ActiveState") == "inactive" {
            return format!("{TARGET} is stopped: {}.", self.for_stopped_committee());
        }
        format!(
            "See why with `systemctl status zeta-bft-warden`, then run `{}`.",
            self.command_for_silent_daemon(WARDEN)
        )
    }

    /// The fix if no daemon is running: the command that starts everything and, where there is a choice, one that
    /// leaves the personas stopped.
    pub(super) fn for_stopped_committee(&self) -> String {
        // After `init --no-start`, no unit is enabled, so the target would start nothing.
        let is_disabled =
            [TARGET, WARDEN].iter().all(|unit| self.properties_by_unit.get(*unit).is_some_and(units::is_disabled));
        if is_disabled && !current_platform().is_nixos() {
            return format!("to start everything, run `systemctl enable --now {}`", self.all_units.join(" "));
        }

        let watchers: Vec<_> = self.watcher_units.iter().map(String::as_str).collect();
        let left_out = watchers.iter().copied().filter(|unit| self.unmask_or_enable_command(unit).is_some());
        let with_target: Vec<_> = [TARGET].into_iter().chain(left_out).collect();

        let everything = format!("to start everything, run `{}`", self.start_command(&with_target));
        if watchers.is_empty() {
            return everything;
        }
        format!("{everything}; to leave the personas stopped, run `{}`", self.start_command(&watchers))
    }

    /// The command line that brings back a daemon that does not listen on its socket. If the daemon is running, its
    /// socket was deleted, and only a restart creates a new one.
    pub(super) fn command_for_silent_daemon(&self, unit: &str) -> String {
        let runs = self.property(unit, "ActiveState") == "active";
        if runs { format!("systemctl restart {unit}") } else { self.start_command(&[unit]) }
    }

    /// The command line that starts `units`.
    fn start_command(&self, units: &[&str]) -> String {
        let mut steps: Vec<_> = units.iter().filter_map(|unit| self.unmask_or_enable_command(unit)).collect();
        steps.push(format!("systemctl start {}", units.join(" ")));
        steps.join(" && ")
    }

    /// The command that a masked or disabled unit needs before it is started. Always `None` on NixOS, where an option
    /// must change instead. The check of the units names that option.
    fn unmask_or_enable_command(&self, unit: &str) -> Option<String> {
        let properties = self.properties_by_unit.get(unit)?;
        if current_platform().is_nixos() {
            return None;
        }
        if matches!(property(properties, "UnitFileState"), "masked" | "masked-runtime") {
            Some(units::unmask_command(unit, properties))
        } else if units::is_disabled(properties) {
            Some(format!("systemctl enable {unit}"))
        } else {
            None
        }
    }

    /// The property `name` of `unit`; empty if systemd did not report it.
    fn property(&self, unit: &str, name: &str) -> &str {
        self.properties_by_unit.get(unit).map_or("", |properties| property(properties, name))
    }
}

/// The units that watch and repair the node, without the personas' own units.
fn watcher_units(settings: &Settings) -> Vec<String> {
    let agents = settings.policy.subjects.values().filter(|subject| matches!(subject.kind, SubjectKind::Agent(_)));
    let posts = settings.posts.iter().flat_map(|posts| 1..=posts.plan.post_count);

    let mut units = vec!["zeta-bft-hand.socket".to_owned(), WARDEN.to_owned()];
    units.extend(agents.map(|agent| agent.unit.clone()));
    units.extend(posts.map(|number| format!("zeta-guard-post-{number}.service")));
    if settings.fleet.is_some() {
        units.push("zeta-bft-fleet.service".to_owned());
    }
    units
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warden_that_runs_without_its_sockets_is_restarted_and_a_stopped_one_is_started() {
        for (state, verb) in [("active", "restart"), ("inactive", "start")] {
            let reported = units::parse_properties(&format!("Id={WARDEN}\nActiveState={state}\n"));
            let advice = StartAdvice { properties_by_unit: reported, ..StartAdvice::default() }.for_stopped_warden();
            assert!(advice.ends_with(&format!("run `systemctl {verb} {WARDEN}`.")), "{advice}");
        }
    }
}
