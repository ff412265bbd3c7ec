//! Compiles the configuration in force into the policy that the executor and the repair steps read.

use std::io;
use std::path::PathBuf;
use zeta_bft_config::{self as config, ConfigError, Settings, fallback};
use zeta_bft_core::protocol::policy::{Mode, Policy, SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_host::paths::{Paths, root_policy_path};
use zeta_bft_policy::types::SubjectName;
use zeta_bft_root::policy::{self, CompiledPolicy, PolicyStore, RootPolicy, RootSubjectKind, Runbook, Subject};
use zeta_bft_runbooks::settings::{CHECK_LIMIT, RunbookSettings};

/// Creates the store for the policy that the root services use. This store builds the policy from the configuration
/// files in the current process.
pub fn new_store(paths: &Paths) -> PolicyStore {
    PolicyStore::new(paths.clone(), |paths| Ok(compile(paths)))
}

/// Loads the configuration and compiles the root policy. If it cannot be loaded, the result holds the error's text.
fn compile(paths: &Paths) -> CompiledPolicy {
    // Take the fingerprint before reading the files, so that a concurrent edit marks the result as stale.
    let inputs = policy::fingerprint(paths);
    let policy = config::load(paths).map(|settings| from_settings(&settings)).map_err(|error| match &error {
        ConfigError::Unreadable { source, .. } => format!("{error}: {source}"),
        _ => error.to_string(),
    });
    CompiledPolicy { version: policy::VERSION, inputs, forbids_repairs: fallback::forbids_repairs(paths), policy }
}

/// Builds the root services' policy from the node's settings, including the runbooks.
pub fn from_settings(settings: &Settings) -> RootPolicy {
    let runbooks = settings.runbooks.iter().map(root_runbook).collect();
    RootPolicy {
        runbooks,
        ..from_policy(&settings.policy, |subject| settings.allowed_directories(subject).k3s.to_owned())
    }
}

/// The systemd units that run the runbooks' commands, each as its subject and the unit's name.
pub fn runbook_units(settings: &Settings) -> Vec<(SubjectName, String)> {
    let runbooks = settings.runbooks.iter().map(root_runbook);
    runbooks.flat_map(|runbook| runbook.unit_names().map(|unit| (runbook.subject.clone(), unit))).collect()
}

/// Converts a configured runbook to the form that the root services read.
fn root_runbook(settings: &RunbookSettings) -> Runbook {
    let RunbookSettings { runbook, check, run, as_persona, restart, .. } = settings.clone();
    Runbook {
        name: runbook.name,
        subject: runbook.subject,
        check,
        check_limit: CHECK_LIMIT,
        run,
        undo: runbook.undo,
        limit: runbook.limit,
        needs_operator: runbook.chosen_by == ChosenBy::Operator,
        as_persona,
        restart,
    }
}

/// Builds the root services' policy from the committee's, without runbooks. `k3s_data` gives the k3s data directory of
/// a subject.
pub fn from_policy(policy: &Policy, k3s_data: impl Fn(&SubjectName) -> PathBuf) -> RootPolicy {
    let subject = |(name, subject): (&SubjectName, &SubjectPolicy)| Subject {
        name: name.clone(),
        kind: match subject.kind {
            SubjectKind::Wrapper(_) => RootSubjectKind::Wrapper,
            SubjectKind::K3s => RootSubjectKind::K3s,
            SubjectKind::Agent(_) | SubjectKind::Unit => RootSubjectKind::Other,
        },
        unit: subject.unit.clone(),
        uid: subject.uid,
        exit_zero: subject.exit_zero,
        k3s_data: k3s_data(name),
        ladder: subject.ladder.clone(),
    };
    let subjects = policy.subjects.iter().map(subject).collect();
    RootPolicy { digest: policy.digest.to_string(), acts: policy.mode == Mode::Act, subjects, runbooks: Vec::new() }
}

/// Saves a copy of the last valid configuration, then the policy file that the executor reads.
pub fn save(paths: &Paths) -> io::Result<()> {
    fallback::save_when_settled(paths)?;
    let compiled = new_store(paths).recompile()?;
    // Save the policy only once the node has a roster and the saved copy of the last valid configuration is up to date.
    // The executor retries this function only until the policy is saved. Saving it sooner would leave that copy
    // outdated.
    if !paths.roster().exists() || fallback::is_copy_outdated(paths) {
        return Ok(());
    }
    fallback::write_atomically(&root_policy_path(paths), &serde_json::to_vec(&compiled)?, 0o600)
}
