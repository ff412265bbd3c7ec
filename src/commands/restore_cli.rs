//! `zeta-bft restore-cli`

use std::ffi::OsStr;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config as config;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_rollback::{self as rollback, RestoreRequester, RollbackTarget};

/// Restore the last-known-good copy of a persona's CLI. A `rollback` step runs this as the persona's user.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The persona whose CLI is restored.
    #[arg(value_parser = PersonaId::new)]
    persona: PersonaId,
    /// Restore the CLI's damaged settings files instead of its installation.
    #[arg(long = "settings")]
    only_settings: bool,
    /// Run as a repair step.
    #[arg(long, hide = true)]
    step: bool,
}

/// Restores the persona's CLI or its damaged settings, and prints what was done. Only the persona's user may run this.
pub(super) fn run(paths: &Paths, Args { persona, only_settings, step }: &Args) -> Result<ExitCode, Failure> {
    let settings = config::load(paths).map_err(super::config_failure)?;
    if !settings.personas.contains_key(persona) {
        return Err(Failure::new(format!("persona `{persona}` is not configured")));
    }
    // Pass an empty PATH: the saved copy's manifest supplies the real one.
    let target = RollbackTarget::new(super::wrap::node_personas(&settings), persona, OsStr::new(""))?;
    // With `--dir`, the personas run as the owner of the state directory.
    let uid = if ServiceManager::for_paths(paths) == ServiceManager::Up {
        rustix::fs::stat(paths.state())?.st_uid
    } else {
        target.uid
    };
    if uid != rustix::process::geteuid().as_raw() {
        return Err(Failure::new(format!("only the user of {persona} (uid {uid}) may restore its CLI"))
            .hint(format!("run this command with `sudo -u '#{uid}'`")));
    }

    let done = if *only_settings {
        rollback::restore_settings(&target, RestoreRequester::Operator)?.ok_or_else(|| {
            Failure::new(format!("the last tick of {persona} found no damaged settings that can be restored"))
                .hint(format!("see `zeta-bft explain {persona}`"))
        })?
    } else if *step {
        // If there are settings to restore, restore only those, because the updated CLI may then work.
        match rollback::restore_settings(&target, RestoreRequester::RepairStep)? {
            Some(done) => done,
            None => rollback::restore_cli_copy(&target, RestoreRequester::RepairStep)?,
        }
    } else {
        rollback::restore_cli_copy(&target, RestoreRequester::Operator)?
    };
    say!("{done}");
    Ok(ExitCode::SUCCESS)
}
