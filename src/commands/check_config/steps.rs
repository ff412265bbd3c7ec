//! Finds ladder steps and runbooks that would be refused at repair time. It applies the same checks as a real repair.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::{Action, SubjectPolicy, steps_with_own_units};
use zeta_bft_host::ownership::FileSystemView;
use zeta_bft_host::trusted_command::arguments_to_check;
use zeta_bft_host::users::Account;
use zeta_bft_policy::steps::PersonaStep;
use zeta_bft_rollback::{self as rollback, RollbackTarget};
use zeta_bft_root::step::{check_root_may_run, persona};
use zeta_bft_runbooks::settings::RunbookSettings;

const PERSONA_HINT: &str = "; for a persona's own files, set user = \"persona\"";

/// Why a step will not, or may not, work.
pub(super) enum StepProblem {
    /// The step will be refused until the operator fixes it.
    Error(String),
    /// The step needs files that may be installed later, or that this process cannot see.
    Warning(String),
}

impl StepProblem {
    fn with_step_name(self, step: &str) -> Self {
        match self {
            Self::Error(why) => Self::Error(format!("{step} would be refused: {why}")),
            Self::Warning(why) => Self::Warning(format!("{step}: {why}")),
        }
    }
}

/// Checks every ladder step and runbook, and returns what would keep each from running.
pub(super) fn find_problems(settings: &Settings) -> Vec<StepProblem> {
    let problems = steps_with_own_units(&settings.policy).filter_map(|(name, number, rung)| {
        let problem = check_step(settings, settings.policy.subject(name)?, &rung.action, PERSONA_HINT).err()?;
        Some(problem.with_step_name(&format!("step {} of {name}", number + 1)))
    });
    // A runbook that the file does not name cannot make it invalid.
    let named = settings.runbooks.iter().filter(|runbook| !runbook.is_default);
    problems.chain(named.flat_map(|runbook| check_runbook(settings, runbook))).collect()
}

/// Checks that a runbook's `check`, `run` and `undo` commands could run, and that the agents can see the paths that
/// `check` names.
fn check_runbook(settings: &Settings, entry: &RunbookSettings) -> Vec<StepProblem> {
    let RunbookSettings { runbook, check, run, as_persona, .. } = entry;

    let problems = [("check", check), ("run", run), ("undo", &runbook.undo)].into_iter().filter_map(|(key, argv)| {
        let (program, args) = argv.split_first()?;
        // A runbook's `check` program must be writable only by root, because the agents rely on its result. So validate
        // it like a root command, even if the runbook runs as the persona.
        let action = if *as_persona && key != "check" {
            Action::RunAsPersona { program: program.clone(), args: args.to_vec(), limit: runbook.limit }
        } else {
            Action::Run { argv: arguments_to_check(argv).to_vec(), limit: runbook.limit }
        };
        let hint = if key == "check" { "" } else { PERSONA_HINT };
        let problem = check_step(settings, settings.policy.subject(&runbook.subject)?, &action, hint).err()?;
        Some(problem.with_step_name(&format!("`{key}` of runbook {}", runbook.name)))
    });

    let is_sandboxed = !entry.check_as_root && settings.paths.dir().is_none();
    let hidden_path = check.iter().find(|word| is_sandboxed && is_hidden_from_agents(Path::new(word)));
    let hidden = hidden_path.map(|path| {
        let name = &runbook.name;
        StepProblem::Warning(format!(
            "`check` of runbook {name}: the agents cannot see {path}; set check_as_root = true"
        ))
    });
    problems.chain(hidden).collect()
}

/// Whether the agents' sandbox, or a directory that is closed to other users, hides `path`.
fn is_hidden_from_agents(path: &Path) -> bool {
    let hidden_by_sandbox = ["/tmp", "/var/tmp", "/home", "/root", "/run/user", "/var/lib/zeta"];
    let is_closed = |above: &Path| above.metadata().is_ok_and(|meta| meta.mode() & 0o001 == 0);
    if !path.is_absolute() {
        return false;
    }
    hidden_by_sandbox.iter().any(|dir| path.starts_with(dir)) || path.ancestors().skip(1).any(is_closed)
}

/// Checks that one step could run. If the subject belongs to a persona and the step's command is unsafe to run as root,
/// appends `hint` to the error.
fn check_step(settings: &Settings, subject: &SubjectPolicy, action: &Action, hint: &str) -> Result<(), StepProblem> {
    let dir = settings.paths.dir();
    if let Some((step, id)) = PersonaStep::from_action(action).zip(subject.kind.persona()) {
        let login = if dir.is_none() {
            Some(persona::find_persona_account(subject.uid).map_err(|error| StepProblem::Error(error.to_string()))?)
        } else {
            None
        };
        return match step {
            PersonaStep::Run { program, .. } => {
                let user = login.map(|login| Account { uid: login.uid, gid: login.gid });
                check_executable(program, user).map_err(StepProblem::Warning)
            }
            PersonaStep::Rollback if is_nix_build() => Ok(()),
            PersonaStep::Rollback => {
                let path = match login {
                    Some(login) => login.search_path(),
                    None => std::env::var_os("PATH").unwrap_or_default(),
                };
                RollbackTarget::new(crate::commands::wrap::node_personas(settings), id, &path)
                    .and_then(|target| rollback::check_can_roll_back(&target))
                    .map_err(|error| StepProblem::Warning(format!("no copy can be saved for rollback: {error}")))
            }
        };
    }

    match action {
        Action::Run { argv, .. } => {
            let is_hidden = std::fs::metadata(&argv[0]).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
            if dir.is_some() || is_hidden {
                return check_executable(&argv[0], None).map_err(StepProblem::Warning);
            }

            check_root_may_run(&FileSystemView::this(), argv).map_err(|error| {
                let hint = if subject.vendor.is_some() { hint } else { "" };
                StepProblem::Error(format!("{error}{hint}"))
            })?;
            check_executable(&argv[0], None).map_err(StepProblem::Error)
        }
        Action::MoveAside { path } | Action::CopyAside { path } => {
            let mut above = Path::new(path).ancestors().skip(1).take_while(|above| Some(*above) != dir);
            let Some(link) = above.find(|above| above.is_symlink()) else { return Ok(()) };
            let link = link.display();
            Err(StepProblem::Warning(format!("{link} is a symbolic link, which this step refuses; use a bind mount")))
        }
        // Only a persona has these steps, so they were checked above.
        Action::RunAsPersona { .. } | Action::Rollback { .. } => Ok(()),
        Action::Restart | Action::ResetFailed | Action::Stop | Action::Page => Ok(()),
    }
}

/// Whether this is the NixOS module's check of node.toml. A Nix build sees the store, but none of the node's other files.
fn is_nix_build() -> bool {
    std::env::var_os("NIX_BUILD_TOP").is_some()
}

/// Checks that `user` may execute `program` and enter its parent directories. If `user` is `None`, any execute bit is
/// enough.
fn check_executable(program: &str, user: Option<Account>) -> Result<(), String> {
    if is_nix_build() && !program.starts_with("/nix/store/") {
        return Ok(());
    }

    let failed = |error: std::io::Error| format!("cannot access {program}: {error}");
    let real = Path::new(program).canonicalize().map_err(failed)?;
    for path in real.ancestors() {
        let meta = path.metadata().map_err(failed)?;
        let bit = match user {
            None => 0o111,
            Some(user) if user.uid == meta.uid() => 0o100,
            Some(user) if user.gid == meta.gid() => 0o010,
            Some(_) => 0o001,
        };
        if meta.mode() & bit == 0 {
            return Err(format!("cannot run {program}: the step's user has no execute permission on {path:?}"));
        }
    }
    if real.is_file() { Ok(()) } else { Err(format!("{program} is not a regular file")) }
}
