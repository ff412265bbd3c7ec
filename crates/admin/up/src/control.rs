//! The control socket through which commands such as `zeta-bft apply` restart, add and remove the units of a running
//! `up`.
//!
//! Only the user that runs `up` can open it. Each connection carries one JSON [`ControlRequest`] and one
//! [`ControlReply`].

use super::pid1::{StopMode, UnitName, UnitSpec, UnitSupervisor};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::UnixListener;
use zeta_bft_config::ConfigError;
use zeta_bft_core::protocol::evidence::Activity;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket::{LineError, connect_and_send, read_line, write_line};

const CLIENT_IO_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to `zeta-bft up`. Units are named as in its log: `warden`, `otto`, `otto/agent`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControlRequest {
    List,
    /// Restarts the unit if it is running.
    Restart(String),
    /// Starts a unit that was added to the configuration.
    Add(String),
    /// Stops a unit and removes it from the supervisor.
    Remove(String),
}

/// The state of every unit after the request, or an error message.
pub type ControlReply = Result<Vec<ListedUnit>, String>;

/// The state of one unit, as the control socket reports it.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedUnit {
    pub name: String,
    pub pid: Option<u32>,
    /// The unit is being repaired or restarted.
    pub changing: bool,
}

pub fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("control.sock")
}

/// Sends one request. `None` if `up` is not running.
pub async fn send_request(paths: &Paths, request: &ControlRequest) -> Result<Option<ControlReply>, LineError> {
    use std::io::ErrorKind::{ConnectionRefused, NotFound};
    let mut stream = match connect_and_send(&socket_path(paths), request).await {
        Err(LineError::Io(error)) if matches!(error.kind(), NotFound | ConnectionRefused) => return Ok(None),
        sent => sent?,
    };
    let reply = read_line(&mut stream).await?;
    Ok(Some(reply.unwrap_or_else(|| Err("it closed the connection".to_owned()))))
}

/// Serves one request at a time, and finishes it even if the client disconnects. `load_unit_specs` returns the units in
/// the current configuration.
pub(super) async fn serve(
    listener: UnixListener,
    supervisor: &UnitSupervisor,
    load_unit_specs: impl Fn() -> Result<Vec<(UnitName, UnitSpec)>, ConfigError>,
) -> ! {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let mut stream = BufReader::new(stream);
        let Ok(Ok(Some(request))) = tokio::time::timeout(CLIENT_IO_TIMEOUT, read_line(&mut stream)).await else {
            continue;
        };
        let done = handle_request(&request, supervisor, &load_unit_specs).await;
        let reply: ControlReply = done.map(|()| list_units(supervisor)).map_err(|error| error.to_string());
        let _ = tokio::time::timeout(CLIENT_IO_TIMEOUT, write_line(stream.get_mut(), &reply)).await;
    }
}

/// Restarts, adds or removes a unit as `request` asks. A restart of a unit that is not running, and a change that has
/// already been made, do nothing.
async fn handle_request(
    request: &ControlRequest,
    supervisor: &UnitSupervisor,
    load_unit_specs: impl Fn() -> Result<Vec<(UnitName, UnitSpec)>, ConfigError>,
) -> Result<(), Box<dyn std::error::Error>> {
    let find = |name: &str| supervisor.units().into_iter().find(|(unit, _)| unit.to_string() == name);
    match request {
        ControlRequest::List => {}
        ControlRequest::Restart(name) => {
            // Reset the restart delays. Agents exit on purpose to load a change, and several changes in a row must not
            // look like a crash loop.
            supervisor.reset_restart_delays();
            if let Some((unit, state)) = find(name)
                && state.main_pid.is_some()
                && !state.job_pending
            {
                tracing::info!("{unit}: restarting to load the changed configuration");
                supervisor.restart(&supervisor.claim_unit(unit, state.incarnation)?, StopMode::Graceful).await?;
            }
        }
        ControlRequest::Add(name) if find(name).is_some() => {}
        ControlRequest::Add(name) => {
            let found = load_unit_specs()?.into_iter().find(|(unit, _)| unit.to_string() == *name);
            let (unit, spec) = found.ok_or_else(|| format!("`{name}` is not in the configuration"))?;
            tracing::info!("{unit}: added to the configuration; starting");
            supervisor.add(unit.clone(), spec);
            supervisor.start(&unit)?;
        }
        ControlRequest::Remove(name) => {
            if let Some((unit, state)) = find(name) {
                tracing::info!("{unit}: removed from the configuration; stopping");
                supervisor.stop(&supervisor.claim_unit(unit.clone(), state.incarnation)?, StopMode::Graceful).await?;
                supervisor.remove_unit(&unit);
            }
        }
    }
    Ok(())
}

fn list_units(supervisor: &UnitSupervisor) -> Vec<ListedUnit> {
    let units = supervisor.units().into_iter().map(|(name, state)| ListedUnit {
        name: name.to_string(),
        pid: state.main_pid,
        changing: state.job_pending || matches!(state.activity, Activity::AutoRestart { .. }),
    });
    units.collect()
}
