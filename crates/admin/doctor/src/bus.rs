//! Checks systemd, the D-Bus system bus, polkit, and the polkit rule that lets the warden send pages.

use super::finding::{CheckGroup, ReportSection};
use super::rights::OUR_RULE;
use super::units::{UnitPropertyMap, property};
use std::path::Path;
use zeta_bft_host::ownership::{FileKind, FileReadError, FileSystemView};
use zeta_bft_settings::platform::current_platform;

pub const SOCKET: &str = "/run/dbus/system_bus_socket";
/// The oldest supported systemd, which is that of Debian 12.
const MIN_SYSTEMD: u32 = 252;
/// The oldest supported polkit: 0.106, the first version with JavaScript rules.
const MIN_POLKIT: u32 = 106;
/// The directories in which `zeta-bft init`, a package or the NixOS module may have installed zeta-bft's polkit rule.
const RULE_DIRECTORIES: &[&str] =
    &["/etc/polkit-1/rules.d", "/usr/share/polkit-1/rules.d", "/run/current-system/sw/share/polkit-1/rules.d"];

/// The results of probing systemd, polkit and the bus.
#[derive(Clone, Debug)]
pub struct BusProbeResults {
    /// The output of `systemctl --version`.
    pub systemd: Result<String, FileReadError>,
    /// The output of `pkaction --version`.
    pub polkit: Result<String, FileReadError>,
    pub polkit_unit: Option<UnitPropertyMap>,
    pub connected: Result<(), FileReadError>,
}

/// Checks systemd, D-Bus and polkit. `expected_rule` is the expected text of the polkit rule, if known.
pub fn check(
    file_system: &FileSystemView,
    probe_results: &BusProbeResults,
    expected_rule: Option<&str>,
) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Bus);
    if !is_systemd_running(file_system) {
        section.error(
            "systemd-absent",
            "PID 1",
            "systemd is not PID 1 (/run/systemd/system is missing), so no unit can be watched or repaired",
            "use a node that runs systemd, or try `zeta-bft up`, which does not need it",
        );
    }
    check_systemd_version(&probe_results.systemd, &mut section);
    check_system_bus(file_system, &probe_results.connected, &mut section);
    check_polkit(probe_results, &mut section);
    match expected_rule {
        Some(expected_rule) => check_polkit_rule(file_system, expected_rule, &mut section),
        None => {
            section.skipped("polkit-rule", "polkit", "rule not checked, because the configuration could not be loaded")
        }
    }
    section.summed_up("systemd is PID 1, D-Bus responds, the polkit rule is current")
}

/// Whether systemd is the node's init system. This is the test of sd_booted(3).
pub fn is_systemd_running(file_system: &FileSystemView) -> bool {
    file_system.look(Path::new("/run/systemd/system")).is_ok_and(|info| info.kind == FileKind::Folder)
}

/// The major version in the output of `systemctl --version`, which starts like `systemd 258~rc1`.
fn parse_systemd_version(output: &str) -> Option<u32> {
    let word = output.split_whitespace().nth(1)?;
    let digits: String = word.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().ok()
}

/// Reports a systemd that is too old. `output` is that of `systemctl --version`.
fn check_systemd_version(output: &Result<String, FileReadError>, section: &mut ReportSection) {
    let version = output.as_deref().ok().and_then(parse_systemd_version);
    match (version, output) {
        (Some(version), _) if version < MIN_SYSTEMD => section.error(
            "systemd-old",
            "systemd",
            format!("version {version} is too old: zeta-bft needs {MIN_SYSTEMD} or newer"),
            "upgrade systemd (Debian 12 has 252)",
        ),
        (Some(_), _) => {}
        (None, Err(error)) => section.skipped("systemd-old", "systemd", format!("`systemctl --version`: {error}")),
        (None, Ok(_)) => section.skipped("systemd-old", "systemd", "cannot parse the output of `systemctl --version`"),
    }
}

/// Reports if the system bus has no socket, or if the attempt to connect to it (`connected`) failed.
fn check_system_bus(file_system: &FileSystemView, connected: &Result<(), FileReadError>, section: &mut ReportSection) {
    let fix = format!("run `systemctl start dbus.socket`, or {}", current_platform().install_dbus_advice());
    match (file_system.look(Path::new(SOCKET)), connected) {
        (Err(FileReadError::Absent), _) => {
            let text = format!("{SOCKET} does not exist, so agents cannot see units and no repair is possible");
            section.error("bus-absent", "system bus", text, fix);
        }
        (Err(error), _) => section.skipped("bus-absent", "system bus", error.to_string()),
        (Ok(_), Ok(())) => {}
        (Ok(_), Err(FileReadError::Denied)) => {
            section.skipped("bus-silent", "system bus", FileReadError::Denied.to_string())
        }
        (Ok(_), Err(error)) => {
            let text =
                format!("cannot connect to {SOCKET} ({error}), so agents cannot see units and no repair is possible");
            section.error("bus-silent", "system bus", text, fix);
        }
    }
}

/// Reports a polkit that has failed, is not installed, or is too old to read JavaScript rules.
fn check_polkit(probe_results: &BusProbeResults, section: &mut ReportSection) {
    let consequence = "the warden needs polkit to send pages";
    match probe_results.polkit_unit.as_ref().map(|unit| (property(unit, "LoadState"), property(unit, "ActiveState"))) {
        None => section.skipped("polkit", "polkit", "cannot query systemd about polkit.service"),
        Some(("loaded", "failed")) => {
            let fix = "check `journalctl -u polkit`, then run `systemctl restart polkit`";
            section.error("polkit-failed", "polkit", format!("polkit.service has failed: {consequence}"), fix);
        }
        // An inactive polkit is fine: D-Bus starts it on demand.
        Some(("loaded", _)) => {}
        Some(("", _)) => section.skipped("polkit", "polkit", "systemd reported no LoadState for polkit.service"),
        Some((state, _)) => {
            let can_unmask = state == "masked" && !current_platform().is_nixos();
            let fix =
                if can_unmask { "systemctl unmask polkit.service" } else { current_platform().install_polkit_advice() };
            section.error("polkit-absent", "polkit", format!("polkit.service is {state}: {consequence}"), fix);
        }
    }

    // The format is `pkaction version 0.105` up to 0.120, then `pkaction version 121`.
    if let Ok(output) = &probe_results.polkit
        && let Some(version) = output.split_whitespace().last()
        && let Ok(minor) = version.strip_prefix("0.").unwrap_or(version).parse::<u32>()
        && minor < MIN_POLKIT
    {
        let text =
            format!("version {version} ignores rules.d (needs 0.{MIN_POLKIT} or newer), so pages cannot be sent");
        section.error("polkit-old", "polkit", text, "upgrade polkit (Debian 12 has 122)");
    }
}

/// Checks that zeta-bft's polkit rule is installed and has the text `expected_rule`. Only the first copy found is
/// compared.
fn check_polkit_rule(file_system: &FileSystemView, expected_rule: &str, section: &mut ReportSection) {
    let fix = current_platform().polkit_rule_advice();
    for directory in RULE_DIRECTORIES {
        let path = format!("{directory}/{OUR_RULE}");
        match file_system.read(&path) {
            Ok(text) if text.trim() == expected_rule.trim() => return,
            Ok(_) => {
                let text = "differs from the output of `zeta-bft polkit`: it may block pages or grant too much";
                return section.error("polkit-rule-differs", &path, text, fix);
            }
            Err(FileReadError::Absent) => {}
            Err(error) => return section.skipped("polkit-rule-differs", &path, error.to_string()),
        }
    }
    let text = format!("{OUR_RULE} is missing, so the warden cannot send pages");
    section.error("polkit-rule-missing", "polkit", text, fix);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use zeta_bft_host::ownership::fixture::Tree;

    fn answers() -> BusProbeResults {
        let unit = [("LoadState", "loaded"), ("ActiveState", "inactive")];
        BusProbeResults {
            systemd: Ok("systemd 252 (252.39-1~deb12u2)\n+PAM".into()),
            polkit: Ok("pkaction version 122\n".into()),
            polkit_unit: Some(unit.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            connected: Ok(()),
        }
    }

    fn node() -> Tree {
        Tree::new()
            .directory("/run/systemd/system")
            .file(SOCKET, "")
            .file("/etc/polkit-1/rules.d/49-zeta-bft.rules", "rule\n")
    }

    fn found(tree: &Tree, answers: &BusProbeResults) -> Vec<(&'static str, FindingLevel)> {
        let section = check(&tree.node(), answers, Some("rule"));
        section.findings.iter().map(|finding| (finding.id, finding.level)).collect()
    }

    #[test]
    fn a_node_with_systemd_dbus_and_the_polkit_rule_has_no_findings() {
        assert_eq!(found(&node(), &answers()), []);
    }

    #[test]
    fn the_polkit_rule_check_is_skipped_if_the_expected_rule_is_unknown() {
        let section = check(&node().node(), &answers(), None);
        assert_eq!(section.level(), FindingLevel::Skipped);
    }

    #[test]
    fn missing_systemd_or_dbus_is_an_error() {
        let tree = Tree::new().file("/etc/polkit-1/rules.d/49-zeta-bft.rules", "rule");
        assert_eq!(
            found(&tree, &answers()),
            [("systemd-absent", FindingLevel::Error), ("bus-absent", FindingLevel::Error)]
        );
        let refused = BusProbeResults { connected: Err(FileReadError::Other("refused".into())), ..answers() };
        assert_eq!(found(&node(), &refused), [("bus-silent", FindingLevel::Error)]);
    }

    #[test]
    fn a_too_old_systemd_or_polkit_is_an_error_but_an_unknown_version_is_not() {
        let of = |systemd: &str, polkit: &str| {
            found(&node(), &BusProbeResults { systemd: Ok(systemd.into()), polkit: Ok(polkit.into()), ..answers() })
        };
        assert_eq!(of("systemd 251 (251.3)", "pkaction version 122"), [("systemd-old", FindingLevel::Error)]);
        assert_eq!(of("systemd 252", "pkaction version 0.105"), [("polkit-old", FindingLevel::Error)]);
        assert_eq!(of("systemd 258~rc1", "pkaction version 0.120"), []);
        assert_eq!(of("", ""), [("systemd-old", FindingLevel::Skipped)]);
        assert_eq!(of("é 99999999999999999999", "x\u{0}y é"), [("systemd-old", FindingLevel::Skipped)]);
    }

    #[test]
    fn a_failed_or_missing_polkit_is_an_error() {
        let of = |load: &str, active: &str| {
            let unit = [("LoadState", load), ("ActiveState", active)];
            let unit = unit.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            found(&node(), &BusProbeResults { polkit_unit: Some(unit), ..answers() })
        };
        assert_eq!(of("loaded", "failed"), [("polkit-failed", FindingLevel::Error)]);
        assert_eq!(of("not-found", "inactive"), [("polkit-absent", FindingLevel::Error)]);
        assert_eq!(of("masked", "inactive"), [("polkit-absent", FindingLevel::Error)]);
        assert_eq!(
            found(&node(), &BusProbeResults { polkit_unit: None, ..answers() }),
            [("polkit", FindingLevel::Skipped)]
        );
    }

    #[test]
    fn a_missing_or_outdated_polkit_rule_is_an_error() {
        let rule = "/etc/polkit-1/rules.d/49-zeta-bft.rules";
        assert_eq!(found(&node().file(rule, "older"), &answers()), [("polkit-rule-differs", FindingLevel::Error)]);
        assert_eq!(found(&node().gone(rule), &answers()), [("polkit-rule-missing", FindingLevel::Error)]);
        let tree = node().gone(rule).file("/usr/share/polkit-1/rules.d/49-zeta-bft.rules", "rule");
        assert_eq!(found(&tree, &answers()), []);
    }
}
