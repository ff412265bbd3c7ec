//! Builds the command of a step that runs as a persona's user.

use crate::policy::Subject;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use zeta_bft_host::systemd::bus;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_policy::steps::PersonaStep;

/// Builds the command that runs a repair step. A rollback runs `own_program`, the zeta-bft executable, and passes it
/// `dir` as `--dir`.
pub fn build_command(step: PersonaStep<'_>, persona: &str, own_program: &Path, dir: Option<&Path>) -> Command {
    let mut command;
    match step {
        PersonaStep::Rollback => {
            command = Command::new(own_program);
            if let Some(dir) = dir {
                command.arg("--dir").arg(dir);
            }
            command.args(["restore-cli", "--step", persona]);
        }
        PersonaStep::Run { program, args } => {
            command = Command::new(program);
            command.args(args);
        }
    }
    command
}

/// Looks up the account that a persona's steps run as. Refuses root and a missing `uid`.
pub fn find_persona_account(uid: Option<u32>) -> io::Result<PasswdEntry> {
    let uid = uid.filter(|uid| *uid != 0).ok_or_else(|| {
        io::Error::other("the persona's user is root, and root does not run persona-owned files; give it its own user")
    })?;
    PasswdEntry::for_uid(uid)
        .ok_or_else(|| io::Error::other(format!("uid {uid} has no home directory in the user database")))
}

/// Makes `command` run as the persona's user, in its home, without root's environment. `PATH` begins with that of the
/// persona's unit.
///
/// The child drops its supplementary groups and changes user before it enters the home directory or opens the program.
pub(super) async fn switch_user(command: &mut Command, persona: &Subject) -> io::Result<()> {
    let login = find_persona_account(persona.uid)?;
    let unit_path = bus::read_search_path(&persona.unit).await;
    let unit_path = unit_path.map_err(|error| io::Error::other(format!("cannot read the persona's PATH: {error}")))?;

    let mut path = OsString::from(unit_path.unwrap_or_default());
    if !path.is_empty() {
        path.push(":");
    }
    path.push(login.search_path());

    command.uid(login.uid).gid(login.gid).current_dir(&login.home).env_clear();
    command.env("HOME", &login.home).env("USER", &login.name).env("LOGNAME", &login.name);
    command.env("PATH", path);
    Ok(())
}
