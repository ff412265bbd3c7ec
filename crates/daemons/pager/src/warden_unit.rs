//! Asks systemd why the warden is silent.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_host::tools::systemctl;

const SYSTEMD_LIMIT: Duration = Duration::from_secs(10);
const WARDEN_UNIT: &str = "zeta-bft-warden.service";
const TARGET_UNIT: &str = "zeta-bft.target";
const PROPERTIES: &str = "Id,LoadState,UnitFileState,ActiveState,FreezerState,Job,Result,ConditionResult,\
    ExecMainStatus,InactiveExitTimestampMonotonic";

/// systemd's account, such as the last exit status. `None` if the operator has stopped, disabled, masked or frozen it.
pub(crate) async fn explain_silence() -> Option<String> {
    // If systemd does not answer, the properties are empty, so a silent warden does not count as stopped on purpose.
    let shown = systemctl::show(&[WARDEN_UNIT, TARGET_UNIT], PROPERTIES, SYSTEMD_LIMIT).await;
    let mut units = shown.unwrap_or_default().by_unit();
    let mut unit = |name| SystemdUnitState(units.remove(name).unwrap_or_default());
    explain(&unit(WARDEN_UNIT), &unit(TARGET_UNIT))
}

fn explain(warden: &SystemdUnitState, target: &SystemdUnitState) -> Option<String> {
    if warden.is_disabled_or_frozen() || target.is_disabled_or_frozen() || warden.was_stopped_by_operator() {
        return None;
    }
    Some(warden.failure_text())
}

/// A unit's properties, from `systemctl show`.
struct SystemdUnitState(BTreeMap<String, String>);

impl SystemdUnitState {
    fn property(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    fn numeric_property(&self, property: &str) -> u64 {
        self.property(property).parse().unwrap_or(0)
    }

    fn is_disabled_or_frozen(&self) -> bool {
        matches!(self.property("UnitFileState"), "disabled" | "masked" | "masked-runtime")
            || self.property("LoadState") == "masked"
            || self.property("FreezerState") == "frozen"
    }

    /// Whether the operator stopped the unit. Once a unit with `Restart=always` has run, it stays down only after a
    /// stop, or when systemd refuses to start it again. A stop that times out leaves it failed.
    fn was_stopped_by_operator(&self) -> bool {
        let state = (self.property("ActiveState"), self.property("Result"));
        let stays_down = matches!(state, ("inactive", _) | ("failed", "timeout")) && self.property("Job").is_empty();
        let can_start = self.property("LoadState") == "loaded" && self.property("ConditionResult") == "yes";
        let has_run = self.numeric_property("InactiveExitTimestampMonotonic") > 0;
        stays_down && can_start && has_run
    }

    /// Says why the warden does not answer, as far as the state of its unit shows.
    fn failure_text(&self) -> String {
        let status = self.numeric_property("ExecMainStatus");
        match self.property("LoadState") {
            "loaded" => {}
            "" => return "it does not answer, and neither does systemd".to_owned(),
            state => return format!("the load state of its unit is {state}"),
        }
        if self.property("ActiveState") == "active" {
            return "it runs, but does not answer".to_owned();
        }
        if self.property("ConditionResult") == "no" {
            return "systemd does not start it; check that /etc/zeta-bft/roster exists".to_owned();
        }

        match self.property("Result") {
            "success" => "it has not finished starting".to_owned(),
            "exit-code" if status > 0 => format!("it exited with status {status}"),
            "signal" | "core-dump" => format!("it was killed by signal {status}"),
            result => format!("its unit failed with result {result}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Constructed properties: those of a stopped warden, with `changes`.
    fn unit(changes: &str) -> SystemdUnitState {
        let stopped = "LoadState=loaded UnitFileState=enabled ActiveState=inactive Result=success ConditionResult=yes \
                       InactiveExitTimestampMonotonic=5";
        let pairs = stopped.split(' ').chain(changes.split(' ')).filter_map(|pair| pair.split_once('='));
        SystemdUnitState(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn a_silent_warden_is_excused_only_by_evidence_of_the_operators_intent() {
        let is_excused = |warden: &SystemdUnitState, target| explain(warden, &unit(target)).is_none();

        for intent in [
            "",
            "Result=exit-code",
            "ActiveState=failed Result=timeout",
            "LoadState=masked",
            "ActiveState=activating UnitFileState=disabled",
            "ActiveState=active FreezerState=frozen",
        ] {
            assert!(is_excused(&unit(intent), ""), "{intent}");
        }
        assert!(is_excused(&unit("ActiveState=activating"), "UnitFileState=masked"));

        for fault in [
            "ActiveState=active",
            "ActiveState=activating",
            "ActiveState=deactivating",
            "ActiveState=failed Result=start-limit-hit",
            "Job=12",
            "ConditionResult=no",
            "LoadState=not-found",
            "InactiveExitTimestampMonotonic=0",
        ] {
            assert!(!is_excused(&unit(fault), ""), "{fault}");
        }
        assert!(!is_excused(&SystemdUnitState(BTreeMap::new()), ""), "systemd does not answer");
    }
}
