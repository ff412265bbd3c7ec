//! The connection to the system bus: match rules and property reads.

use super::facts::{KeyProperties, UnitProperties};
use super::filter::{BUS_DAEMON, filtered_socket};
use super::links::UnitLinks;
use super::proxy::{SERVICE, SYSTEMD, SystemdManagerProxy, TIMER, UNIT};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::UnixStream;
use zbus::fdo::{DBusProxy, PropertiesProxy};
use zbus::message::Type;
use zbus::proxy::CacheProperties;
use zbus::{Connection, MatchRule};
use zeta_bft_policy::evidence::ActiveState;
use zeta_bft_policy::types::InvocationId;

/// Timeout for one D-Bus call, the same as `systemctl`'s. After a timeout every unit is read again, so a short one
/// would add work for a systemd that is already late.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// The unit that systemd starts when the system shuts down.
pub(super) const SHUTDOWN_TARGET: &str = "shutdown.target";

/// The most units whose D-Bus signals are subscribed to one by one. With more, a single subscription covers all units.
/// Each unit takes a match rule, and dbus-daemon allows only 512 by default.
pub(super) const MAX_FOLLOWED: usize = 200;

const SOCKET: &str = "/run/dbus/system_bus_socket";

/// Opens a private connection to the system bus, with a timeout on every call. Incoming messages pass through
/// [`filtered_socket`]. The caller sets `systemd_bus_name` once it knows systemd's unique bus name.
pub(super) async fn connect(systemd_bus_name: Arc<OnceLock<String>>) -> Result<Connection, BusError> {
    let building = async {
        let stream = UnixStream::connect(SOCKET).await.map_err(zbus::Error::from)?;
        zbus::connection::Builder::socket(filtered_socket(stream, systemd_bus_name))
            .method_timeout(CALL_TIMEOUT)
            .build()
            .await
    };
    Ok(tokio::time::timeout(CALL_TIMEOUT, building).await.map_err(|_| BusError::ConnectTimeout)??)
}

/// Opens a connection that subscribes to no D-Bus signal.
pub(super) async fn connect_for_reads() -> Result<Connection, BusError> {
    let systemd_bus_name = Arc::new(OnceLock::new());
    let connection = connect(Arc::clone(&systemd_bus_name)).await?;
    let owner = bus_proxy(&connection).await?.get_name_owner(SYSTEMD.try_into()?).await?;
    systemd_bus_name.get_or_init(|| owner.to_string());
    Ok(connection)
}

/// A proxy for the bus daemon.
pub(crate) async fn bus_proxy(connection: &Connection) -> zbus::Result<DBusProxy<'static>> {
    DBusProxy::builder(connection).cache_properties(CacheProperties::No).build().await
}

/// Subscribes to the D-Bus signals that affect all units. Returns systemd's current unique bus name.
pub(super) async fn subscribe_to_manager(bus: &DBusProxy<'_>) -> Result<String, BusError> {
    let owner_changed = signal_match_rule().sender(BUS_DAEMON).member("NameOwnerChanged").arg(0, SYSTEMD);
    bus.add_match_rule(owner_changed.build()?).await?;
    for member in ["Reloading", "UnitFilesChanged", "JobNew", "JobRemoved"] {
        bus.add_match_rule(signal_match_rule().sender(SYSTEMD).member(member).build()?).await?;
    }
    match bus.get_name_owner(SYSTEMD.try_into()?).await {
        Ok(owner) => Ok(owner.to_string()),
        Err(zbus::fdo::Error::NameHasNoOwner(_)) => Err(BusError::NoSystemd),
        Err(error) => Err(error.into()),
    }
}

fn signal_match_rule() -> zbus::match_rule::Builder<'static> {
    MatchRule::builder().msg_type(Type::Signal)
}

/// Reads the unit's primary name. systemd's D-Bus signals use that name even if the unit was loaded by an alias.
pub(super) async fn read_primary_name(connection: &Connection, path: &str) -> Result<String, BusError> {
    let id = properties_proxy(connection, path.to_owned()).await?.get(UNIT.try_into()?, "Id").await?;
    String::try_from(id).map_err(|_| BusError::NoUnit(path.to_owned()))
}

/// Subscribes to one unit's property changes. Changes of other units, which are frequent on a node with containers, are
/// not received.
pub(super) async fn subscribe_to_unit(bus: &DBusProxy<'_>, path: &str) -> Result<(), BusError> {
    let changed = signal_match_rule().sender(SYSTEMD).path(path).member("PropertiesChanged");
    bus.add_match_rule(changed.build()?).await?;
    Ok(())
}

/// Subscribes to the D-Bus signals of all units. Used when more than [`MAX_FOLLOWED`] units are followed.
pub(super) async fn subscribe_to_all_units(bus: &DBusProxy<'_>) -> Result<(), BusError> {
    bus.add_match_rule(signal_match_rule().sender(SYSTEMD).member("PropertiesChanged").build()?).await?;
    Ok(())
}

/// The D-Bus object paths of matching units that are running, starting or stopping. The query does not make systemd
/// load any unit.
pub(super) async fn list_busy_units(
    manager: &SystemdManagerProxy<'_>,
    patterns: &[&str],
) -> Result<Vec<String>, BusError> {
    let busy: Vec<_> =
        ActiveState::ALL.iter().filter(|state| state.is_started_or_stopping()).map(|state| state.as_str()).collect();
    let listed = manager.list_units_by_patterns(&busy, patterns).await?;
    Ok(listed.into_iter().map(|(_, _, _, _, _, _, path, ..)| path.to_string()).collect())
}

/// A unit's object path. As in `sd_bus_path_encode(3)`, everything but letters and non-leading digits is written as
/// `_xx`.
pub(super) fn unit_object_path(unit: &str) -> String {
    let escape = |(index, byte): (usize, u8)| {
        let is_plain = byte.is_ascii_alphabetic() || (index > 0 && byte.is_ascii_digit());
        if is_plain { char::from(byte).to_string() } else { format!("_{byte:02x}") }
    };
    format!("/org/freedesktop/systemd1/unit/{}", unit.bytes().enumerate().map(escape).collect::<String>())
}

pub async fn manager_proxy(connection: &Connection) -> zbus::Result<SystemdManagerProxy<'static>> {
    SystemdManagerProxy::builder(connection).cache_properties(CacheProperties::No).build().await
}

/// Reads a few of a unit's properties, in three concurrent calls. They are enough to detect a missed D-Bus signal.
pub(super) async fn read_key_properties(
    connection: Connection,
    path: String,
    unit: String,
) -> Result<KeyProperties, BusError> {
    let (properties, manager) =
        tokio::try_join!(properties_proxy(&connection, path.clone()), manager_proxy(&connection))?;
    // Read the freezer state, because systemd before 256 sends no D-Bus signal on a freeze or thaw. Ignore an error,
    // because systemd before 246 lacks the property.
    let freezer = async { Ok::<_, BusError>(properties.get(UNIT.try_into()?, "FreezerState").await.ok()) };
    let names = [unit.as_str()];
    let listed = async { Ok::<_, BusError>(manager.list_units_by_names(&names).await?) };
    let (invocation, freezer, listed) = tokio::try_join!(read_invocation_id(&connection, path), freezer, listed)?;

    let (_, _, _, active_state, sub_state, _, _, job, ..) = listed.into_iter().next().ok_or(BusError::NoUnit(unit))?;
    let freezer_state = freezer.and_then(|state| String::try_from(state).ok()).unwrap_or_default();
    Ok(KeyProperties { invocation, active_state, sub_state, job, freezer_state })
}

/// Reads only the links in [`UnitLinks::dependants`]. A full [`read_properties`] would delay a repair by milliseconds.
pub(super) async fn read_dependants(connection: Connection, path: String) -> Result<UnitLinks, BusError> {
    let unit = properties_proxy(&connection, path).await?;
    let get = async |name| Ok::<_, BusError>((name, unit.get(UNIT.try_into()?, name).await?));
    let lists = tokio::try_join!(get("RequiredBy"), get("RequisiteOf"), get("BoundBy"), get("ConsistsOf"))?;

    let mut links = UnitLinks::default();
    for (name, value) in <[_; 4]>::from(lists) {
        links.set_property(name, &value);
    }
    Ok(links)
}

/// Reads the ID of a unit's current or last invocation. All zeros if it has not run.
pub(super) async fn read_invocation_id(connection: &Connection, path: String) -> Result<InvocationId, BusError> {
    let id = properties_proxy(connection, path).await?.get(UNIT.try_into()?, "InvocationID").await?;
    Ok(Vec::<u8>::try_from(id).ok().and_then(|id| InvocationId::from_slice(&id)).unwrap_or_default())
}

pub async fn properties_proxy(connection: &Connection, path: String) -> zbus::Result<PropertiesProxy<'static>> {
    let unit = PropertiesProxy::builder(connection).destination(SYSTEMD).path(path);
    unit.cache_properties(CacheProperties::No).build().await
}

/// Reads the `PATH` in a service's `Environment=`, over a connection of its own.
pub async fn read_search_path(unit: &str) -> Result<Option<String>, BusError> {
    let connection = connect_for_reads().await?;
    let variables =
        properties_proxy(&connection, unit_object_path(unit)).await?.get(SERVICE.try_into()?, "Environment").await?;
    let variables = Vec::<String>::try_from(variables).map_err(|_| BusError::NoUnit(unit.to_owned()))?;
    Ok(variables.iter().rev().find_map(|variable| variable.strip_prefix("PATH=")).map(str::to_owned))
}

/// Reads whether a timer is meant to fire more than once, over a connection of its own.
pub async fn read_timer_repeats(timer: &str) -> Result<bool, BusError> {
    Ok(read_properties(connect_for_reads().await?, unit_object_path(timer)).await?.is_repeating_timer())
}

/// Reads all of a unit's Unit properties, and those of its type if it is a service or a timer.
pub(super) async fn read_properties(connection: Connection, path: String) -> Result<UnitProperties, BusError> {
    let unit = properties_proxy(&connection, path.clone()).await?;
    let read_all = |interface: &'static str| async { Ok::<_, BusError>(unit.get_all(interface.try_into()?).await?) };
    let read_type_specific = async {
        // The object path ends with the unit's type, after an escaped dot.
        match path.rsplit("_2e").next() {
            Some("service") => read_all(SERVICE).await,
            Some("timer") => read_all(TIMER).await,
            _ => Ok(Default::default()),
        }
    };
    let (common, type_specific) = tokio::join!(read_all(UNIT), read_type_specific);

    let mut unit_properties = UnitProperties::default();
    for (name, value) in common?.iter().chain(&type_specific?) {
        unit_properties.set_property(name, value);
    }

    if unit_properties.needs_job_type() {
        let name = read_primary_name(&connection, &path).await?;
        for (.., job, job_type, _) in manager_proxy(&connection).await?.list_units_by_names(&[&name]).await? {
            unit_properties.set_job_type(job, &job_type);
        }
    }
    Ok(unit_properties)
}

/// Why the connection was dropped.
#[derive(Debug, thiserror::Error)]
pub enum BusError {
    #[error("{0}")]
    Bus(#[from] zbus::Error),
    #[error("{0}")]
    Call(#[from] zbus::fdo::Error),
    #[error("D-Bus closed the connection")]
    Closed,
    #[error("systemd is not connected to D-Bus")]
    NoSystemd,
    #[error("systemd re-executed or disconnected from D-Bus")]
    OwnerChanged,
    #[error("timed out connecting to D-Bus")]
    ConnectTimeout,
    #[error("systemd sent more signals than could be kept")]
    Overrun,
    #[error("systemd does not list {0}")]
    NoUnit(String),
    /// The receiver of the events was dropped.
    #[error("shutting down")]
    ReceiverDropped,
    #[error("cannot read the boot ID: {0}")]
    Boot(#[from] std::io::Error),
}

/// Whether systemd itself answered a call with `error`, as opposed to the bus.
pub fn is_from_systemd(error: &zbus::Error) -> bool {
    matches!(error, zbus::Error::MethodError(name, ..) if name.starts_with("org.freedesktop.systemd1."))
}
