//! Test fixture: the service manager of `zeta-bft up`, running shell scripts as units in a temporary directory.

use rustix::process::{Signal, WaitOptions};
use std::time::Duration;
use testkit::process::{kill, pids_in};
use zeta_bft_backend::process::protocol::{SerialisedAction, SerialisedPermit};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::types::{Incarnation, SubjectName};
use zeta_bft_up::act;
use zeta_bft_up::act::ActError;
use zeta_bft_up::pid1::{RestartPolicy, UnitName, UnitSpec, UnitSupervisor};

/// The timeout for any wait.
pub const PATIENCE: Duration = Duration::from_secs(20);

pub struct Stage {
    pub pid1: UnitSupervisor,
    pub dir: tempfile::TempDir,
}

impl Stage {
    pub fn set() -> Self {
        Self { pid1: UnitSupervisor::new(testkit::program().as_ref()).unwrap(), dir: tempfile::tempdir().unwrap() }
    }

    pub fn run(&self, name: &str, script: &str, restart: RestartPolicy) -> UnitName {
        let unit = UnitName::Subject(subject(name));
        self.pid1.add(unit.clone(), shell(script, restart));
        self.pid1.start(&unit).unwrap();
        unit
    }

    pub fn state(&self, unit: &UnitName) -> UnitState {
        self.pid1.state(unit).unwrap()
    }

    pub fn pid(&self, unit: &UnitName) -> u32 {
        self.state(unit).main_pid.expect("it runs")
    }

    pub async fn until(&self, unit: &UnitName, holds: impl Fn(&UnitState) -> bool) -> UnitState {
        let (_, mut changes) = self.pid1.watch();
        let wait = async {
            while !holds(&self.state(unit)) {
                let _ = changes.recv().await;
            }
            self.state(unit)
        };
        match tokio::time::timeout(PATIENCE, wait).await {
            Ok(state) => state,
            Err(_) => panic!("{unit} stays {:?}", self.state(unit)),
        }
    }

    pub async fn act(&self, unit: &UnitName, class: &str, action: SerialisedAction) -> Result<String, ActError> {
        act::run_action(&self.pid1, self.dir.path(), &order(unit, self.state(unit).incarnation, class, action)).await
    }

    pub fn file(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }
}

impl Drop for Stage {
    /// Kills a failed test's units, which would otherwise outlive the test run and keep its output pipe open.
    fn drop(&mut self) {
        // This process is the subreaper, so it inherits the children of each process that it kills. Repeat until it has
        // no children.
        while std::thread::panicking() && rustix::process::wait(WaitOptions::NOHANG).is_ok() {
            for task in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
                let children = std::fs::read_to_string(task.path().join("children")).unwrap_or_default();
                children.split_whitespace().flat_map(str::parse).for_each(|pid| kill(pid, Signal::KILL));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

pub fn subject(name: &str) -> SubjectName {
    SubjectName::new(name).unwrap()
}

pub fn shell(script: &str, restart: RestartPolicy) -> UnitSpec {
    UnitSpec { program: "/bin/sh".into(), args: vec!["-c".into(), script.into()], restart, stop_order: 0 }
}

pub fn order(unit: &UnitName, run: Incarnation, class: &str, action: SerialisedAction) -> SerialisedPermit {
    SerialisedPermit {
        subject: unit.to_string(),
        boot: run.boot.to_string(),
        invocation: run.invocation.to_string(),
        class: class.into(),
        action,
    }
}

pub async fn pids_appear(file: &str, count: usize) -> Vec<u32> {
    let wait = async {
        while pids_in(file).len() < count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.expect("the unit writes its children's pids");
    pids_in(file)
}
