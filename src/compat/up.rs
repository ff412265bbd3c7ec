//! Keeps the public API `zeta_bft::up` of earlier releases working.

use zeta_bft_up as up;

pub use crate::compat::up::parent_guard as leash;
pub use zeta_bft_up::UpError;

released! {
    act = zeta_bft_up::act::{ActError, run_action as act, start_page_command as page};
    parent = zeta_bft_up::parent::{leave_terminal, watch_parent};
    parent_guard = zeta_bft_up::parent_guard::{GuardOutcome as End, SUBCOMMAND as NAME, guarded_command as on, run};
    pid1 = zeta_bft_up::pid1::{SupervisorEvent as Change, UnitSupervisor as Pid1, SupervisorError as Pid1Error, RESTART_WAIT, RESTART_WAIT_MAX, RestartPolicy as Restart, SHORT_LIFE,
        STOP_LIMIT, UnitName, UnitSpec};
    server = zeta_bft_up::server::{ServerState as Served, bind, serve};
}

pub mod folder {
    pub use zeta_bft_up::directory::UpOptions as Options;

    use crate::config::{Settings, paths::Paths};

    /// The state directory of `up`, locked until this value is dropped.
    #[derive(Debug)]
    pub struct Folder {
        pub paths: Paths,
        pub settings: Settings,
        pub first_run: bool,
        pub vendor_clis: bool,
        pub(super) taken: super::up::directory::LockedDirectory,
    }

    impl Folder {
        /// Removes the sockets and the metrics address files.
        pub fn clear(&self) {
            self.taken.remove_runtime_files();
        }
    }

    /// Locks the directory, and sets it up on the first run.
    pub async fn take(paths: &Paths, options: &Options) -> Result<Folder, super::UpError> {
        let taken = super::up::directory::lock_and_prepare(paths, options).await?;
        let paths = taken.paths.clone();
        let settings = Settings::of(taken.settings.clone());
        Ok(Folder { paths, settings, first_run: taken.first_run, vendor_clis: taken.vendor_clis, taken })
    }
}
/// Runs the committee until a stop signal. `say` gets each line for the operator.
pub async fn run(folder: folder::Folder, dir: &std::path::Path, say: impl Fn(&str)) -> Result<(), UpError> {
    let mut taken = folder.taken;
    let zeta_bft_config::Settings { fleet, status_page, .. } = taken.settings;
    taken.settings = zeta_bft_config::Settings { fleet, status_page, ..folder.settings.current() };
    taken.paths = folder.paths;
    taken.first_run = folder.first_run;
    taken.vendor_clis = folder.vendor_clis;
    up::run(taken, dir, up::Verbosity::Full, say).await
}
