//! Checks the units as systemd has loaded them: presence, enablement, user, restart settings and dependencies.

use super::accounts::{Accounts, DaemonRole, DaemonUsers};
use super::finding::{CheckGroup, ReportSection};
use super::tools;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_backend::systemd::wrapper::ServiceDefinition;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::ActiveState;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::{Action, SubjectKind};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::ownership::{FileReadError, FileSystemView};
use zeta_bft_settings::platform::current_platform;
use zeta_bft_status::site::is_declared_stop;

const PROPERTIES: &str = "Id,LoadState,ActiveState,LoadError,UnitFileState,NeedDaemonReload,FragmentPath,DropInPaths,User,DynamicUser,Type,\
    StartLimitIntervalUSec,TimeoutStopUSec,WatchdogUSec,Restart,After,Requires,Requisite,BindsTo,PartOf,WantedBy,RequiredBy,SupplementaryGroups,\
    IPAddressAllow,IPAddressDeny,Environment,EnvironmentFiles,WorkingDirectory,MainPID,ExecStart";

/// The highest `TimeoutStopSec=` that is accepted for a daemon's unit.
const MAX_STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// One unit's properties, by name.
pub type UnitPropertyMap = BTreeMap<String, String>;

/// The value of a property; empty if systemd did not report it.
pub(super) fn property<'a>(unit: &'a UnitPropertyMap, name: &str) -> &'a str {
    unit.get(name).map_or("", String::as_str)
}

/// Whether the unit is disabled, and no other unit starts it.
pub(super) fn is_disabled(unit: &UnitPropertyMap) -> bool {
    let is_pulled_in = ["WantedBy", "RequiredBy"].iter().any(|name| !property(unit, name).is_empty());
    property(unit, "UnitFileState") == "disabled" && !is_pulled_in
}

/// The command that unmasks a unit. Without `--runtime`, systemctl leaves a mask under /run in place.
pub(super) fn unmask_command(unit: &str, properties: &UnitPropertyMap) -> String {
    let flag = if property(properties, "UnitFileState") == "masked-runtime" { "--runtime " } else { "" };
    // `required_units` makes up the instance name `doctor` for a template, and it is the template that is masked.
    format!("systemctl unmask {flag}{}", unit.replace("@doctor.", "@."))
}

/// A unit's role, which decides how it is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnitRole {
    Warden,
    /// The warden's metrics socket.
    WardenSocket,
    /// The executor's service.
    Hand,
    /// The executor's socket for action requests.
    HandSocket,
    /// The collector or the evidence service.
    Lookout,
    Target,
    /// The unit of a persona's agent or wrapper.
    Of(DaemonRole),
    /// An instance of a template unit that runs a repair step.
    Instance,
    K3s,
    /// The unit of any other subject, with the uid that the unit must run as.
    Other(Option<u32>),
}

impl UnitRole {
    /// Whether the unit runs a part of zeta-bft, rather than k3s or another guarded service.
    const fn is_part_of_zeta_bft(&self) -> bool {
        !matches!(self, Self::K3s | Self::Other(_))
    }
}

/// The systemd units that the configuration needs, by name, each with its role.
pub(crate) fn required_units(settings: &Settings) -> BTreeMap<String, UnitRole> {
    let mut units = BTreeMap::from([
        ("zeta-bft-hand.service".to_owned(), UnitRole::Hand),
        ("zeta-bft-hand.socket".to_owned(), UnitRole::HandSocket),
        ("zeta-bft-warden.service".to_owned(), UnitRole::Warden),
        ("zeta-bft-warden.socket".to_owned(), UnitRole::WardenSocket),
        ("zeta-bft.target".to_owned(), UnitRole::Target),
    ]);
    if settings.needs_checks_service() {
        units.insert(zeta_bft_runbooks::collector::UNIT.to_owned(), UnitRole::Lookout);
    }

    for policy in settings.policy.subjects.values() {
        let role = match &policy.kind {
            SubjectKind::Wrapper(persona) => UnitRole::Of(DaemonRole::Wrapper(persona.clone())),
            SubjectKind::Agent(persona) => UnitRole::Of(DaemonRole::Agent(persona.clone())),
            SubjectKind::K3s => UnitRole::K3s,
            SubjectKind::Unit => UnitRole::Other(policy.uid),
        };
        if role == UnitRole::K3s {
            units.insert("zeta-bft-lookout.service".to_owned(), UnitRole::Lookout);
        }
        units.insert(policy.unit.clone(), role);

        for rung in &policy.ladder {
            let template = match &rung.action {
                Action::RunAsPersona { .. } | Action::Rollback { .. } => "zeta-bft-user-rung",
                Action::Run { .. } | Action::MoveAside { .. } | Action::CopyAside { .. } => "zeta-bft-rung",
                _ => continue,
            };
            // `systemctl show` needs an instance name, so make one up.
            units.insert(format!("{template}@doctor.service"), UnitRole::Instance);
        }
    }

    for runbook in &settings.runbooks {
        let template = if runbook.as_persona { "zeta-bft-user-rung" } else { "zeta-bft-runbook" };
        units.insert(format!("{template}@doctor.service"), UnitRole::Instance);
    }

    units
}

/// Reads the properties of these units with one `systemctl show`.
pub(crate) async fn query_properties(
    units: impl Iterator<Item = &String>,
) -> Result<BTreeMap<String, UnitPropertyMap>, FileReadError> {
    let units: Vec<_> = units.map(String::as_str).collect();
    Ok(tools::systemctl_show(&units, PROPERTIES).await?.by_unit())
}

/// Parses the output of `systemctl show` (blocks of `KEY=VALUE`, separated by empty lines), keyed by `Id`.
#[cfg(test)]
pub(crate) fn parse_properties(output: &str) -> BTreeMap<String, UnitPropertyMap> {
    zeta_bft_host::tools::systemctl::ShownProperties::from(output).by_unit()
}

/// Returns the path in the executor unit's `ExecStart=` if no file exists at that path.
pub(super) fn missing_executor_program<'a>(
    file_system: &FileSystemView,
    units: &'a BTreeMap<String, UnitPropertyMap>,
) -> Option<&'a str> {
    let command = units.get("zeta-bft-hand.service")?.get("ExecStart")?;
    let program = command.split(' ').find_map(|word| word.strip_prefix("path="))?;
    let is_missing = matches!(file_system.look(program.as_ref()), Err(FileReadError::Absent));
    is_missing.then_some(program)
}

/// Parses a systemd time span, such as `1min 30s` or `0`. `None` for `infinity` or invalid text.
fn parse_time_span(text: &str) -> Option<Duration> {
    match text {
        "0" => Some(Duration::ZERO),
        text => humantime::parse_duration(text).ok(),
    }
}

/// The personas' units that have no wrapper to check: they run something else, such as a shell loop, or the
/// configuration keeps them stopped.
pub(super) fn units_without_wrapper(
    settings: &Settings,
    properties_by_unit: &BTreeMap<String, UnitPropertyMap>,
) -> Vec<String> {
    let lacks_wrapper = |(unit, role): &(String, UnitRole)| {
        let Some(properties) = properties_by_unit.get(unit) else { return false };
        is_unadopted(role, properties)
            || runs_earlier_program(role, properties)
            || is_declared_stopped(role, properties)
    };
    required_units(settings).into_iter().filter(lacks_wrapper).map(|(unit, _)| unit).collect()
}

/// The personas that the configuration keeps stopped.
pub(super) fn stopped_personas(
    settings: &Settings,
    properties_by_unit: &BTreeMap<String, UnitPropertyMap>,
) -> Vec<PersonaId> {
    let stopped = |(unit, role): (String, UnitRole)| match &role {
        UnitRole::Of(DaemonRole::Wrapper(persona)) if is_declared_stopped(&role, properties_by_unit.get(&unit)?) => {
            Some(persona.clone())
        }
        _ => None,
    };
    required_units(settings).into_iter().filter_map(stopped).collect()
}

/// Whether the `ExecStart=` of a persona's unit runs something other than that persona's wrapper.
fn is_unadopted(role: &UnitRole, properties: &UnitPropertyMap) -> bool {
    let UnitRole::Of(DaemonRole::Wrapper(persona)) = role else { return false };
    let command = property(properties, "ExecStart");
    !command.is_empty() && !ServiceDefinition::from_exec_start(command).starts_wrapper_for(persona.as_str())
}

/// Whether a persona's unit is running a process other than the wrapper. An earlier definition of the unit must have
/// started that process.
fn runs_earlier_program(role: &UnitRole, properties: &UnitPropertyMap) -> bool {
    let UnitRole::Of(DaemonRole::Wrapper(_)) = role else { return false };
    let Ok(pid) = property(properties, "MainPID").parse() else { return false };
    let is_running = property(properties, "ActiveState") == "active";
    is_running
        && ServiceDefinition::from_exec_start(property(properties, "ExecStart")).is_wrapper_process(pid) == Some(false)
}

/// Whether the configuration keeps a persona's unit stopped.
pub(super) fn is_declared_stopped(role: &UnitRole, properties: &UnitPropertyMap) -> bool {
    let UnitRole::Of(DaemonRole::Wrapper(persona)) = role else { return false };
    let reason = match (property(properties, "LoadState"), property(properties, "ActiveState")) {
        ("masked", _) => Reason::Masked,
        (_, "inactive") if is_disabled(properties) => Reason::Disabled,
        _ => return false,
    };
    is_declared_stop(persona.as_str(), reason)
}

/// Checks the properties of each unit in `required`. A unit that systemd did not report is listed as not
/// checked.
pub fn check(
    required: &BTreeMap<String, UnitRole>,
    properties_by_unit: &BTreeMap<String, UnitPropertyMap>,
    daemon_users: &DaemonUsers,
    accounts: &Accounts,
) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Units);
    let k3s_units: Vec<_> =
        required.iter().filter(|(_, role)| **role == UnitRole::K3s).map(|(unit, _)| unit.as_str()).collect();
    for (unit, role) in required {
        match properties_by_unit.get(unit) {
            Some(properties) => {
                UnitChecker { unit, role, properties, section: &mut section }.check(&k3s_units, daemon_users, accounts)
            }
            None => section.skipped("unit-unread", unit, "systemd did not report this unit; the name may be an alias"),
        }
    }
    section.summed_up(format!(
        "{} units are loaded and enabled, run as the expected users, and do not wait for k3s or the network",
        required.len()
    ))
}

/// Runs the checks for one unit, and adds the findings to `section`.
struct UnitChecker<'a> {
    unit: &'a str,
    role: &'a UnitRole,
    properties: &'a UnitPropertyMap,
    section: &'a mut ReportSection,
}

impl<'a> UnitChecker<'a> {
    fn property(&self, name: &str) -> &'a str {
        property(self.properties, name)
    }

    fn error(&mut self, id: &'static str, text: impl Into<String>, fix: impl Into<String>) {
        self.section.error(id, self.unit, text, fix);
    }

    fn warning(&mut self, id: &'static str, text: impl Into<String>, fix: impl Into<String>) {
        self.section.warning(id, self.unit, text, fix);
    }

    /// The advice to add `lines` to the unit with a drop-in, or to reinstall the unit.
    fn drop_in_advice(&self, lines: &str) -> String {
        // Name the template, not the instance `doctor` that `required_units` made up.
        let unit = self.unit.replace("@doctor.", "@.");
        format!("{}, or {}", current_platform().edit_unit_advice(&unit, lines), current_platform().reinstall_advice())
    }

    /// Runs the checks that apply to the unit's role. Stops early for a unit that is meant to be stopped, is not
    /// loaded, or does not run its persona's wrapper.
    fn check(mut self, k3s_units: &[&str], daemon_users: &DaemonUsers, accounts: &Accounts) {
        if is_declared_stopped(self.role, self.properties) || !self.check_loaded() {
            return;
        }
        if self.property("NeedDaemonReload") == "yes" {
            self.warning("unit-stale", "the unit file changed after systemd loaded it", "systemctl daemon-reload");
        }

        // Skip the remaining checks for a persona's unit that does not run the wrapper. Following their advice, such as
        // setting Type=notify, would make systemd kill the unit's current program.
        if is_unadopted(self.role, self.properties) {
            let text = "the unit does not run `zeta-bft wrap`, so its persona is not checked or restarted";
            return self.error("unit-not-adopted", text, current_platform().adopt_unit_advice());
        }
        if runs_earlier_program(self.role, self.properties) {
            let text = "the unit still runs its earlier program, so its persona is not checked or restarted";
            let fix = format!("run `systemctl restart {}`, which interrupts a tick in progress", self.unit);
            return self.error("unit-not-adopted", text, fix);
        }

        if self.role.is_part_of_zeta_bft() {
            self.check_independent_of_k3s(k3s_units);
        }
        self.check_enabled();
        match self.role {
            UnitRole::Warden => self.check_daemon_settings(daemon_users.names.get(&DaemonRole::Warden), accounts),
            UnitRole::Of(daemon) => self.check_daemon_settings(daemon_users.names.get(daemon), accounts),
            UnitRole::K3s => self.check_no_k3s_watchdog(),
            UnitRole::Other(Some(uid)) => self.check_user(Some(&accounts.name_of(*uid)), accounts),
            UnitRole::Lookout => self.check_collector_active(),
            // The warden lists a stopped executor. Its service may be inactive, because the socket starts it.
            UnitRole::Hand | UnitRole::HandSocket => {}
            UnitRole::Other(None) | UnitRole::WardenSocket | UnitRole::Target | UnitRole::Instance => {}
        }
    }

    /// Warns unless this unit, which is the k3s collector or the evidence service, is running or starting.
    fn check_collector_active(&mut self) {
        let state = self.property("ActiveState");
        if state.is_empty() || ActiveState::from_word(state).is_some_and(ActiveState::is_started) {
            return;
        }
        let fix = format!("check `journalctl -u {0}`, then run `systemctl start {0}`", self.unit);
        if self.unit == zeta_bft_runbooks::collector::UNIT {
            let text = format!(
                "the evidence service is {state}, so runbooks with check_as_root cannot start and models get no \
                 evidence"
            );
            self.warning("lookout-away", text, fix);
        } else {
            let text =
                format!("the k3s collector is {state}, so agents cannot see k3s's error log or detect empty key files");
            self.warning("lookout-away", text, fix);
        }
    }

    /// Warns that the unit is masked, and says how to unmask it.
    fn report_masked(&mut self) {
        let persona = match self.role {
            UnitRole::Of(DaemonRole::Wrapper(persona)) => Some(persona.as_str()),
            _ => None,
        };
        let command = unmask_command(self.unit, self.properties);
        let fix = format!(
            "if this is not intended, {}",
            current_platform().unmask_unit_advice(&self.unit.replace("@doctor.", "@."), persona, &command)
        );
        self.warning("unit-masked", "the unit is masked, so it is not repaired", fix);
    }

    /// Returns whether systemd has loaded the unit. If not, adds a finding that says why.
    fn check_loaded(&mut self) -> bool {
        match self.property("LoadState") {
            "loaded" => return true,
            "not-found" => {
                let fix = if self.role.is_part_of_zeta_bft() {
                    current_platform().reinstall_advice()
                } else {
                    format!("install the service, or remove it from {}", current_platform().configuration_name())
                };
                let text = "the unit does not exist, so it cannot be watched or repaired";
                self.error("unit-missing", text, fix);
            }
            "masked" => self.report_masked(),
            "" => self.section.skipped("unit-unread", self.unit, "systemd reported no LoadState"),
            state => {
                let text = format!("systemd cannot load it ({state}): {}", self.property("LoadError"));
                self.error("unit-bad", text, format!("run `systemd-analyze verify {}` for details", self.unit));
            }
        }
        false
    }

    /// Checks that the unit does not depend on k3s or `network-online.target`, because it then could not start during
    /// the outage that it should repair. Also checks that `k3s-killall.sh` would not match its name.
    fn check_independent_of_k3s(&mut self, k3s_units: &[&str]) {
        let is_forbidden = |name: &str| {
            k3s_units.contains(&name)
                || name == "network-online.target"
                || (name.starts_with("k3s") && name.ends_with(".service"))
        };
        for property in ["After", "Requires", "Requisite", "BindsTo", "PartOf"] {
            for name in self.property(property).split_whitespace().filter(|name| is_forbidden(name)) {
                let text = format!(
                    "has {property}={name}, so it cannot start while {name} is down, which is when repairs are needed"
                );
                self.error("unit-order", text, format!("remove {property}={name} from the unit and its drop-ins"));
            }
        }
        if self.unit.starts_with("k3s") {
            let text = "the name starts with k3s, so k3s-killall.sh would stop it";
            self.error(
                "unit-name",
                text,
                format!("rename the unit and set `unit` in {}", current_platform().configuration_name()),
            );
        }
    }

    /// Warns if the unit is disabled or masked. A template's instance may be disabled, because it starts on demand.
    fn check_enabled(&mut self) {
        if is_disabled(self.properties) && *self.role != UnitRole::Instance {
            let text = "the unit is disabled, so it is not repaired and does not start at boot";
            let command = format!("systemctl enable {}", self.unit);
            let fix =
                format!("if this is not intended, {}", current_platform().enable_unit_advice(self.unit, &command));
            self.warning("unit-disabled", text, fix);
        } else if matches!(self.property("UnitFileState"), "masked" | "masked-runtime") {
            self.report_masked();
        }
    }

    /// Checks that the unit runs as the user `expected`, if one is given.
    fn check_user(&mut self, expected: Option<&String>, accounts: &Accounts) {
        let Some(expected) = expected else { return };
        if self.property("DynamicUser") == "yes" {
            let text = format!("DynamicUser=yes changes its user at each start, but {expected} is expected");
            let fix = self.drop_in_advice(&format!("DynamicUser=no and User={expected}"));
            return self.error("unit-user", text, fix);
        }

        let actual = match self.property("User") {
            "" => "root",
            user => user,
        };
        let uid_of = |name: &str| accounts.user(name).map(|user| user.uid).or_else(|| name.parse().ok());
        let is_same_user = match (uid_of(actual), uid_of(expected)) {
            (Some(actual_uid), Some(wanted_uid)) => actual_uid == wanted_uid,
            _ => actual == expected,
        };
        if !is_same_user {
            let why = if uid_of(actual) == Some(0) {
                "it has full root privileges"
            } else {
                "its connections to the other daemons are rejected"
            };
            let text = format!("runs as {actual} instead of {expected}, so {why}");
            let fix = self.drop_in_advice(&format!("User={expected}"));
            self.error(
                "unit-user",
                text,
                format!("{fix}; or set user = \"{actual}\" in {}", current_platform().configuration_name()),
            );
        }
    }

    /// Checks the user, type, start limit, stop timeout and restart policy of the warden, an agent or a wrapper.
    fn check_daemon_settings(&mut self, user: Option<&String>, accounts: &Accounts) {
        self.check_user(user, accounts);

        let kind = self.property("Type");
        if !matches!(kind, "notify" | "notify-reload") {
            let text =
                format!("Type={kind} reports the unit as started before it is ready, so repairs are judged too early");
            self.error("unit-type", text, self.drop_in_advice("Type=notify"));
        }

        let limit = self.property("StartLimitIntervalUSec");
        if parse_time_span(limit) != Some(Duration::ZERO) {
            let text = format!(
                "StartLimitIntervalSec={limit} makes systemd refuse repeated restarts, including repairs; the \
                 repair budgets already limit those"
            );
            self.warning("unit-start-limit", text, self.drop_in_advice("StartLimitIntervalSec=0 under [Unit]"));
        }

        let stop = self.property("TimeoutStopUSec");
        if parse_time_span(stop).is_none_or(|stop| stop > MAX_STOP_TIMEOUT) {
            let text = format!("TimeoutStopSec={stop} delays the repair of a process that ignores SIGTERM");
            self.warning("unit-stop-timeout", text, self.drop_in_advice("TimeoutStopSec=10s"));
        }

        let text = match (self.property("Restart"), self.role) {
            ("always", _) => return,
            (restart, UnitRole::Warden) => format!("Restart={restart}, but only systemd can restart the warden"),
            (restart, UnitRole::Of(DaemonRole::Agent(_))) => {
                format!("Restart={restart}: if two agents crash together, no quorum is left to restart them")
            }
            _ => return,
        };
        self.error("unit-restart", text, self.drop_in_advice("Restart=always"));
    }

    fn check_no_k3s_watchdog(&mut self) {
        let watchdog = self.property("WatchdogUSec");
        if parse_time_span(watchdog) != Some(Duration::ZERO) && !watchdog.is_empty() {
            let text =
                format!("WatchdogSec={watchdog}, but k3s sends no watchdog pings, so systemd will keep killing it");
            self.error("k3s-watchdog", text, current_platform().edit_unit_advice(self.unit, "WatchdogSec=0"));
        }
    }
}

/// The unit files and drop-ins of these units.
pub(crate) fn unit_files(properties_by_unit: &BTreeMap<String, UnitPropertyMap>) -> Vec<String> {
    let lists = properties_by_unit
        .values()
        .flat_map(|properties| ["FragmentPath", "DropInPaths"].map(|name| property(properties, name)));
    let files: BTreeSet<_> = lists.flat_map(str::split_whitespace).collect();
    files.into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
