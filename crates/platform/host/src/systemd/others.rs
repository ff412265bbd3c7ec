//! Samples the services, mounts and sockets that are not watched, to find those that fail. No repair may rest on this.

use super::bus::{self, BusError};
use super::links::UnitLinks;
use super::proxy::{SERVICE, UNIT};
use std::collections::BTreeMap;
use std::path::Path;
use tokio_stream::StreamExt as _;
use zbus::{Connection, Message, MessageStream, Variant};
use zeta_bft_policy::evidence::LastExit;
use zeta_bft_policy::types::Timestamp;

const MOUNT: &str = "org.freedesktop.systemd1.Mount";
const SOCKET: &str = "org.freedesktop.systemd1.Socket";
/// Where systemd keeps the files of transient units (`systemd.unit(5)`).
const TRANSIENT_DIR: &str = "/run/systemd/transient";
/// The properties that list the commands of a start. Only they hold the exit status of a process other than a service's
/// main process.
const START_COMMAND_LISTS: [&str; 4] = ["ExecStartPre", "ExecStart", "ExecStartPost", "ExecMount"];
/// `si_code` of a process that has exited, as opposed to one that was killed.
const CLD_EXITED: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnwatchedUnitPhase {
    Failed,
    /// A run has ended, and systemd will start another.
    AwaitsRestart,
    /// It is starting or stopping. A oneshot is in this phase for its whole run.
    Changing,
    Running,
}

/// A unit that has failed or is busy. One that is stopped, mounted, listening or has finished its run is not sampled.
#[derive(Clone, Debug)]
pub struct UnwatchedUnit {
    pub name: String,
    pub phase: UnwatchedUnitPhase,
    /// systemd's `NRestarts`.
    pub restarts: u32,
    /// Read only if the unit has failed or was restarted.
    pub details: Option<UnwatchedUnitDetails>,
}

#[derive(Clone, Debug, Default)]
pub struct UnwatchedUnitDetails {
    /// When it entered its phase, on `CLOCK_MONOTONIC`.
    pub changed_at: Timestamp,
    /// systemd's `Result`, which each start resets to `success`.
    pub result: String,
    /// Whether the main process of the present run has ended.
    pub has_exited: bool,
    /// How the command that failed has ended.
    pub exit: Option<LastExit>,
    pub has_timer: bool,
    /// The units that it needs, is part of, is needed by, or starts.
    pub linked: Vec<String>,
}

/// Samples the units that have failed or are busy. It skips transient units, per-connection instances, and each unit
/// for whose name or alias `is_left_out` returns true.
pub async fn sample_units(is_left_out: impl Fn(&str) -> bool) -> Result<Vec<UnwatchedUnit>, BusError> {
    let connection = bus::connect_for_reads().await?;
    let states = ["failed", "activating", "deactivating", "reloading", "running"];
    let patterns = ["*.service", "*.mount", "*.socket"];
    let listed = bus::manager_proxy(&connection).await?.list_units_by_patterns(&states, &patterns).await?;

    let mut accept_by_socket = BTreeMap::new();
    let mut units = Vec::new();
    for (name, _, _, active_state, sub_state, ..) in listed {
        if is_left_out(&name) || Path::new(TRANSIENT_DIR).join(&name).exists() {
            continue;
        }
        if let Some(socket) = socket_of_instance(&name) {
            if !accept_by_socket.contains_key(&socket) {
                accept_by_socket.insert(socket.clone(), has_accept_enabled(&connection, &socket).await?);
            }
            if accept_by_socket[&socket] {
                continue;
            }
        }

        let phase = match active_state.as_str() {
            "failed" => UnwatchedUnitPhase::Failed,
            "activating" if sub_state.starts_with("auto-restart") => UnwatchedUnitPhase::AwaitsRestart,
            "activating" | "deactivating" => UnwatchedUnitPhase::Changing,
            _ => UnwatchedUnitPhase::Running,
        };
        units.extend(read_unit(&connection, name, phase, &is_left_out).await?);
    }
    Ok(units)
}

/// Waits for `until`, and returns how the last run of each of these services has ended meanwhile. A sample seldom shows
/// that, because systemd forgets it at the restart, 100 ms later.
pub async fn collect_run_ends(
    units: &[String],
    until: impl Future<Output = ()>,
) -> BTreeMap<String, UnwatchedUnitDetails> {
    let mut ends = BTreeMap::new();
    let listen = async {
        if !units.is_empty()
            && let Err(error) = record_run_ends(units, &mut ends).await
        {
            tracing::debug!(%error, "cannot follow the services that restart");
        }
        std::future::pending::<()>().await;
    };

    tokio::select! {
        () = until => {}
        () = listen => {}
    }
    ends
}

/// Stores in `ends` how each run of these units ends, until the connection fails. systemd sends the D-Bus signals only
/// because the observer of the subjects has subscribed.
async fn record_run_ends(units: &[String], ends: &mut BTreeMap<String, UnwatchedUnitDetails>) -> Result<(), BusError> {
    let connection = bus::connect_for_reads().await?;
    let daemon = bus::bus_proxy(&connection).await?;

    let mut by_path = BTreeMap::new();
    for unit in units {
        let path = bus::unit_object_path(unit);
        bus::subscribe_to_unit(&daemon, &path).await?;
        by_path.insert(path, unit.clone());
    }

    let mut messages = MessageStream::from(&connection);
    loop {
        let message = messages.next().await.ok_or(BusError::Closed)??;
        if let Some((path, end)) = parse_run_end(&message)
            && let Some(unit) = by_path.get(&path)
        {
            ends.insert(unit.clone(), end);
        }
    }
}

/// The object path and the details in a service's `PropertiesChanged`, if its run is over.
fn parse_run_end(message: &Message) -> Option<(String, UnwatchedUnitDetails)> {
    let path = message.header().path()?.to_string();
    let body = message.body();
    let (_, changed, _): (&str, BTreeMap<&str, Variant<'_>>, Vec<&str>) = body.deserialize().ok()?;

    let end = parse_details(&changed.iter().map(|(name, value)| (*name, value)).collect());
    let is_over = !end.result.is_empty() && (end.has_exited || end.result != "success");
    is_over.then_some((path, end))
}

/// The socket unit that may have started `unit` for one connection. With `Accept=yes`, `NAME.socket` starts
/// `NAME@NUMBER-PEER.service`. The caller must check the socket, because `postgresql@15-main` looks the same.
fn socket_of_instance(unit: &str) -> Option<String> {
    let (template, instance) = unit.split_once('@')?;
    let is_numbered = instance.starts_with(|c: char| c.is_ascii_digit());
    is_numbered.then(|| format!("{template}.socket"))
}

/// Whether the socket unit has `Accept=yes`, and so starts one service instance for each connection.
async fn has_accept_enabled(connection: &Connection, socket: &str) -> Result<bool, BusError> {
    let accept = bus::properties_proxy(connection, bus::unit_object_path(socket))
        .await?
        .get(SOCKET.try_into()?, "Accept")
        .await?;
    Ok(matches!(*accept, Variant::Bool(true)))
}

/// Reads a unit's restart count and, unless it is running or changing without any restart, its details. Returns `None`
/// if an alias of the unit is left out.
async fn read_unit(
    connection: &Connection,
    name: String,
    phase: UnwatchedUnitPhase,
    is_left_out: impl Fn(&str) -> bool,
) -> Result<Option<UnwatchedUnit>, BusError> {
    let unit = bus::properties_proxy(connection, bus::unit_object_path(&name)).await?;
    let interface = match name.rsplit('.').next() {
        Some("mount") => MOUNT,
        Some("socket") => SOCKET,
        _ => SERVICE,
    };

    let restarts = match interface {
        SERVICE => u32::try_from(unit.get(SERVICE.try_into()?, "NRestarts").await?).unwrap_or(0),
        _ => 0,
    };
    if restarts == 0 && matches!(phase, UnwatchedUnitPhase::Changing | UnwatchedUnitPhase::Running) {
        return Ok(Some(UnwatchedUnit { name, phase, restarts, details: None }));
    }

    let common = unit.get_all(UNIT.try_into()?).await?;
    let type_specific = unit.get_all(interface.try_into()?).await?;
    let properties: BTreeMap<_, _> =
        common.iter().chain(&type_specific).map(|(name, value)| (name.as_str(), &**value)).collect();

    let is_alias_left_out = array_elements(&properties, "Names")
        .any(|alias| matches!(alias, Variant::Str(alias) if is_left_out(alias.as_str())));
    if is_alias_left_out {
        return Ok(None);
    }
    Ok(Some(UnwatchedUnit { name, phase, restarts, details: Some(parse_details(&properties)) }))
}

/// Extracts a unit's details from its D-Bus properties. The exit is that of the main process if it failed, and
/// otherwise that of the first start command that failed.
fn parse_details(properties: &BTreeMap<&str, &Variant<'_>>) -> UnwatchedUnitDetails {
    let mut details = UnwatchedUnitDetails::default();
    let mut links = UnitLinks::default();
    for (&name, value) in properties {
        match (name, value) {
            ("StateChangeTimestampMonotonic", Variant::U64(micros)) => {
                details.changed_at = Timestamp::from_nanos(micros.saturating_mul(1000));
            }
            ("Result", Variant::Str(result)) => details.result = result.to_string(),
            ("ExecMainCode", Variant::I32(code)) => details.has_exited = *code != 0,
            _ => links.set_property(name, value),
        }
    }

    let main_exit = match (properties.get("ExecMainCode"), properties.get("ExecMainStatus")) {
        (Some(code), Some(status)) => failed_exit(code, status),
        _ => None,
    };
    let mut commands = START_COMMAND_LISTS.iter().flat_map(|list| array_elements(properties, list));
    UnwatchedUnitDetails {
        exit: main_exit.or_else(|| commands.find_map(failed_command_exit)),
        has_timer: links.triggered_by.iter().any(|trigger| trigger.ends_with(".timer")),
        linked: [links.requires, links.requisite, links.binds_to, links.part_of, links.required_by, links.triggers]
            .concat(),
        ..details
    }
}

/// The elements of the property `name`. There are none if it is missing or is not an array.
fn array_elements<'a, 'v>(
    properties: &BTreeMap<&str, &'a Variant<'v>>,
    name: &str,
) -> impl Iterator<Item = &'a Variant<'v>> + use<'a, 'v> {
    let array = match properties.get(name).copied() {
        Some(Variant::Array(array)) => Some(array),
        _ => None,
    };
    array.into_iter().flat_map(|array| array.iter())
}

/// How a command of an `Exec*` property ended, if it failed and its failure is not ignored. The command's fields are
/// its path, its arguments, whether its failure is ignored, some times, its pid, its code and its status.
fn failed_command_exit(command: &Variant<'_>) -> Option<LastExit> {
    let Variant::Structure(command) = command else { return None };
    let [_, _, Variant::Bool(false), .., code, status] = command.fields() else { return None };
    failed_exit(code, status)
}

/// Decodes a process's `si_code` and `si_status` into an exit status or a signal. Returns `None` for status 0.
fn failed_exit(code: &Variant<'_>, status: &Variant<'_>) -> Option<LastExit> {
    match (code, status) {
        (_, Variant::I32(0)) => None,
        (Variant::I32(CLD_EXITED), Variant::I32(status)) => Some(LastExit::Code(*status)),
        (_, Variant::I32(signal)) => Some(LastExit::Signal(*signal)),
        _ => None,
    }
}
