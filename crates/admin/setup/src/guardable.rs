//! Finds the unit that the operator names, and refuses one that the committee would not check or repair.
//!
//! A unit that only groups others is refused, because it has no process to guard. Its probe's port would belong to
//! another unit, so the guarded unit would be restarted whenever that other unit is down.

use crate::guard::UNITS as K3S_UNITS;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::tools::{block_on, read_unit_properties};
use zeta_bft_config::full_unit_name;
use zeta_bft_core::protocol::evidence::ActiveState;
use zeta_bft_host::systemd::bus;
use zeta_bft_host::tools::systemctl::ShownProperties;
use zeta_bft_settings::platform::current_platform;

const PROPERTIES: &str = "Id,LoadState,ActiveState,UnitFileState,Type,RemainAfterExit,MainPID,ConsistsOf,TriggeredBy,\
    Triggers,WantedBy,RestartPreventExitStatus";

/// A systemd service that the committee can check and repair.
pub struct GuardableUnit {
    /// The unit's real name.
    pub unit: String,
    /// Whether it is a job that a timer or a path unit starts. A daemon that starts at boot, or from a one-time timer,
    /// is not a job.
    pub is_job: bool,
    pub is_oneshot: bool,
    /// systemd knows no main process of this daemon, and so never learns how it exited.
    pub lacks_known_main_process: bool,
    /// The value of `RestartPreventExitStatus=`, if it has one.
    pub restart_prevent_exit_status: Option<String>,
}

/// Looks up the service that the operator typed, and checks that it can be guarded. The name may be an alias, or lack
/// `.service`.
pub fn find_guardable_service(typed_name: &str) -> Result<GuardableUnit, Failure> {
    let name = full_unit_name(typed_name);
    if name.contains(['*', '?', '[']) || name.contains("@.") {
        return Err(Failure::new(format!("{name} does not name a single unit"))
            .hint(format!("choose one from `systemctl list-units '{}'`", name.replace("@.", "@*."))));
    }

    let properties = block_on("systemctl", read_unit_properties(&name, PROPERTIES))?;
    let unit = properties.get("Id").unwrap_or(&name);
    if let Some((problem, hint)) = reason_not_to_guard(unit, &properties) {
        return Err(Failure::new(format!("{unit} {problem}")).hint(hint));
    }

    let final_exits = properties.get("RestartPreventExitStatus").filter(|exits| !exits.is_empty()).map(str::to_owned);
    let is_job = is_job(&properties, is_repeating_timer);
    let is_oneshot = properties.get("Type") == Some("oneshot");
    Ok(GuardableUnit {
        unit: unit.to_owned(),
        is_job,
        is_oneshot,
        lacks_known_main_process: lacks_known_main_process(&properties),
        restart_prevent_exit_status: final_exits,
    })
}

/// Whether the unit is a job that a timer or a path unit starts, and not a daemon. A oneshot needs only such a trigger.
/// Any other unit must also not start at boot, and its trigger must fire repeatedly.
fn is_job(properties: &ShownProperties, timer_repeats: impl Fn(&str) -> bool) -> bool {
    let get = |name| properties.get(name).unwrap_or_default();
    let mut schedules = get("TriggeredBy").split_whitespace().filter(|trigger| !trigger.ends_with(".socket"));
    if get("Type") == "oneshot" {
        return schedules.next().is_some();
    }
    get("WantedBy").is_empty() && schedules.any(|trigger| trigger.ends_with(".path") || timer_repeats(trigger))
}

/// Asks systemd whether `timer` fires repeatedly. A timer that cannot be read counts as a one-time timer, so that
/// `guard` promises no warning about a hang.
fn is_repeating_timer(timer: &str) -> bool {
    let read = async { Ok(matches!(bus::read_timer_repeats(timer).await, Ok(true))) };
    block_on("systemd", read).unwrap_or(false)
}

/// Whether the unit is an active forking daemon whose main process systemd does not know.
fn lacks_known_main_process(properties: &ShownProperties) -> bool {
    let signs = [("Type", "forking"), ("ActiveState", "active"), ("MainPID", "0")];
    signs.into_iter().all(|(name, value)| properties.get(name) == Some(value))
}

/// Why `unit` should not be guarded, and what to do instead.
fn reason_not_to_guard(unit: &str, properties: &ShownProperties) -> Option<(&'static str, String)> {
    let get = |name| properties.get(name).unwrap_or_default();
    let hint_to_guard = |property| {
        let services = get(property).split_whitespace().filter(|other| other.ends_with(".service"));
        let commands: Vec<_> = services.map(|service| format!("`zeta-bft guard {service}`")).collect();
        if commands.is_empty() {
            return None;
        }
        Some(format!("guard what it runs: {}", commands.join(", ")))
    };

    let is_service = unit.ends_with(".service");
    let has_no_process = !is_service || (get("Type") == "oneshot" && get("MainPID") == "0");
    let is_triggered = !get("TriggeredBy").is_empty();
    let is_started = ActiveState::from_word(get("ActiveState")).is_some_and(ActiveState::is_started);

    Some(if get("LoadState") == "not-found" {
        ("does not exist", "find its name with `systemctl list-units --type=service`".to_owned())
    } else if K3S_UNITS.contains(&unit) {
        ("runs k3s, which has its own checks", current_platform().guard_k3s_advice().to_owned())
    } else if unit.starts_with("zeta-bft-") {
        ("is part of zeta-bft", "`zeta-bft status` already reports on it".to_owned())
    } else if get("LoadState") == "masked" || get("UnitFileState").starts_with("masked") {
        (
            "is masked, so it would not be repaired",
            current_platform().unmask_unit_advice(unit, None, &format!("systemctl unmask {unit}")),
        )
    } else if get("LoadState") != "loaded" {
        ("cannot be loaded", format!("see `systemctl status {unit}`"))
    } else if has_no_process && let Some(hint) = hint_to_guard("ConsistsOf") {
        ("only groups other units, and has no process to watch", hint)
    } else if !is_service {
        ("is not a service", hint_to_guard("Triggers").unwrap_or_else(|| "name a .service unit".to_owned()))
    } else if has_no_process && get("RemainAfterExit") == "no" && !is_triggered {
        ("runs once and exits, so it has no process to watch", "if it is a regular job, start its timer".to_owned())
    } else if get("UnitFileState") == "disabled" && !is_triggered {
        (
            "is disabled, so it would not be repaired",
            current_platform().enable_unit_advice(unit, &format!("systemctl enable --now {unit}")),
        )
    } else if !is_started && !is_triggered {
        ("is not running", format!("run `systemctl start {unit}` first"))
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The objection to a running, enabled service with these changes. The properties are constructed.
    fn objection_to(unit: &str, changes: &str) -> String {
        let text = format!("LoadState=loaded\nActiveState=active\nUnitFileState=enabled\nMainPID=7\n{changes}");
        reason_not_to_guard(unit, &text.as_str().into())
            .map(|(problem, hint)| format!("{problem}: {hint}"))
            .unwrap_or_default()
    }

    #[test]
    fn a_running_service_or_one_that_waits_for_its_trigger_is_accepted() {
        let idle = "ActiveState=inactive\nUnitFileState=disabled\nTriggeredBy=a.socket";
        for changes in ["", "UnitFileState=static", "ConsistsOf=b.service", "Type=oneshot\nMainPID=0", idle] {
            assert_eq!(objection_to("a.service", changes), "", "{changes}");
        }
    }

    #[test]
    fn a_daemon_that_starts_at_boot_or_from_a_one_time_timer_is_no_job() {
        for (properties, expected) in [
            ("Type=oneshot\nTriggeredBy=a.timer\nWantedBy=multi-user.target", true),
            ("Type=simple\nTriggeredBy=a.timer\nWantedBy=", true),
            ("Type=notify\nTriggeredBy=a.socket a.path\nWantedBy=multi-user.target", false),
            ("Type=simple\nTriggeredBy=a.socket\nWantedBy=", false),
            ("Type=simple\nTriggeredBy=once.timer\nWantedBy=", false),
            ("Type=simple\nTriggeredBy=once.timer a.path\nWantedBy=", true),
            ("Type=oneshot\nTriggeredBy=once.timer\nWantedBy=", true),
        ] {
            assert_eq!(is_job(&properties.into(), |timer| timer != "once.timer"), expected, "{properties}");
        }
    }

    #[test]
    fn a_unit_that_would_not_be_repaired_is_refused_with_the_next_step() {
        for (unit, changes, expected) in [
            ("a.service", "LoadState=not-found", "does not exist"),
            ("a.service", "LoadState=masked", "is masked"),
            ("a.service", "LoadState=bad-setting", "systemctl status a.service"),
            ("a.service", "UnitFileState=disabled", "is disabled"),
            ("a.service", "ActiveState=failed", "systemctl start a.service"),
            ("a.service", "Type=oneshot\nMainPID=0\nConsistsOf=a@1.service", "`zeta-bft guard a@1.service`"),
            ("a.service", "Type=oneshot\nRemainAfterExit=no\nActiveState=inactive\nMainPID=0", "runs once"),
            ("a.target", "ConsistsOf=b.service c.timer", "runs: `zeta-bft guard b.service`"),
            ("a.timer", "Triggers=a.service", "`zeta-bft guard a.service`"),
            ("k3s-agent.service", "", "its own checks"),
            ("zeta-bft-warden.service", "", "part of zeta-bft"),
        ] {
            let objection = objection_to(unit, changes);
            assert!(objection.contains(expected), "{unit} with {changes}: {objection}");
        }
    }
}
