//! The systemd D-Bus methods in use (`org.freedesktop.systemd1(5)`).

use zbus::OwnedObjectPath;
use zbus::proxy;

/// systemd's well-known bus name.
pub const SYSTEMD: &str = "org.freedesktop.systemd1";
/// The D-Bus interface that every unit has.
pub const UNIT: &str = "org.freedesktop.systemd1.Unit";
/// The D-Bus interface that only service units have.
pub const SERVICE: &str = "org.freedesktop.systemd1.Service";
/// The D-Bus interface that only timers have.
pub const TIMER: &str = "org.freedesktop.systemd1.Timer";
/// The job mode in which systemd rejects our job if it conflicts with a pending one, so that an operator's job is never
/// replaced.
pub const JOB_MODE_FAIL: &str = "fail";

/// A row of `ListUnitsByNames`: name, description, load state, active state, sub-state, followed unit, object path, job
/// ID (0 for none), job type and job path.
pub type ListedUnit = (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);

#[proxy(
    interface = "org.freedesktop.systemd1.Manager",
    default_service = "org.freedesktop.systemd1",
    default_path = "/org/freedesktop/systemd1"
)]
pub trait SystemdManager {
    /// Enables D-Bus signals. systemd sends none until a client subscribes.
    fn subscribe(&self) -> zbus::Result<()>;
    fn load_unit(&self, name: &str) -> zbus::Result<OwnedObjectPath>;
    #[zbus(name = "GetUnitByPID")]
    fn get_unit_by_pid(&self, pid: u32) -> zbus::Result<OwnedObjectPath>;
    fn list_units_by_names(&self, names: &[&str]) -> zbus::Result<Vec<ListedUnit>>;
    fn list_units_by_patterns(&self, states: &[&str], patterns: &[&str]) -> zbus::Result<Vec<ListedUnit>>;
    fn start_unit(&self, name: &str, mode: &str) -> zbus::Result<OwnedObjectPath>;
    fn stop_unit(&self, name: &str, mode: &str) -> zbus::Result<OwnedObjectPath>;
    fn restart_unit(&self, name: &str, mode: &str) -> zbus::Result<OwnedObjectPath>;
    fn kill_unit(&self, name: &str, who: &str, signal: i32) -> zbus::Result<()>;
    fn reset_failed_unit(&self, name: &str) -> zbus::Result<()>;
    #[zbus(property(emits_changed_signal = "false"))]
    fn system_state(&self) -> zbus::Result<String>;
}
