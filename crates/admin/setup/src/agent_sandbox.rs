//! Relaxes the agents' systemd sandbox so that they can execute the runbooks' precondition checks.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::{fs, io};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_host::files;
use zeta_bft_host::paths::Manager;
use zeta_bft_settings::platform::platform;

const DIRECTORY: &str = "/etc/systemd/system/zeta-bft-agent@.service.d";
const FILE: &str = "zeta-bft-runbooks.conf";

/// Writes the systemd drop-in that lets the agents execute the runbooks' checks, or removes it if no check needs it.
/// The change takes effect after a `daemon-reload`, when an agent restarts.
pub fn update(settings: &Settings) -> Result<(), Failure> {
    if !is_outdated(settings) {
        return Ok(());
    }
    let path = Path::new(DIRECTORY).join(FILE);
    let written = wanted(settings).map_or_else(|| files::remove(&path), |text| write(&path, &text));
    written.map_err(|error| Failure::new(format!("cannot update {}: {error}", path.display())))
}

/// Whether [`update`] would change the drop-in. That can be so although the agents have loaded the current settings.
pub fn is_outdated(settings: &Settings) -> bool {
    // The drop-in applies only under systemd. NixOS does not need it, because there the agents may already execute
    // everything in the Nix store.
    Manager::of(&settings.paths) == Manager::Systemd
        && !platform().is_nixos()
        && wanted(settings) != files::read_text(&Path::new(DIRECTORY).join(FILE), files::SMALL_FILE).ok()
}

fn wanted(settings: &Settings) -> Option<String> {
    let checks = settings.runbooks.iter().filter(|runbook| !runbook.check_as_root);
    drop_in(checks.map(|runbook| runbook.check[0].as_str()).collect())
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    files::replace(path, text.as_bytes(), 0o644)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

/// The drop-in that lets the agents execute `programs`; `None` if there are none. It also allows /usr, /bin and /sbin,
/// because a script needs its interpreter and tools.
fn drop_in(programs: BTreeSet<&str>) -> Option<String> {
    let others = programs.iter().filter(|program| !program.starts_with("/usr/") && !program.contains(char::is_control));
    let escape = |path: &str| path.replace('\\', r"\\").replace('"', r#"\""#).replace('%', "%%");
    let others: String = others.map(|program| format!(" \"-{}\"", escape(program))).collect();
    let header = "# Written by `zeta-bft apply`, so that the agents can run the runbooks' checks.";
    (!programs.is_empty()).then(|| format!("{header}\n[Service]\nExecPaths=/usr -/bin -/sbin{others}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drop_in_exists_only_with_checks_and_quotes_their_paths() {
        assert_eq!(drop_in(BTreeSet::new()), None);
        let text = drop_in(["/usr/bin/test", "/opt/a b%i", "/opt/x\nUser=root"].into()).unwrap();
        assert!(text.ends_with("\nExecPaths=/usr -/bin -/sbin \"-/opt/a b%%i\"\n"), "{text}");
    }
}
