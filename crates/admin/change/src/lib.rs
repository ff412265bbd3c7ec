//! The commands that change a running node: `mode`, `apply`, `guard UNIT`, `member` and `rotate-key`.
//!
//! 1. [`draft`] works out the new configuration, keys and roster in memory, and validates them.
//! 2. [`plan`] compares them with what each daemon has loaded, and [`committee`] decides whether it is safe to begin.
//! 3. [`transaction`] writes the files. It first saves all their new contents in one recovery record, so that the next
//!    run can complete an interrupted run.
//! 4. [`rollout`] restarts the outdated daemons. It needs no recovery record: a daemon that is up to date is skipped.
//!
//! Repairs are not put on hold during a change, because ending that hold with `release --all` would also lift the
//! operator's holds and reset budgets. No hold is needed: the committee never repairs a unit that has a pending restart
//! job.

mod accounts;
pub mod committee;
mod draft;
mod edit;
mod plan;
mod preflight;
mod rollout;
mod roster;
mod services;
mod subject;
mod transaction;
mod wait;

pub use draft::{ChangeRequest, NewMember};
pub use roster::KeyOwner;
pub use subject::{NewProbe, NewSubject};
pub use transaction::{lock_for_change, unfinished_command};

use committee::RunningCommittee;
use draft::ChangeDraft;
use plan::RolloutPlan;
use services::DaemonControl;
use std::path::PathBuf;
use std::time::Duration;
use transaction::ChangeTransaction;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_setup::agent_sandbox;

// The flags shared by these commands. Not a doc comment, because clap would show that in `--help`.
#[derive(Debug, clap::Args)]
pub struct ChangeOptions {
    /// Print the steps and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait for running ticks, and for a running repair.
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = zeta_bft_settings::duration::parse_argument)]
    pub wait: Duration,
    /// End the ticks that are still running after --wait.
    #[arg(long)]
    pub interrupt_ticks: bool,
    /// Go ahead although an agent or the warden is missing.
    #[arg(long)]
    pub force: bool,
    /// The operator's private key, to sign a new roster [default: keys/operator.pem in the configuration directory].
    #[arg(long, value_name = "FILE")]
    pub operator_key: Option<PathBuf>,
    /// The CA's private key, if agents use TCP [default: keys/ca.pem in the configuration directory].
    #[arg(long, value_name = "FILE")]
    pub ca_key: Option<PathBuf>,
}

/// Builds the error for a refused or stopped change, with a hint.
fn refusal(problem: impl Into<Box<dyn std::error::Error + Send + Sync>>, hint: impl Into<String>) -> Failure {
    Failure::new(problem).hint(hint)
}

/// Returns a function for `map_err` that turns an I/O error into the failure "cannot VERB PATH".
fn io_failure(verb: &str, path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Failure {
    let action = format!("cannot {verb} {}", path.display());
    let hint = "run this command as root, or as the user that started `zeta-bft up`";
    move |error| match error.kind() {
        std::io::ErrorKind::PermissionDenied => refusal(format!("{action}: {error}"), hint),
        _ => Failure::new(format!("{action}: {error}")),
    }
}

/// Carries out `request`, or with `--dry-run` lists its steps. `print_line` gets each line of output.
pub fn run(
    paths: &Paths,
    request: &ChangeRequest,
    options: &ChangeOptions,
    print_line: &dyn Fn(&str),
) -> Result<(), Failure> {
    request.refuse_on_nixos(paths)?;
    zeta_bft_config::roster::read_envelope(&paths.roster())?;
    let _lock = lock_for_change(paths)?;

    if !options.dry_run
        && let Err(error) = sync_configuration(paths)
    {
        print_line(&format!(
            "note: cannot sync the configuration to disk, so a power cut could lose recent edits: {error}"
        ));
    }

    if run_locked(paths, request, options, print_line)? == ChangeOutcome::OnlyCleanedUp {
        print_line("that rotation was already in force; replacing the key again");
        run_locked(paths, request, options, print_line)?;
    }

    // The executor normally saves the last valid configuration as a fallback. Save it here too, because the executor
    // may be stopped.
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd
        && !options.dry_run
        && let Err(error) = zeta_bft_config::fallback::save_last_valid_copy(paths)
    {
        print_line(&format!("note: an invalid edit would not fall back to this configuration: {error}"));
    }
    Ok(())
}

/// Syncs the operator's edits to disk. Otherwise a power cut could lose an applied edit, or keep a new roster without
/// the configuration that it was signed for, and then no daemon would start.
fn sync_configuration(paths: &Paths) -> std::io::Result<()> {
    let files = zeta_bft_config::read_sources(paths).into_iter().flatten().map(|source| PathBuf::from(source.name));
    let directories = [paths.conf_d(), paths.config().to_owned()].into_iter().filter(|dir| dir.is_dir());
    files.chain(directories).try_for_each(|path| std::fs::File::open(path)?.sync_all())
}

#[derive(PartialEq, Eq)]
enum ChangeOutcome {
    Done,
    /// This run only finished cleaning up after an earlier, interrupted key rotation. That rotation may be months old,
    /// so the rotation that the operator asked for now must still be done.
    OnlyCleanedUp,
}

/// Whether `request` may resume an interrupted run of the same command instead of starting afresh. Only `rotate-key
/// operator` has a condition: the roster must already list the key given with `--operator-key`.
fn may_resume(paths: &Paths, request: &ChangeRequest, options: &ChangeOptions) -> bool {
    if !matches!(request, ChangeRequest::RotateKey(KeyOwner::Operator)) {
        return true;
    }

    let Some(key_file) = &options.operator_key else { return false };
    let roster = zeta_bft_config::roster::load(&paths.roster(), &zeta_bft_core::wire::Proto);
    let Ok(key) = zeta_bft_net::keys::load(key_file) else { return false };
    roster.is_ok_and(|roster| roster.statement().operator == key.public())
}

/// Finishes the writes of an interrupted change, if there is one, and then carries out `request`. The caller holds the
/// lock.
fn run_locked(
    paths: &Paths,
    request: &ChangeRequest,
    options: &ChangeOptions,
    print_line: &dyn Fn(&str),
) -> Result<ChangeOutcome, Failure> {
    let interrupted = ChangeTransaction::load_interrupted(paths)?;
    if let Some(earlier) = &interrupted {
        print_line(&format!("`zeta-bft {}` did not finish; continuing it", earlier.command));
        if options.dry_run && !earlier.is_written() {
            print_line(
                "dry run: its remaining files would be written first. The other steps can be listed only after that",
            );
            return Ok(ChangeOutcome::Done);
        }
        if !options.dry_run {
            earlier.write_files(paths, print_line)?;
        }
    }

    // Resume an interrupted rotation instead of replacing the key a second time.
    let is_same_command = interrupted.as_ref().is_some_and(|earlier| earlier.command == request.to_string());
    let resumes_same_request = is_same_command && may_resume(paths, request, options);
    let draft = ChangeDraft::new(paths, request, resumes_same_request, options)?;
    let services = DaemonControl::detect(paths, &draft.settings)?;
    let committee = RunningCommittee { paths, services: &services, request, options, print_line };
    if matches!(request, ChangeRequest::Guard(_) | ChangeRequest::Unguard(_))
        && interrupted.is_none()
        && !options.dry_run
    {
        preflight::refuse_pending_edit(&committee, &draft.settings)?;
    }
    if let ChangeRequest::Guard(subject) = request {
        preflight::try_probe(&draft.settings, &subject.name, print_line)?;
    }

    let plan = RolloutPlan::new(&draft, &committee)?;
    if !plan.steps.is_empty() {
        committee.check_daemons_available(&draft, interrupted.is_some(), &plan.new_units())?;
    }
    let generates_key = matches!(request, ChangeRequest::RotateKey(KeyOwner::Persona(_) | KeyOwner::Warden));
    let rotation_was_complete = generates_key
        && resumes_same_request
        && plan.steps.is_empty()
        && interrupted.as_ref().is_some_and(ChangeTransaction::is_written);

    let mut steps = draft.describe_steps();
    if agent_sandbox::is_outdated(&draft.settings) {
        steps.push("update which programs the agents may execute".to_owned());
    }
    steps.extend(plan.steps.iter().map(ToString::to_string));

    let print_notes_and = |plan: &RolloutPlan, last_line: &str| {
        draft.notes.iter().chain(&plan.notes).for_each(|note| print_line(&format!("note: {note}")));
        print_line(last_line);
    };

    if options.dry_run {
        steps.iter().enumerate().for_each(|(index, step)| print_line(&format!("{:>2}. {step}", index + 1)));
        print_notes_and(
            &plan,
            if steps.is_empty() { "dry run: nothing to do" } else { "dry run: nothing was changed" },
        );
        return Ok(ChangeOutcome::Done);
    }

    if steps.is_empty() && interrupted.is_none() {
        print_notes_and(&plan, &format!("nothing to do: {}", draft.summary()));
        return Ok(ChangeOutcome::Done);
    }

    if !plan.steps.is_empty() && draft.changes_roster() {
        committee.await_repairs(&draft)?;
    }
    draft.create_prerequisites(print_line)?;
    ChangeTransaction::begin(paths, request.to_string(), &draft.writes, draft.roster.digest())?
        .write_files(paths, print_line)?;

    // Plan again: new units and users now exist, and a daemon may have restarted meanwhile.
    let is_written = true;
    let draft = ChangeDraft::new(paths, request, is_written, options)?;
    if !draft.writes.is_empty() {
        return Err(refusal("the configuration changed while this command was running", "run it again"));
    }
    services.reload_unit_files()?;
    let plan = RolloutPlan::new(&draft, &committee)?;

    // Update the sandbox only after planning, because the plan restarts the agents only if it sees an outdated one.
    if agent_sandbox::is_outdated(&draft.settings) {
        agent_sandbox::update(&draft.settings)?;
        services.reload_unit_files()?;
    }

    rollout::run(&plan, &draft, &committee, interrupted.is_some())?;
    ChangeTransaction::end(paths)?;

    if rotation_was_complete {
        return Ok(ChangeOutcome::OnlyCleanedUp);
    }
    if generates_key && resumes_same_request {
        print_line("note: the new key is the one that the interrupted run generated");
    }
    print_notes_and(&plan, &format!("done: {}", draft.summary()));
    Ok(ChangeOutcome::Done)
}
