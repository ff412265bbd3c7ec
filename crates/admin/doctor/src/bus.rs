//! Checks systemd and the D-Bus system bus.

use super::finding::{CheckGroup, ReportSection};
use std::path::Path;
use zeta_bft_host::ownership::{FileKind, FileReadError, FileSystemView};
use zeta_bft_settings::platform::current_platform;

pub const SOCKET: &str = "/run/dbus/system_bus_socket";
/// The oldest supported systemd, which is that of Debian 12.
const MIN_SYSTEMD: u32 = 252;

/// The results of probing systemd and the bus.
#[derive(Clone, Debug)]
pub struct BusProbeResults {
    /// The output of `systemctl --version`.
    pub systemd: Result<String, FileReadError>,
    pub connected: Result<(), FileReadError>,
}

pub fn check(file_system: &FileSystemView, probe_results: &BusProbeResults) -> ReportSection {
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
    section.summed_up("systemd is PID 1, D-Bus responds")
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use zeta_bft_host::ownership::fixture::Tree;

    fn answers() -> BusProbeResults {
        BusProbeResults { systemd: Ok("systemd 252 (252.39-1~deb12u2)\n+PAM".into()), connected: Ok(()) }
    }

    fn node() -> Tree {
        Tree::new().directory("/run/systemd/system").file(SOCKET, "")
    }

    fn found(tree: &Tree, answers: &BusProbeResults) -> Vec<(&'static str, FindingLevel)> {
        check(&tree.node(), answers).findings.iter().map(|finding| (finding.id, finding.level)).collect()
    }

    #[test]
    fn missing_systemd_or_dbus_is_an_error() {
        assert_eq!(found(&node(), &answers()), []);
        assert_eq!(
            found(&Tree::new(), &answers()),
            [("systemd-absent", FindingLevel::Error), ("bus-absent", FindingLevel::Error)]
        );
        let refused = BusProbeResults { connected: Err(FileReadError::Other("refused".into())), ..answers() };
        assert_eq!(found(&node(), &refused), [("bus-silent", FindingLevel::Error)]);
    }

    #[test]
    fn a_too_old_systemd_is_an_error_but_an_unknown_version_is_not() {
        let of = |systemd: &str| found(&node(), &BusProbeResults { systemd: Ok(systemd.into()), ..answers() });
        assert_eq!(of("systemd 251 (251.3)"), [("systemd-old", FindingLevel::Error)]);
        assert_eq!(of("systemd 258~rc1"), []);
        assert_eq!(of(""), [("systemd-old", FindingLevel::Skipped)]);
        assert_eq!(of("é 99999999999999999999"), [("systemd-old", FindingLevel::Skipped)]);
    }
}
