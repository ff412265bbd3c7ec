//! Samples the services, mounts and sockets that are not watched, to find those that fail. No repair may rest on this.

use super::bus::{self, Lost};
use super::links::Links;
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
const TRANSIENT: &str = "/run/systemd/transient";
/// The commands of a start. The status of any but a service's main process is only in these lists.
const COMMANDS: [&str; 4] = ["ExecStartPre", "ExecStart", "ExecStartPost", "ExecMount"];
/// `si_code` of a process that has exited, as opposed to one that was killed.
const CLD_EXITED: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Failed,
    /// A run has ended, and systemd will start another.
    AwaitsRestart,
    /// It is starting or stopping. A oneshot is in this phase for its whole run.
    Changing,
    Running,
}

/// A unit that has failed or is busy. One that is stopped, mounted, listening or has finished its run is not sampled.
#[derive(Clone, Debug)]
pub struct OtherUnit {
    pub name: String,
    pub phase: Phase,
    /// systemd's `NRestarts`.
    pub restarts: u32,
    /// Read only if the unit has failed or was restarted.
    pub details: Option<OtherDetails>,
}

#[derive(Clone, Debug, Default)]
pub struct OtherDetails {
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

/// Leaves out transient units, per-connection instances, and each unit of which a name `is_left_out`.
pub async fn sample(is_left_out: impl Fn(&str) -> bool) -> Result<Vec<OtherUnit>, Lost> {
    let connection = bus::connect_for_reads().await?;
    let states = ["failed", "activating", "deactivating", "reloading", "running"];
    let patterns = ["*.service", "*.mount", "*.socket"];
    let listed = bus::manager(&connection).await?.list_units_by_patterns(&states, &patterns).await?;

    let mut accepts = BTreeMap::new();
    let mut units = Vec::new();
    for (name, _, _, active_state, sub_state, ..) in listed {
        if is_left_out(&name) || Path::new(TRANSIENT).join(&name).exists() {
            continue;
        }
        if let Some(socket) = socket_of_instance(&name) {
            if !accepts.contains_key(&socket) {
                accepts.insert(socket.clone(), accepts_connections(&connection, &socket).await?);
            }
            if accepts[&socket] {
                continue;
            }
        }

        let phase = match active_state.as_str() {
            "failed" => Phase::Failed,
            "activating" if sub_state.starts_with("auto-restart") => Phase::AwaitsRestart,
            "activating" | "deactivating" => Phase::Changing,
            _ => Phase::Running,
        };
        units.extend(read(&connection, name, phase, &is_left_out).await?);
    }
    Ok(units)
}

/// Waits for `until`, and returns how the last run of each of these services has ended meanwhile. A sample seldom shows
/// that, because systemd forgets it at the restart, 100 ms later.
pub async fn await_ends(units: &[String], until: impl Future<Output = ()>) -> BTreeMap<String, OtherDetails> {
    let mut ends = BTreeMap::new();
    let listen = async {
        if !units.is_empty()
            && let Err(error) = follow(units, &mut ends).await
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

/// systemd sends these D-Bus signals because the watch of the subjects has subscribed.
async fn follow(units: &[String], ends: &mut BTreeMap<String, OtherDetails>) -> Result<(), Lost> {
    let connection = bus::connect_for_reads().await?;
    let daemon = bus::bus(&connection).await?;

    let mut by_path = BTreeMap::new();
    for unit in units {
        let path = bus::object_of(unit);
        bus::follow_unit(&daemon, &path).await?;
        by_path.insert(path, unit.clone());
    }

    let mut messages = MessageStream::from(&connection);
    loop {
        let message = messages.next().await.ok_or(Lost::Closed)??;
        if let Some((path, end)) = end_in(&message)
            && let Some(unit) = by_path.get(&path)
        {
            ends.insert(unit.clone(), end);
        }
    }
}

/// The object path and the details in a service's `PropertiesChanged`, if its run is over.
fn end_in(message: &Message) -> Option<(String, OtherDetails)> {
    let path = message.header().path()?.to_string();
    let body = message.body();
    let (_, changed, _): (&str, BTreeMap<&str, Variant<'_>>, Vec<&str>) = body.deserialize().ok()?;

    let end = details(&changed.iter().map(|(name, value)| (*name, value)).collect());
    let is_over = !end.result.is_empty() && (end.has_exited || end.result != "success");
    is_over.then_some((path, end))
}

/// With `Accept=yes`, `NAME.socket` starts `NAME@NUMBER-PEER.service`. But `postgresql@15-main` looks the same.
fn socket_of_instance(unit: &str) -> Option<String> {
    let (template, instance) = unit.split_once('@')?;
    instance.starts_with(|c: char| c.is_ascii_digit()).then(|| format!("{template}.socket"))
}

async fn accepts_connections(connection: &Connection, socket: &str) -> Result<bool, Lost> {
    let accept = bus::of_unit(connection, bus::object_of(socket)).await?.get(SOCKET.try_into()?, "Accept").await?;
    Ok(matches!(*accept, Variant::Bool(true)))
}

/// `None` if an alias of the unit is left out.
async fn read(
    connection: &Connection,
    name: String,
    phase: Phase,
    is_left_out: impl Fn(&str) -> bool,
) -> Result<Option<OtherUnit>, Lost> {
    let unit = bus::of_unit(connection, bus::object_of(&name)).await?;
    let interface = match name.rsplit('.').next() {
        Some("mount") => MOUNT,
        Some("socket") => SOCKET,
        _ => SERVICE,
    };

    let restarts = match interface {
        SERVICE => u32::try_from(unit.get(SERVICE.try_into()?, "NRestarts").await?).unwrap_or(0),
        _ => 0,
    };
    if restarts == 0 && matches!(phase, Phase::Changing | Phase::Running) {
        return Ok(Some(OtherUnit { name, phase, restarts, details: None }));
    }

    let of_unit = unit.get_all(UNIT.try_into()?).await?;
    let of_type = unit.get_all(interface.try_into()?).await?;
    let properties: BTreeMap<_, _> = of_unit.iter().chain(&of_type).map(|(name, it)| (name.as_str(), &**it)).collect();

    let has_such_alias =
        elements(&properties, "Names").any(|alias| matches!(alias, Variant::Str(it) if is_left_out(it.as_str())));
    Ok((!has_such_alias).then(|| OtherUnit { name, phase, restarts, details: Some(details(&properties)) }))
}

fn details(properties: &BTreeMap<&str, &Variant<'_>>) -> OtherDetails {
    let mut details = OtherDetails::default();
    let mut links = Links::default();
    for (&name, value) in properties {
        match (name, value) {
            ("StateChangeTimestampMonotonic", Variant::U64(micros)) => {
                details.changed_at = Timestamp::from_nanos(micros.saturating_mul(1000));
            }
            ("Result", Variant::Str(result)) => details.result = result.to_string(),
            ("ExecMainCode", Variant::I32(code)) => details.has_exited = *code != 0,
            _ => links.set(name, value),
        }
    }

    let of_main = properties.get("ExecMainCode").zip(properties.get("ExecMainStatus"));
    let mut commands = COMMANDS.iter().flat_map(|list| elements(properties, list));
    OtherDetails {
        exit: of_main.and_then(|(code, status)| bad_exit(code, status)).or_else(|| commands.find_map(of_command)),
        has_timer: links.triggered_by.iter().any(|trigger| trigger.ends_with(".timer")),
        linked: [links.requires, links.requisite, links.binds_to, links.part_of, links.required_by, links.triggers]
            .concat(),
        ..details
    }
}

fn elements<'a, 'v>(
    properties: &BTreeMap<&str, &'a Variant<'v>>,
    name: &str,
) -> impl Iterator<Item = &'a Variant<'v>> + use<'a, 'v> {
    let array = match properties.get(name).copied() {
        Some(Variant::Array(array)) => Some(array),
        _ => None,
    };
    array.into_iter().flat_map(|array| array.iter())
}

/// A command has its path, its arguments, whether its failure is ignored, some times, its pid, its code and its status.
fn of_command(command: &Variant<'_>) -> Option<LastExit> {
    let Variant::Structure(command) = command else { return None };
    let [_, _, Variant::Bool(false), .., code, status] = command.fields() else { return None };
    bad_exit(code, status)
}

fn bad_exit(code: &Variant<'_>, status: &Variant<'_>) -> Option<LastExit> {
    match (code, status) {
        (_, Variant::I32(0)) => None,
        (Variant::I32(CLD_EXITED), Variant::I32(status)) => Some(LastExit::Code(*status)),
        (_, Variant::I32(signal)) => Some(LastExit::Signal(*signal)),
        _ => None,
    }
}
