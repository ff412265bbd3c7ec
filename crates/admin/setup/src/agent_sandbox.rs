//! Relaxes the agents' systemd sandbox so that they can execute the probes' programs and the runbooks' checks.

pub mod trial;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_config::probe::ProbeTarget;
use zeta_bft_harness::script_interpreter;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_settings::platform::current_platform;

const DROP_IN_DIRECTORY: &str = "/etc/systemd/system/zeta-bft-agent@.service.d";
const DROP_IN_NAME: &str = "zeta-bft-runbooks.conf";

/// Writes the systemd drop-in that lets the agents execute the probes and runbook checks. Removes it if there are none.
/// The change takes effect after a `daemon-reload`, when an agent restarts.
pub fn update(settings: &Settings) -> Result<(), Failure> {
    if !is_outdated(settings) {
        return Ok(());
    }

    let path = Path::new(DROP_IN_DIRECTORY).join(DROP_IN_NAME);
    let updated = match drop_in_text(settings) {
        Some(text) => write_drop_in(&path, &text),
        None => files::remove(&path),
    };
    updated.map_err(|error| Failure::new(format!("cannot update {}: {error}", path.display())))
}

/// Whether [`update`] would change the drop-in. It can be outdated even if the agents have loaded the current settings.
pub fn is_outdated(settings: &Settings) -> bool {
    // The drop-in applies only under systemd. NixOS does not need it, because there the agents may already execute
    // everything in the Nix store.
    if ServiceManager::for_paths(&settings.paths) != ServiceManager::Systemd || current_platform().is_nixos() {
        return false;
    }

    let path = Path::new(DROP_IN_DIRECTORY).join(DROP_IN_NAME);
    drop_in_text(settings) != files::read_text(&path, files::SMALL_FILE).ok()
}

/// The text that the drop-in should have, or `None` if the agents need no drop-in.
fn drop_in_text(settings: &Settings) -> Option<String> {
    let header = "# Written by `zeta-bft apply`, so that the agents can run the probes and the runbooks' checks.";
    extra_exec_paths(settings).map(|paths| format!("{header}\n[Service]\nExecPaths={paths}\n"))
}

/// What the agents' `ExecPaths=` needs in addition to the shipped value. `None` if they run no program.
fn extra_exec_paths(settings: &Settings) -> Option<String> {
    let checks = settings.runbooks.iter().filter(|runbook| !runbook.check_as_root).map(|runbook| &runbook.check[0]);
    let probes = settings.probes.values().filter_map(|probe| match &probe.target {
        ProbeTarget::Exec { argv } => argv.first(),
        ProbeTarget::Http { .. } | ProbeTarget::Tcp { .. } => None,
    });
    format_exec_paths(&checks.chain(probes).flat_map(|program| paths_needed_by(program)).collect())
}

/// The real paths that must be executable to run `program`: the program itself and, for a script, its interpreter.
/// For software in /opt, returns its whole directory, because that holds its libraries and helpers.
fn paths_needed_by(program: &str) -> Vec<String> {
    let real_path = |path: &str| fs::canonicalize(path).unwrap_or_else(|_| path.into());
    let script = files::read_text(&real_path(program), files::SMALL_FILE).unwrap_or_default();
    let interpreter = script_interpreter(&script).filter(|path| path.starts_with('/'));

    let widen_to_package = |file: PathBuf| {
        let package = file.ancestors().find(|directory| directory.parent() == Some(Path::new("/opt")));
        package.unwrap_or(&file).display().to_string()
    };
    [program].into_iter().chain(interpreter).map(real_path).map(widen_to_package).collect()
}

fn write_drop_in(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(DROP_IN_DIRECTORY)?;
    files::replace(path, text.as_bytes(), 0o644)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

/// The `ExecPaths=` value that allows `programs`; `None` if there are none. It also allows /usr, /bin and /sbin,
/// because a script needs its tools.
fn format_exec_paths(programs: &BTreeSet<String>) -> Option<String> {
    if programs.is_empty() {
        return None;
    }

    let others = programs.iter().filter(|program| !program.starts_with("/usr/") && !program.contains(char::is_control));
    let escape = |path: &str| path.replace('\\', r"\\").replace('"', r#"\""#).replace('%', "%%");
    let others: String = others.map(|program| format!(" \"-{}\"", escape(program))).collect();
    Some(format!("/usr -/bin -/sbin{others}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_config::{default_up_toml, parse};
    use zeta_bft_host::paths::Paths;

    fn with_probe(probe: &str) -> Option<String> {
        let text =
            format!("{}[subjects.db]\nkind = 'unit'\nunit = 'db'\nprobe = {{ {probe} }}", default_up_toml(false));
        extra_exec_paths(&parse(&text, "node.toml", &Paths::below("/nonexistent".as_ref())).unwrap())
    }

    #[test]
    fn only_an_exec_probe_widens_the_sandbox() {
        assert_eq!(with_probe("tcp = '127.0.0.1:5432'"), None);
        assert_eq!(with_probe("exec = ['/usr/bin/db-ready']").unwrap(), "/usr -/bin -/sbin");
        assert_eq!(with_probe("exec = ['/opt/db/bin/ready']").unwrap(), r#"/usr -/bin -/sbin "-/opt/db""#);
    }

    #[test]
    fn a_linked_script_needs_its_target_and_its_interpreter() {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().canonicalize().unwrap().join("script");
        let link = dir.path().join("link");
        fs::write(&script, "#!/srv/venv/python -I\n").unwrap();
        std::os::unix::fs::symlink(&script, &link).unwrap();

        assert_eq!(paths_needed_by(link.to_str().unwrap()), [script.to_str().unwrap(), "/srv/venv/python"]);
    }

    #[test]
    fn paths_are_quoted_and_cannot_add_a_setting() {
        let programs = ["/usr/bin/test", "/opt/a b%i", "/opt/x\nUser=root"].map(str::to_owned);
        assert_eq!(format_exec_paths(&programs.into()).unwrap(), r#"/usr -/bin -/sbin "-/opt/a b%%i""#);
    }
}
