//! `zeta-bft warden`

mod settings;

pub use settings::warden_settings;

use super::daemon;
use std::process::ExitCode;
use std::sync::Arc;
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_backend::systemd::SystemdBackend;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_config::{self as config, Settings, fallback};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::config_watch::ConfigChanges;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_journal::JournalError;
use zeta_bft_net::keys::KeyFileError;
use zeta_bft_settings::manual;
use zeta_bft_status::problems::journal;
use zeta_bft_status::problems::warden::{WardenExitError, WardenFault};
use zeta_bft_warden::succession::SuccessionError;
use zeta_bft_warden::{self as warden, OpenJournal, WardenError};

/// Run the warden, which counts votes, authorises repairs and writes the journal.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Shut down when this `up` process exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
}

/// Runs the warden until it is stopped or must restart. A failure is also saved, for `status` and for the page about a
/// warden that stays down.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    daemon::start_log();
    loaded::publish_stamp(paths, &Daemon::Warden);

    let (mut settings, roster) = load_settings_and_roster(paths).inspect_err(|_| {
        // Do not publish the parser's error: it could quote a line with a secret URL.
        let line = "cannot load the configuration or the roster; run `zeta-bft check-config`".to_owned();
        WardenExitError { fault: WardenFault::Other, line }.publish(paths);
    })?;
    let mode_changed = obey_mode_in_invalid_config(&mut settings);
    let key = daemon::load_key(paths, paths.warden_key()).inspect_err(|error| {
        let is_lost = !matches!(error, KeyFileError::Exposed { .. } | KeyFileError::Io { .. });
        WardenExitError { fault: if is_lost { WardenFault::Key } else { WardenFault::Other }, line: error.to_string() }
            .publish(paths);
    })?;
    let journal = OpenJournal::open(paths, &key).map_err(|error| publish_failure(paths, error))?;
    WardenExitError::clear(paths);

    daemon::block_on(args.parent, |shutdown| async move {
        let shutdown = async {
            tokio::select! {
                () = shutdown => {}
                () = mode_changed => {}
            }
        };

        let policy = Arc::clone(&settings.policy);
        let ended = if ServiceManager::for_paths(paths) == ServiceManager::Up {
            let backend = ProcessBackend::new(paths.pid1_socket(), policy.subjects.keys().cloned())
                .with_runbooks(zeta_bft_up::runbook::runbook_commands(&settings))
                .with_veto(paths, fallback::forbids_repairs);
            warden::run(warden_settings(settings), roster, key, journal, backend, shutdown).await
        } else {
            let backend = SystemdBackend::new(policy, paths.clone())
                .with_runbook_units(zeta_bft_setup::root_policy::runbook_units(&settings))
                .with_saved_stops();
            warden::run(warden_settings(settings), roster, key, journal, backend, shutdown).await
        };

        match ended {
            Err(end @ WardenError::RoomAgain) => {
                tracing::info!("{end}");
                Ok(())
            }
            ended => ended.map_err(|error| publish_failure(paths, error)),
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Loads the configuration and the roster. Under systemd, the warden starts even if their personas conflict, because only
/// it can page about that. No agent starts then, so no repair gets a vote.
fn load_settings_and_roster(paths: &Paths) -> Result<(Settings, Arc<Roster>), Failure> {
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return daemon::load_committee(paths);
    }

    let settings = config::load(paths).map_err(super::config_failure)?;
    let roster = config::roster::load(&paths.roster(), &Proto)?;
    config::roster::check_cluster_and_node(&roster, &settings).map_err(super::config_failure)?;
    Ok((settings, roster))
}

/// Switches `settings` to observe mode if the configuration files are invalid but say `mode = "observe"`. `settings`
/// then come from the last valid copy, and the operator must still be able to stop repairs. The returned future
/// completes when a later edit suspends or resumes repairs. The warden must then restart.
fn obey_mode_in_invalid_config(settings: &mut Settings) -> impl Future<Output = ()> + use<> {
    let paths = settings.paths.clone();
    let is_act_mode = settings.policy.mode == Mode::Act;
    let is_suspended = is_act_mode && fallback::forbids_repairs(&paths);
    if is_suspended {
        Arc::make_mut(&mut settings.policy).mode = Mode::Observe;
    }

    let has_changed = move |paths: &Paths| {
        if is_suspended {
            fallback::find_fault(paths).is_none() && config::load(paths).is_ok_and(|now| now.policy.mode == Mode::Act)
        } else {
            fallback::forbids_repairs(paths)
        }
    };
    async move {
        if !is_act_mode {
            return std::future::pending().await;
        }

        let mut changes = ConfigChanges::watch(paths.clone());
        loop {
            changes.next().await;
            let paths = paths.clone();
            if tokio::task::spawn_blocking(move || has_changed(&paths)).await.unwrap_or(false) {
                let mode = if is_suspended { Mode::Act } else { Mode::Observe };
                return tracing::warn!("the configuration files now ask for mode {}; restarting", mode.as_str());
            }
        }
    }
}

/// Saves `error` for `status` and for the page about a warden that stays down, and converts it to a failure.
fn publish_failure(paths: &Paths, error: WardenError) -> Failure {
    let fault = match error {
        WardenError::Journal(JournalError::Missing { .. }) => WardenFault::JournalMissing,
        // Do not save this error, because the file of the last error belongs to the warden that is running.
        WardenError::Journal(JournalError::InUse { .. }) => return with_hint(error),
        WardenError::NotTheRosters { .. } => WardenFault::Key,
        _ => WardenFault::Other,
    };
    let source = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
    WardenExitError { fault, line: format!("{error}{source}") }.publish(paths);

    if fault == WardenFault::JournalMissing && ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        return Failure::new(error).hint(journal::missing_journal_advice(paths));
    }
    with_hint(error)
}

fn with_hint(error: WardenError) -> Failure {
    let hint = match &error {
        WardenError::Journal(JournalError::Missing { .. }) => "run `zeta-bft init` on a new node",
        WardenError::Journal(JournalError::InUse { .. }) => "stop the other warden, or give this one its own --dir",
        WardenError::Succession(SuccessionError::RolledBack { .. } | SuccessionError::Unlinked { .. }) => &format!(
            "restore the roster, or sign the next one with `zeta-bft roster sign`; for a cloned machine see {}",
            manual::page_path("recovery.md")
        ),
        WardenError::Succession(SuccessionError::Unfinished { .. }) => {
            "start the warden once with the old roster and key, so that it records the repair's outcome"
        }
        WardenError::NotTheRosters { .. } => {
            "restore the key that the roster lists, or add this key with `zeta-bft apply`"
        }
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}
