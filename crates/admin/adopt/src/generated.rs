//! The files that `zeta-bft adopt --apply` writes.

use super::tick::{Run, Tick};
use std::path::PathBuf;
use zeta_bft_harness::Harness;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::Login;
use zeta_bft_setup::activation::adoption_drop_in;

/// The path at which the Debian package installs `zeta-bft`.
pub const PROGRAM: &str = "/usr/bin/zeta-bft";
const HEADER: &str = "# Written by `zeta-bft adopt --apply`; removed by `zeta-bft adopt --undo`.\n";

/// A file to be written. Not `Debug`, since a tick script may hold secrets.
pub struct NewFile {
    pub path: PathBuf,
    pub(super) text: String,
    /// The only user who may read the file; `None` makes it world-readable.
    pub(super) private_to: Option<u32>,
}

/// The directory for tick scripts and adoption records.
pub(super) fn directory(paths: &Paths) -> PathBuf {
    paths.config().join("adopted")
}

pub(super) fn fragment_path(paths: &Paths, persona: &str) -> PathBuf {
    paths.conf_d().join(format!("90-adopt-{persona}.toml"))
}

fn script_path(paths: &Paths, persona: &str) -> PathBuf {
    directory(paths).join(format!("{persona}.sh"))
}

pub(super) fn command(paths: &Paths, persona: &str, tick: &Tick) -> Vec<String> {
    match &tick.run {
        Run::Command(argv) => argv.clone(),
        Run::Script { shell, .. } => [&shell[..], &[script_path(paths, persona).display().to_string()]].concat(),
    }
}

/// The files of an adoption, in write order. The drop-in is last, because it needs the other files.
pub(super) fn files(
    paths: &Paths,
    persona: &str,
    unit: &str,
    login: &Login,
    shared: bool,
    tick: &Tick,
) -> Vec<NewFile> {
    let public = |path, text: String| NewFile { path, text: HEADER.to_owned() + &text, private_to: None };
    let script = match &tick.run {
        Run::Script { text, .. } => {
            Some(NewFile { private_to: Some(login.uid), ..public(script_path(paths, persona), text.clone()) })
        }
        Run::Command(_) => None,
    };
    let fragment = public(fragment_path(paths, persona), fragment(paths, persona, login, shared, tick));
    script.into_iter().chain([fragment, public(adoption_drop_in(unit), drop_in(persona))]).collect()
}

fn fragment(paths: &Paths, persona: &str, login: &Login, shared: bool, tick: &Tick) -> String {
    let command = command(paths, persona, tick);
    let length = |length| toml::Value::from(humantime::format_duration(length).to_string());
    let harness = tick.harness.filter(|_| Harness::of_command(&command).is_none());
    let keys = [
        ("user", Some(login.name.to_string_lossy().as_ref().into())),
        ("command", Some(command.into())),
        ("harness", harness.map(|harness| harness.name().into())),
        ("working_dir", tick.directory.as_deref().filter(|_| matches!(tick.run, Run::Command(_))).map(Into::into)),
        ("tick_interval", tick.interval.map(length)),
        ("tick_limit", tick.limit.map(length)),
    ];
    let keys: String = keys.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}\n", value?))).collect();
    format!("{}\n[personas.{persona}]\n{keys}", if shared { "allow_shared_uid = true\n" } else { "" })
}

/// The systemd drop-in that makes an adopted unit run the wrapper instead of its old shell loop. It omits the shipped
/// units' `KillMode=mixed`. The drop-in is already in effect when systemd stops the old loop, and with `mixed` the
/// loop's CLI would get no SIGTERM.
fn drop_in(persona: &str) -> String {
    format!(
        "[Unit]
Wants=zeta-bft-room@wrap-{persona}.service
After=zeta-bft-room@wrap-{persona}.service
StartLimitIntervalSec=0

[Service]
Type=notify
NotifyAccess=main
ExecStart=
ExecStart={PROGRAM} wrap --persona {persona}
RuntimeDirectory=zeta-bft/wrap-{persona}
TimeoutStartSec=30s
TimeoutStopSec=10s
KillMode=control-group
KillSignal=SIGTERM
OOMPolicy=continue
"
    )
}
