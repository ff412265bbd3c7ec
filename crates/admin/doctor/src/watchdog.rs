//! Reports whether systemd feeds a hardware watchdog, the only thing that can recover a node from a hung kernel.
//!
//! Many virtual machines have no watchdog, so the result never affects the exit code.

use super::finding::{CheckGroup, ReportSection};
use super::tools;
use std::path::Path;
use zeta_bft_host::ownership::{FileReadError, FileSystemView};
use zeta_bft_host::tools::systemctl::ShownProperties;
use zeta_bft_settings::platform::current_platform;

const FINDING_ID: &str = "hardware-watchdog";
const SUBJECT: &str = "hardware watchdog";
const LOAD_DRIVER: &str = "load the board's watchdog driver, or give the virtual machine a watchdog device";

pub(super) async fn query_watchdog_settings() -> Result<ShownProperties, FileReadError> {
    tools::systemctl_show(&[], "RuntimeWatchdogUSec,WatchdogDevice").await
}

/// Reports the hardware watchdog's state, using sysfs and systemd's settings in `settings` (from
/// [`query_watchdog_settings`]). The device is never opened, because that would start its timer.
pub(super) fn check(file_system: &FileSystemView, settings: Result<ShownProperties, FileReadError>) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Kernel);
    let Some(settings) = section.ok_or_record_skip(FINDING_ID, SUBJECT, settings) else { return section };
    let Some(timeout) = settings.get("RuntimeWatchdogUSec") else {
        section.skipped(FINDING_ID, SUBJECT, "systemd did not report RuntimeWatchdogUSec");
        return section;
    };

    let device = settings.get("WatchdogDevice").filter(|device| !["", "/dev/watchdog"].contains(device));
    let device = device.unwrap_or("/dev/watchdog0");
    // These attributes exist only in kernels with CONFIG_WATCHDOG_SYSFS.
    let has_attribute = |attribute: &str, value: &str| {
        let file = format!("/sys/class/watchdog/{}/{attribute}", device.trim_start_matches("/dev/"));
        file_system.read(&file).is_ok_and(|text| text.trim() == value)
    };

    let off = |why: String, next: &str| (format!("off: {why}; a hung kernel may stay hung"), Some(next.to_owned()));
    let is_off_in_systemd = timeout == "0";
    let (text, next) = if file_system.look(Path::new(device)).is_err() {
        off(format!("there is no {device}"), LOAD_DRIVER)
    } else if has_attribute("identity", "Software Watchdog") {
        off(format!("{device} is only a kernel timer"), LOAD_DRIVER)
    } else if is_off_in_systemd && has_attribute("state", "active") {
        (format!("on: a program other than systemd uses {device}"), None)
    } else if is_off_in_systemd {
        off(format!("systemd does not use {device}"), &current_platform().enable_watchdog_advice())
    } else if has_attribute("state", "inactive") {
        off(format!("systemd has not started {device}"), "check `journalctl -b -g watchdog`")
    } else if timeout == "infinity" {
        (format!("on: systemd uses {device} with its default timeout"), None)
    } else {
        (format!("on: systemd uses {device} with a timeout of {timeout}"), None)
    };
    section.note(FINDING_ID, SUBJECT, text, next);
    section
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use zeta_bft_host::ownership::fixture::Tree;

    #[test]
    fn the_watchdog_is_on_only_if_a_hardware_device_is_in_use_and_it_never_warns() {
        let device = || Tree::new().file("/dev/watchdog0", "");
        let state = |state: &str| device().file("/sys/class/watchdog/watchdog0/state", state);
        let softdog = state("active\n").file("/sys/class/watchdog/watchdog0/identity", "Software Watchdog\n");
        for (tree, timeout, expected) in [
            (Tree::new(), "30s", "off: there is no /dev/watchdog0"),
            (softdog, "30s", "off: /dev/watchdog0 is only a kernel timer"),
            (device(), "0", "off: systemd does not use"),
            (state("inactive\n"), "30s", "off: systemd has not started"),
            (state("active\n"), "0", "on: a program other than systemd"),
            (state("active\n"), "infinity", "on: systemd uses /dev/watchdog0 with its default"),
            (device(), "30s", "on: systemd uses /dev/watchdog0 with a timeout of 30s"),
        ] {
            let section =
                check(&tree.node(), Ok(format!("WatchdogDevice=\nRuntimeWatchdogUSec={timeout}\n").as_str().into()));
            assert!(
                section.findings[0].text.starts_with(expected) && section.level() == FindingLevel::Ok,
                "{section:?}"
            );
        }
        for answer in [Err(FileReadError::Absent), Ok(ShownProperties::default())] {
            assert_eq!(check(&device().node(), answer).level(), FindingLevel::Skipped);
        }
    }
}
