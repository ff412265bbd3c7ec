//! The files that `zeta-bft adopt --apply` writes.

use super::tick::{AdoptedTick, TickProgram};
use std::path::PathBuf;
use zeta_bft_harness::Harness;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_setup::activation::adoption_drop_in;

/// The path at which the Debian package installs `zeta-bft`.
pub const INSTALLED_PROGRAM: &str = "/usr/bin/zeta-bft";
const HEADER: &str = "# Written by `zeta-bft adopt --apply`; removed by `zeta-bft adopt --undo`.\n";

/// A file to be written. Not `Debug`, since a tick script may hold secrets.
pub struct NewFile {
    pub path: PathBuf,
    pub(super) text: String,
    /// The only user who may read the file; `None` makes it world-readable.
    pub(super) private_to: Option<u32>,
}

/// The directory for tick scripts and adoption records.
pub(super) fn adoption_directory(paths: &Paths) -> PathBuf {
    paths.config().join("adopted")
}

/// The path of the file in `conf.d` that holds an adopted persona's settings.
pub(super) fn conf_d_file_path(paths: &Paths, persona: &str) -> PathBuf {
    paths.conf_d().join(format!("90-adopt-{persona}.toml"))
}

/// The path of the script that is generated for a persona's tick.
fn script_path(paths: &Paths, persona: &str) -> PathBuf {
    adoption_directory(paths).join(format!("{persona}.sh"))
}

/// The persona's `command` setting: the CLI's command line, or a shell that runs the generated script.
pub(super) fn tick_command(paths: &Paths, persona: &str, tick: &AdoptedTick) -> Vec<String> {
    match &tick.program {
        TickProgram::Command(argv) => argv.clone(),
        TickProgram::Script { shell, .. } => {
            [&shell[..], &[script_path(paths, persona).display().to_string()]].concat()
        }
    }
}

/// The files of an adoption, in write order. The drop-in is last, because it needs the other files.
pub(super) fn adoption_files(
    paths: &Paths,
    persona: &str,
    unit: &str,
    login: &PasswdEntry,
    shares_user: bool,
    tick: &AdoptedTick,
) -> Vec<NewFile> {
    let public_file = |path, text: String| NewFile { path, text: HEADER.to_owned() + &text, private_to: None };

    let mut new_files = Vec::new();
    if let TickProgram::Script { text, .. } = &tick.program {
        new_files
            .push(NewFile { private_to: Some(login.uid), ..public_file(script_path(paths, persona), text.clone()) });
    }
    new_files.push(public_file(
        conf_d_file_path(paths, persona),
        conf_d_file_text(paths, persona, login, shares_user, tick),
    ));
    new_files.push(public_file(adoption_drop_in(unit), drop_in_text(persona)));
    new_files
}

/// The TOML for an adopted persona's file in `conf.d`.
fn conf_d_file_text(
    paths: &Paths,
    persona: &str,
    login: &PasswdEntry,
    shares_user: bool,
    tick: &AdoptedTick,
) -> String {
    let command = tick_command(paths, persona, tick);
    let duration_value = |duration| toml::Value::from(humantime::format_duration(duration).to_string());
    // Name the harness only if the command does not reveal it.
    let harness = if Harness::from_command(&command).is_none() { tick.harness } else { None };
    // A generated script has its own `cd`.
    let working_dir = if matches!(tick.program, TickProgram::Command(_)) { tick.directory.as_deref() } else { None };

    let keys = [
        ("user", Some(login.name.to_string_lossy().as_ref().into())),
        ("command", Some(command.into())),
        ("harness", harness.map(|harness| harness.name().into())),
        ("working_dir", working_dir.map(Into::into)),
        ("tick_interval", tick.interval.map(duration_value)),
        ("tick_limit", tick.time_limit.map(duration_value)),
    ];
    let keys: String = keys.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect();
    format!("{}\n[personas.{persona}]\n{keys}", if shares_user { "allow_shared_uid = true\n" } else { "" })
}

/// The systemd drop-in that makes an adopted unit run the wrapper instead of its old shell loop. It omits the shipped
/// units' `KillMode=mixed`. The drop-in is already in effect when systemd stops the old loop, and with `mixed` the
/// loop's CLI would get no SIGTERM.
fn drop_in_text(persona: &str) -> String {
    format!(
        "[Unit]
Wants=zeta-bft-room@wrap-{persona}.service
After=zeta-bft-room@wrap-{persona}.service
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
ExecStart=
ExecStart={INSTALLED_PROGRAM} wrap --persona {persona}
RuntimeDirectory=zeta-bft/wrap-{persona}
TimeoutStartSec=30s
TimeoutStopSec=10s
KillMode=control-group
KillSignal=SIGTERM
OOMPolicy=continue
"
    )
}
