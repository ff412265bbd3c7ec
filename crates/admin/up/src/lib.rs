//! `zeta-bft up`: runs the whole committee as child processes, with this process as their service manager.
//!
//! * [`directory`] locks and initialises the state directory, [`pid1`] supervises the units, and [`act`] runs the
//!   repairs that the warden authorises. [`server`] is the socket through which the warden and agents query units and
//!   request repairs.
//! * [`parent`] and [`parent_guard`] make sure that no child outlives `up`.
//! * `banner` and `events` print the output for the operator.
//! * If a unit fails before the committee is ready, `up` stops all units and exits, so that a port in use does not
//!   cause a restart loop.
//! * SIGTERM, SIGINT or SIGHUP stops the wrappers, then the agents, then the warden.

pub mod act;
mod banner;
pub mod control;
pub mod directory;
pub mod events;
pub mod parent;
pub mod parent_guard;
pub mod pid1;
pub mod runbook;
pub mod server;
mod tree;

use directory::LockedDirectory;
use pid1::{RestartPolicy, SupervisorError, SupervisorEvent, UnitName, UnitSpec, UnitSupervisor};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::broadcast::Receiver;
use zeta_bft_config::{self as config, ConfigError, Settings};
use zeta_bft_core::protocol::evidence::LastExit;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_posts as posts;
use zeta_bft_status::OverallStatus;

/// How long to wait for a healthy committee before printing the banner anyway.
const READY_LIMIT: Duration = Duration::from_secs(15);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum UpError {
    #[error("another `zeta-bft up` is running in this directory (it holds the lock {})", lock.display())]
    InUse { lock: PathBuf },
    #[error("socket {} is still in use by another process", path.display())]
    StillServed { path: PathBuf },
    #[error("socket path {} is too long for a Unix socket ({} bytes)", path.display(), path.as_os_str().len())]
    PathTooLong { path: PathBuf },
    #[error("cannot use {}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Setup(#[from] zeta_bft_setup::SetupError),
    /// The roster is invalid or does not match the configuration.
    #[error(transparent)]
    Roster(#[from] config::roster::RosterFileError),
    #[error(transparent)]
    Key(#[from] zeta_bft_net::keys::KeyFileError),
    #[error(transparent)]
    Journal(#[from] zeta_bft_journal::JournalError),
    #[error(transparent)]
    Pid1(#[from] SupervisorError),
    #[error("`{unit}` exited with status {code} during start-up; its error is printed above")]
    DiedAtOnce { unit: UnitName, code: i32 },
}

impl UpError {
    /// Returns a function that wraps an I/O error on `path`, for use with `map_err`.
    fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}

/// How much `up` and its children write to standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// One line per event (see [`events`]), and the daemons' warnings and errors.
    Events,
    /// Every process's full log, and the output of ticks.
    Full,
}

/// Runs the committee until it is asked to stop or fails during start-up. No child outlives the call.
///
/// `dir` is the absolute state directory. `print_line` gets each line that is meant for the operator.
pub async fn run(
    directory: LockedDirectory,
    dir: &Path,
    verbosity: Verbosity,
    print_line: impl Fn(&str),
) -> Result<(), UpError> {
    let stop = StopSignals::install()?;
    let program = std::env::current_exe().map_err(UpError::io(Path::new("/proc/self/exe")))?;
    let supervisor = UnitSupervisor::new(&program)?;

    let socket = directory.paths.pid1_socket();
    let listener = server::bind(&socket).map_err(UpError::io(&socket))?;
    let server_state = server::ServerState { pid1: supervisor.clone(), dir: dir.to_owned() };
    let server = tokio::spawn(server::serve(listener, server_state));

    let socket = control::socket_path(&directory.paths);
    let control = server::bind(&socket).map_err(UpError::io(&socket))?;
    let load_unit_specs = || Ok(unit_specs(&config::load(&directory.paths)?, &program, dir, verbosity));
    let control = control::serve(control, &supervisor, load_unit_specs);

    let units = unit_specs(&directory.settings, &program, dir, verbosity);
    let result = tokio::select! {
        // Poll the event reporter first, so that it subscribes before any unit starts.
        biased;
        never = events::log_events(&supervisor, &directory.paths), if verbosity == Verbosity::Events => match never {},
        result = run_committee(&supervisor, units, &directory, dir, stop, print_line) => result,
        never = control => match never {},
    };

    let drained = supervisor.drain().await;
    server.abort();
    directory.remove_runtime_files();
    result.and(drained.map_err(UpError::from))
}

/// Starts the units, prints the banner once they are ready, and then waits for a stop signal.
async fn run_committee(
    supervisor: &UnitSupervisor,
    units: Vec<(UnitName, UnitSpec)>,
    directory: &LockedDirectory,
    dir: &Path,
    mut stop: StopSignals,
    print_line: impl Fn(&str),
) -> Result<(), UpError> {
    let (_, mut changes) = supervisor.watch();
    for (unit, spec) in units {
        supervisor.add(unit.clone(), spec);
        supervisor.start(&unit)?;
    }

    let view = tokio::select! {
        view = wait_until_ready(directory) => view,
        error = wait_for_failure(&mut changes) => return Err(error),
        () = stop.wait() => return Ok(()),
    };
    banner::lines(directory, dir, view.as_ref()).iter().for_each(|line| print_line(line));

    stop.wait().await;
    print_line("stopping");
    Ok(())
}

/// The committee's units, in start order.
fn unit_specs(settings: &Settings, program: &Path, dir: &Path, verbosity: Verbosity) -> Vec<(UnitName, UnitSpec)> {
    let spec = |words: &[&str], restart, stop_order| {
        let mut args: Vec<OsString> = vec!["--dir".into(), dir.into()];
        args.extend(words.iter().map(Into::into));
        args.extend(["--parent".into(), std::process::id().to_string().into()]);
        UnitSpec { program: program.to_owned(), args, restart, stop_order }
    };

    // Units stop in rising `stop_order`: wrappers and guard posts, then agents and the fleet process, then the warden
    // and the pager.
    let mut units = vec![(UnitName::Warden, spec(&["warden"], RestartPolicy::Always, 2))];
    units.push((UnitName::Pager, spec(&["pager"], RestartPolicy::Always, 2)));
    for persona in settings.personas.keys() {
        let agent = spec(&["agent", "--persona", persona.as_str()], RestartPolicy::Always, 1);
        units.push((UnitName::Subject(SubjectName::agent(persona)), agent));
    }
    for persona in settings.personas.keys() {
        let wrapper = spec(&["wrap", "--persona", persona.as_str()], RestartPolicy::OnWord, 0);
        units.push((UnitName::Subject(SubjectName::wrapper(persona)), wrapper));
    }

    if settings.fleet.is_some() {
        // `UnitName` has no variant for the fleet process, so name it as a subject. That is harmless, because the
        // warden ignores unknown subjects.
        let name = SubjectName::new(zeta_bft_fleet::settings::USER).expect("a user's name is a label");
        units.push((UnitName::Subject(name), spec(&["fleet", "serve"], RestartPolicy::Always, 1)));
    }
    for post in 1..=posts::layout::count_posts(&settings.policy) {
        let spec = spec(&["post", &post.to_string()], RestartPolicy::OnWord, 0);
        units.push((UnitName::Subject(posts::layout::post_subject(post)), spec));
    }

    if verbosity == Verbosity::Events {
        // Pass a flag instead of setting RUST_LOG, because the CLIs and repair commands would inherit the variable.
        for (unit, spec) in &mut units {
            spec.args.push(format!("--brief-log={unit}").into());
        }
    }
    if let Some(flag) = zeta_bft_host::log::format_flag() {
        units.iter_mut().for_each(|(_, spec)| spec.args.push(flag.into()));
    }
    units
}

/// Waits until the committee is healthy and any guard posts are staffed, for at most [`READY_LIMIT`]. Returns the
/// warden's last view.
async fn wait_until_ready(directory: &LockedDirectory) -> Option<QuorumView> {
    let mut last = None;
    let watch = async {
        loop {
            if let Some(view) = zeta_bft_report::client::fetch_quorum(&directory.paths).await {
                let healthy = view.status == OverallStatus::Healthy;
                last = Some(view);
                let count = posts::layout::count_posts(&directory.settings.policy);
                if healthy && (count == 0 || !posts::status::read_summary(&directory.paths, count).is_understaffed()) {
                    return;
                }
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(READY_LIMIT, watch).await;
    last
}

/// Waits for a unit to exit with an error status. A unit killed by a signal does not count, because the kill is assumed
/// to be deliberate.
async fn wait_for_failure(changes: &mut Receiver<SupervisorEvent>) -> UpError {
    loop {
        match changes.recv().await {
            Ok(SupervisorEvent::Unit(unit, state)) => {
                if let LastExit::Code(code @ 1..) = state.last_exit {
                    return UpError::DiedAtOnce { unit, code };
                }
            }
            Ok(SupervisorEvent::Stopping) | Err(_) => std::future::pending().await,
        }
    }
}

/// The handlers of SIGTERM, SIGINT and SIGHUP.
struct StopSignals([Signal; 3]);

impl StopSignals {
    fn install() -> Result<Self, UpError> {
        let catch = |kind| signal(kind).map_err(SupervisorError::kernel("cannot install the stop signal handlers"));
        Ok(Self([catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?, catch(SignalKind::hangup())?]))
    }

    /// Waits for any of the three signals.
    async fn wait(&mut self) {
        let [terminate, interrupt, hangup] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
