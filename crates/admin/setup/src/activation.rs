//! Decides which units `init` enables, starts and retires, without overriding the operator.
//!
//! * A unit is enabled and started once, when it is new. After that, only the operator changes its state. systemd
//!   cannot tell "never enabled" from "disabled again", so a file lists the units that have been enabled before.
//! * Masked units, and persona units that the operator wrote, are never touched.
//! * `zeta-bft.target` is started only when it is new, because starting it would also start every enabled unit that the
//!   operator has stopped.

use super::outside;
use super::systemctl::{CommandError, UnitStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, stopped_persona_marker};
use zeta_bft_host::permissions::shell_quote_path;
use zeta_bft_settings::platform::current_platform;

const TARGET: &str = "zeta-bft.target";

/// The units that `init` will enable, start, or retire (disable and stop).
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ActivationPlan {
    /// Units to disable and stop, because their personas are no longer configured.
    pub retire: Vec<String>,
    pub enable: Vec<String>,
    pub start: Vec<String>,
    /// Units that the configuration needs, but that systemd cannot find.
    pub missing: Vec<String>,
    /// A message to the operator for each unit that is left unchanged, such as a masked one.
    pub notes: Vec<String>,
    /// The units that have been enabled before.
    pub known_units: BTreeSet<String>,
}

/// The drop-in with which `adopt` takes over `unit`. The name sorts after the operator's own drop-ins.
pub fn adoption_drop_in(unit: &str) -> PathBuf {
    format!("/etc/systemd/system/{unit}.d/zz-zeta-bft-adopt.conf").into()
}

/// The file that lists the units that have been enabled before, which `init` does not enable again. It is outside the
/// configuration directory, so that `init` enables every unit after the configuration is restored to a new disk.
pub fn known_units_file(paths: &Paths) -> PathBuf {
    paths.state().join("known-units")
}

/// Stores the list of the units that have been enabled before, one on each line.
pub fn save_known_units(paths: &Paths, known: &BTreeSet<String>) -> io::Result<()> {
    let text: String = known.iter().flat_map(|unit| [unit, "\n"]).collect();
    files::replace(&known_units_file(paths), text.as_bytes(), 0o644)
}

/// Marks every persona as stopped, so that its unit is not enabled, and the node is healthy without it.
pub fn keep_personas_stopped(settings: &Settings) -> io::Result<()> {
    for persona in settings.personas.keys() {
        let marker = stopped_persona_marker(&settings.paths, persona.as_str());
        files::replace_with_parents(&marker, b"", 0o644)?;
    }
    Ok(())
}

/// Tells the operator how to turn `personas` off on a node that is set up, as [`keep_personas_stopped`] does on a new
/// one. The instruction is one command, so that a single `sudo` covers it.
pub fn stop_personas_instruction(settings: &Settings, personas: &[PersonaId]) -> String {
    if current_platform().is_nixos() {
        let options: Vec<_> = personas.iter().map(|name| format!("zeta.bft.personas.{name}.stopped = true")).collect();
        return format!("set {}", options.join(", "));
    }

    let directory = shell_quote_path(&stopped_persona_marker(&settings.paths, ""));
    let names: Vec<_> = personas.iter().map(PersonaId::as_str).collect();
    let subjects = personas.iter().filter_map(|name| settings.policy.subject(&SubjectName::wrapper(name)));
    let units: Vec<_> = subjects.map(|subject| shell_quote_path(subject.unit.as_ref())).collect();

    let mark = format!("install -d {directory} && cd {directory} && touch {}", names.join(" "));
    let script = format!("{mark} && systemctl disable --now {}", units.join(" "));
    format!("run `sh -c {}`", shell_quote_path(script.as_ref()))
}

/// The units that only the operator may enable: those that were enabled before, and those of stopped personas.
pub fn load_known_units(paths: &Paths, policy: &Policy, enabled_units: &[String]) -> io::Result<BTreeSet<String>> {
    let stopped = policy.subjects.iter().filter(|(name, _)| stopped_persona_marker(paths, name.as_str()).exists());
    let mut known = read_previously_enabled_units(paths, policy, enabled_units)?;
    known.extend(stopped.map(|(_, subject)| subject.unit.clone()));
    Ok(known)
}

/// Reads the list of units that have been enabled before. The file may be missing after an upgrade or a restore. The
/// list is then inferred from the agents' state directories and from `enabled_units`, the units that `zeta-bft.target`
/// wants.
fn read_previously_enabled_units(
    paths: &Paths,
    policy: &Policy,
    enabled_units: &[String],
) -> io::Result<BTreeSet<String>> {
    match files::read_text(&known_units_file(paths), files::SMALL_FILE) {
        Ok(text) => return Ok(text.split_whitespace().map(str::to_owned).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let mut known = BTreeSet::new();
    let mut new = BTreeSet::new();
    let mut any_agent_ran = false;
    for persona in policy.subjects.values().filter_map(|subject| subject.kind.persona()) {
        let subjects = policy.subjects.values().filter(|subject| subject.kind.persona() == Some(persona));
        let units: Vec<_> = subjects.map(|subject| subject.unit.clone()).collect();
        let agent_ran = paths.state().join(format!("agent-{persona}")).exists();
        any_agent_ran |= agent_ran;
        if agent_ran || units.iter().any(|unit| enabled_units.contains(unit)) {
            known.extend(units);
        } else {
            new.extend(units);
        }
    }

    if any_agent_ran {
        known.extend(outside::wanted_units(policy).into_iter().filter(|unit| !new.contains(unit)));
    }
    Ok(known)
}

/// Decides which units to enable, start or retire. `enabled_units` are the units that `zeta-bft.target` wants. The
/// `known_units` have been enabled before, so they are not enabled again. `read_status` asks systemd about a unit.
pub fn plan_activation(
    policy: &Policy,
    in_fleet: bool,
    enabled_units: &[String],
    known_units: &BTreeSet<String>,
    read_status: impl Fn(&str) -> Result<UnitStatus, CommandError>,
) -> Result<ActivationPlan, CommandError> {
    let wrappers: BTreeMap<_, _> = policy
        .subjects
        .iter()
        .filter(|(_, subject)| matches!(subject.kind, SubjectKind::Wrapper(_)))
        .map(|(name, subject)| (subject.unit.as_str(), name.as_str()))
        .collect();
    let mut plan = ActivationPlan { known_units: known_units.clone(), ..ActivationPlan::default() };

    for unit in outside::stale_units(enabled_units.iter().map(String::as_str), policy) {
        let unit_status = read_status(&unit)?;
        let persona = unit.strip_prefix("zeta-").and_then(|name| name.strip_suffix(".service")).unwrap_or_default();
        if !unit_status.is_masked()
            && (unit.starts_with("zeta-bft-agent@") || is_packaged_wrapper(&unit, persona, &unit_status))
        {
            plan.known_units.remove(&unit);
            plan.retire.push(unit);
        }
    }

    let target = read_status(TARGET)?;
    let target_is_new = !known_units.contains(TARGET) && !target.is_enabled() && !target.is_masked();
    let may_start = target.is_started() || target_is_new;
    let fleet = in_fleet.then(|| zeta_bft_fleet::settings::UNIT.to_owned());
    for unit in fleet.into_iter().chain(outside::wanted_units(policy)) {
        let unit_status = read_status(&unit)?;
        if unit_status.is_missing() {
            plan.missing.push(unit);
        } else if unit_status.is_masked() {
            plan.notes.push(format!("{unit} is masked; left as it is"));
        } else if let Some(persona) = wrappers.get(unit.as_str())
            && !is_packaged_wrapper(&unit, persona, &unit_status)
        {
            if !unit_status.exec_start_names_wrapper(persona) && unit_status.runs_wrapper() != Some(true) {
                plan.notes.push(format!(
                    "{unit} is your own unit and does not run the wrapper; left as it is. To guard it, run `zeta-bft adopt`"
                ));
            }
        } else if unit_status.is_enabled() {
            if !unit_status.is_started() && (target.is_started() || unit == TARGET) {
                plan.notes.push(format!("{unit} is not running; left as it is. To start it: systemctl start {unit}"));
            }
            plan.known_units.insert(unit);
        } else if known_units.contains(&unit) {
            plan.notes.push(format!("{unit} is disabled; left as it is. To run it: systemctl enable --now {unit}"));
        } else {
            if may_start && !unit_status.is_started() {
                plan.start.push(unit.clone());
            }
            plan.enable.push(unit);
        }
    }

    Ok(plan)
}

/// Whether `unit` is the persona unit that the package ships, or a copy of it. False for a unit that the operator
/// wrote, even if `zeta-bft adopt` has taken it over.
pub fn is_packaged_wrapper(unit: &str, persona: &str, unit_status: &UnitStatus) -> bool {
    let adopted = unit_status.property_contains("DropInPaths", &adoption_drop_in(unit).to_string_lossy());
    unit_status.exec_start_names_wrapper(persona) && unit_status.property_contains("PartOf", TARGET) && !adopted
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use zeta_bft_config::{default_up_toml, parse};

    const RUNNING: &str = "UnitFileState=enabled\nActiveState=active";
    const DISABLED: &str = "UnitFileState=disabled\nActiveState=inactive";
    const LIOR: [&str; 2] = ["zeta-lior.service", "zeta-bft-agent@lior.service"];

    fn policy() -> Arc<Policy> {
        parse(&default_up_toml(false), "node.toml", &Paths::below("/nonexistent".as_ref())).unwrap().policy
    }

    /// The plan when the units in `special` have the given states and all other units have the state `usual`.
    fn planned(known: &BTreeSet<String>, links: &[&str], usual: &str, special: &[(&str, &str)]) -> ActivationPlan {
        let links: Vec<_> = links.iter().map(ToString::to_string).collect();
        let status = |unit: &str| {
            let persona = unit.trim_start_matches("zeta-").trim_end_matches(".service");
            let state = special.iter().find(|(name, _)| *name == unit).map_or(usual, |(_, state)| state);
            Ok(UnitStatus::parse(&format!("PartOf={TARGET}\nExecStart=zeta-bft wrap --persona {persona}\n{state}")))
        };
        plan_activation(&policy(), false, &links, known, status).unwrap()
    }

    fn all_but(new: &[&str]) -> BTreeSet<String> {
        outside::wanted_units(&policy()).into_iter().filter(|unit| !new.contains(&unit.as_str())).collect()
    }

    #[test]
    fn the_first_init_starts_all_units_except_masked_ones_and_those_the_operator_wrote() {
        let special = [("zeta-lior.service", "LoadState=masked"), ("zeta-otto.service", "ExecStart=/bin/loop")];
        let plan = planned(&BTreeSet::new(), &[], DISABLED, &special);
        assert_eq!(plan.start, plan.enable);
        assert_eq!(BTreeSet::from_iter(plan.enable), all_but(&["zeta-lior.service", "zeta-otto.service"]));
        assert_eq!(plan.notes.len(), 2);
    }

    #[test]
    fn init_starts_a_new_persona_only_if_zeta_bft_target_is_running() {
        let new = LIOR.map(|unit| (unit, DISABLED));
        let plan = planned(&all_but(&LIOR), &[], RUNNING, &new);
        assert!(plan.enable == LIOR && plan.start == LIOR, "{plan:?}");
        let plan = planned(&all_but(&LIOR), &[], "UnitFileState=enabled\nActiveState=inactive", &new);
        assert!(plan.enable == LIOR && plan.start.is_empty(), "{plan:?}");
    }

    #[test]
    fn stopped_personas_get_only_their_agents_even_on_a_new_disk() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        keep_personas_stopped(&parse(&default_up_toml(false), "node.toml", &paths).unwrap()).unwrap();

        let plan = planned(&load_known_units(&paths, &policy(), &[]).unwrap(), &[], DISABLED, &[]);
        let wrappers = ["zeta-lior.service", "zeta-otto.service", "zeta-vera.service"];
        assert_eq!(BTreeSet::from_iter(plan.start), all_but(&wrappers));
    }

    #[test]
    fn the_fleet_unit_is_enabled_once_when_the_node_has_a_fleet() {
        use zeta_bft_fleet::settings::UNIT;
        let status = |unit: &str| Ok(UnitStatus::parse(if unit == UNIT { DISABLED } else { RUNNING }));
        let mut known = all_but(&[]);
        let first = plan_activation(&policy(), true, &[], &known, status).unwrap();
        assert!(first.enable == [UNIT] && first.start == [UNIT], "{first:?}");
        known.insert(UNIT.to_owned());
        assert!(plan_activation(&policy(), true, &[], &known, status).unwrap().enable.is_empty());
    }

    #[test]
    fn a_removed_personas_unit_is_disabled_unless_the_operator_wrote_it() {
        let links = ["zeta-bft-agent@alexa.service", "zeta-alexa.service"];
        assert_eq!(planned(&all_but(&[]), &links, RUNNING, &[]).retire, links);
        assert_eq!(planned(&all_but(&[]), &links, RUNNING, &[(links[1], "ExecStart=/bin/loop")]).retire, links[..1]);
    }

    #[test]
    fn without_the_known_units_file_init_treats_units_that_ran_or_are_enabled_as_not_new() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        assert_eq!(load_known_units(&paths, &policy(), &[]).unwrap(), BTreeSet::new());
        let restored = load_known_units(&paths, &policy(), &[LIOR[1].to_owned()]).unwrap();
        assert_eq!(restored, LIOR.map(str::to_owned).into());
        for persona in ["otto", "vera"] {
            std::fs::create_dir_all(paths.state().join(format!("agent-{persona}"))).unwrap();
        }
        assert_eq!(load_known_units(&paths, &policy(), &[]).unwrap(), all_but(&LIOR));
    }
}
