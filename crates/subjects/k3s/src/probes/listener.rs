//! Finds the owner of a listening loopback socket in `/proc/net/tcp` and `tcp6`.
//!
//! Neither a plain HTTP response nor a timeout identifies the server, but the kernel knows the listener's uid. Like the
//! kernel, this module prefers a socket bound to the exact address, then the IPv4 wildcard, then the IPv6 wildcard.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;
use zeta_bft_net::socket_table::{self, State};

/// Maximum bytes read from a kernel socket table such as `/proc/net/tcp`. Listening sockets come first, so normally
/// only a few lines are read. But any local user can open tens of thousands of them, and the wanted one may be the
/// last, so the limit is high.
const MAX_TABLE_BYTES: u64 = 16 * 1024 * 1024;

/// The owner of a listening socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListenerOwner {
    Expected,
    /// Another user, with this uid.
    OtherUser(u32),
    /// The owner is unknown, because the socket table has too many listeners to search.
    TooManyListeners,
    /// The kernel's socket tables could not be read, or do not list the socket.
    Unknown(String),
}

/// Looks up the owners of listening sockets. Cheap to clone.
///
/// With very many listeners, reading the table takes seconds. So it is read on a blocking thread, and a new read waits
/// for the previous one to finish, even if that read's caller has timed out.
#[derive(Clone, Debug)]
pub(crate) struct ListenerLookup {
    expected_uid: u32,
    proc_net: PathBuf,
    read_permit: Arc<Semaphore>,
}

impl ListenerLookup {
    /// Creates a lookup that expects the user `uid` to own the listeners.
    pub(crate) fn expecting_uid(uid: u32) -> Self {
        Self { expected_uid: uid, proc_net: "/proc/self/net".into(), read_permit: Arc::new(Semaphore::new(1)) }
    }

    /// Checks which user owns the socket that listens at this loopback address.
    pub(crate) async fn find_owner(&self, address: SocketAddr) -> ListenerOwner {
        let permit = Arc::clone(&self.read_permit).acquire_owned().await.expect("the semaphore is never closed");
        let proc_net = self.proc_net.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read_listener_uids(&proc_net, address)
        });
        match reading.await.map_err(io::Error::other).flatten() {
            Ok(uids) => classify_owner(&uids, self.expected_uid),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => ListenerOwner::TooManyListeners,
            Err(error) => ListenerOwner::Unknown(format!("{}: {error}", self.proc_net.display())),
        }
    }
}

/// The uids of the sockets that would accept a connection to `address`; empty if nothing listens. `proc_net` holds a
/// network namespace's tables: `/proc/self/net` or `/proc/PID/net`.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] if there are too many listeners to search.
pub fn read_listener_uids(proc_net: &Path, address: SocketAddr) -> io::Result<Vec<u32>> {
    let table = |name: &str| -> io::Result<Vec<(IpAddr, u32)>> {
        let file = File::open(proc_net.join(name))?;
        parse_listeners(BufReader::with_capacity(64 * 1024, file), address.port(), MAX_TABLE_BYTES)
    };
    let mut listeners = table("tcp")?;
    // Ignore a missing or oversized `tcp6` table. A kernel without IPv6 has none, and for an IPv4 connection the kernel
    // prefers the sockets in `tcp` anyway. If `tcp` has a socket with the exact address, skip `tcp6`, which saves the
    // kernel a second scan of its whole hash table.
    if listeners.iter().all(|(local, _)| *local != address.ip()) {
        listeners.extend(table("tcp6").unwrap_or_default());
    }
    Ok(accepting_uids(&listeners, address.ip()))
}

fn classify_owner(uids: &[u32], expected_uid: u32) -> ListenerOwner {
    if uids.is_empty() {
        return ListenerOwner::Unknown("the kernel lists no such socket".to_owned());
    }
    match uids.iter().find(|uid| **uid != expected_uid) {
        Some(uid) => ListenerOwner::OtherUser(*uid),
        None => ListenerOwner::Expected,
    }
}

/// The uids of those listeners that would accept a connection to `ip`. The kernel prefers the exact address, then the
/// IPv4 wildcard, then the IPv6 wildcard.
fn accepting_uids(listeners: &[(IpAddr, u32)], ip: IpAddr) -> Vec<u32> {
    let preferences: [&dyn Fn(IpAddr) -> bool; 3] = [
        &|local| local.to_canonical() == ip.to_canonical(),
        &|local| ip.is_ipv4() && local == IpAddr::V4([0; 4].into()),
        &|local| local == IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    ];
    let owners =
        preferences.map(|fits| listeners.iter().filter(|(local, _)| fits(*local)).map(|(_, uid)| *uid).collect());
    owners.into_iter().find(|owners: &Vec<u32>| !owners.is_empty()).unwrap_or_default()
}

/// The address and uid of each listener on `port`. Fails with `FileTooLarge` after `max_bytes`.
fn parse_listeners(table: impl BufRead, port: u16, max_bytes: u64) -> io::Result<Vec<(IpAddr, u32)>> {
    let mut found = Vec::new();
    let mut bytes_left = max_bytes;
    for line in table.lines().skip(1) {
        let line = line?;
        bytes_left = bytes_left.checked_sub(line.len() as u64 + 1).ok_or(io::ErrorKind::FileTooLarge)?;
        let Some(socket) = socket_table::parse_line(&line) else { continue };
        // The kernel lists all listening sockets first.
        if socket.state != State::Listen {
            break;
        }
        if socket.local_address.port() == port {
            found.push((socket.local_address.ip(), socket.uid));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::endpoint::Endpoint;
    use crate::probes::request;
    use crate::probes::sample::Probe;
    use std::time::Duration;

    const LISTEN: &str = "0A";
    const HEAD: &str =
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

    fn line(local: &str, state: &str, uid: u32) -> String {
        format!(
            "   0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000  {uid:4}        0 26139 1\n"
        )
    }

    #[tokio::test]
    async fn a_listeners_owner_is_read_from_the_kernel() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let me = rustix::process::getuid().as_raw();
        assert_eq!(ListenerLookup::expecting_uid(me).find_owner(address).await, ListenerOwner::Expected);
        assert_eq!(ListenerLookup::expecting_uid(me + 1).find_owner(address).await, ListenerOwner::OtherUser(me));
        drop(socket);
        assert!(matches!(ListenerLookup::expecting_uid(me).find_owner(address).await, ListenerOwner::Unknown(_)));
    }

    /// Uses a pipe that never ends in place of `/proc/net/tcp`, to simulate a slow read of 100,000 listeners.
    #[tokio::test]
    async fn a_slow_socket_table_neither_blocks_a_probe_nor_verifies_the_listener() {
        let short = Duration::from_millis(300);
        let patient = Duration::from_secs(10);
        let net = tempfile::tempdir().unwrap();
        let table = net.path().join("tcp");
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, &table, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        // Keep the pipe open for writing, so that reads from it block.
        let endless = std::fs::File::options().read(true).write(true).open(&table).unwrap();
        let me = rustix::process::getuid().as_raw();
        let listeners = ListenerLookup { proc_net: net.path().to_owned(), ..ListenerLookup::expecting_uid(me) };
        // This listener accepts connections and never responds.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint::new(silent.local_addr().unwrap(), Some(listeners.clone()), patient);
        for _ in 0..3 {
            assert_eq!(request::probe_http(Some(&endpoint), "/healthz", short).await, Probe::Stranger);
            assert_eq!(listeners.read_permit.available_permits(), 0, "only the first read is running");
        }
        std::fs::remove_file(&table).unwrap();
        std::fs::copy("/proc/self/net/tcp", &table).unwrap();
        drop(endless);
        assert_eq!(listeners.find_owner(silent.local_addr().unwrap()).await, ListenerOwner::Expected);
        assert_eq!(request::probe_http(Some(&endpoint), "/healthz", short).await, Probe::TimedOut);
    }

    #[test]
    fn listeners_can_be_looked_up_in_a_given_process_namespace() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let me = rustix::process::getuid().as_raw();
        let net = format!("/proc/{}/net", std::process::id());
        assert_eq!(read_listener_uids(Path::new(&net), address).unwrap(), [me]);
        drop(socket);
        assert_eq!(read_listener_uids(Path::new(&net), address).unwrap(), [0_u32; 0]);
        assert!(read_listener_uids(Path::new("/proc/0/net"), address).is_err());
    }

    #[test]
    fn an_exact_bind_takes_precedence_over_a_wildcard() {
        let [loopback, any4] = [[127, 0, 0, 1], [0; 4]].map(IpAddr::from);
        let any6 = IpAddr::from(Ipv6Addr::UNSPECIFIED);
        assert_eq!(
            classify_owner(&accepting_uids(&[(any4, 0), (loopback, 7)], loopback), 0),
            ListenerOwner::OtherUser(7)
        );
        assert_eq!(classify_owner(&accepting_uids(&[(any4, 7), (loopback, 0)], loopback), 0), ListenerOwner::Expected);
        assert_eq!(classify_owner(&accepting_uids(&[(any6, 7), (any4, 0)], loopback), 0), ListenerOwner::Expected);
        assert_eq!(classify_owner(&accepting_uids(&[(any6, 0)], loopback), 0), ListenerOwner::Expected);
        assert_eq!(
            classify_owner(&accepting_uids(&[(loopback, 0), (loopback, 7)], loopback), 0),
            ListenerOwner::OtherUser(7)
        );
        let mapped = "127.0.0.1".parse::<std::net::Ipv4Addr>().unwrap().to_ipv6_mapped().into();
        assert_eq!(
            classify_owner(&accepting_uids(&[(mapped, 7), (any4, 0)], loopback), 0),
            ListenerOwner::OtherUser(7)
        );
        assert!(matches!(
            classify_owner(&accepting_uids(&[(any4, 0)], Ipv6Addr::LOCALHOST.into()), 0),
            ListenerOwner::Unknown(_)
        ));
    }

    #[test]
    fn the_listener_lookup_ignores_established_connections_and_other_ports() {
        let native = |bytes: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(bytes));
        let local = native([127, 0, 0, 1]);
        let at = |port: &str| format!("{local}:{port}");
        let table = format!(
            "{HEAD}{}{}{}",
            line(&at("1F90"), LISTEN, 5),
            line(&at("192B"), LISTEN, 0),
            line(&at("192B"), "01", 7)
        );
        assert_eq!(parse_listeners(table.as_bytes(), 6443, MAX_TABLE_BYTES).unwrap(), [([127, 0, 0, 1].into(), 0)]);
        for damaged in ["", "\n\n", "x", "h\n 0: zz:192B a 0A b c d 0\n", "h\n 0: 0100007F 0 0A\n"] {
            assert!(parse_listeners(damaged.as_bytes(), 6443, MAX_TABLE_BYTES).unwrap().is_empty());
        }
    }

    #[test]
    fn a_damaged_line_hides_no_listener_and_nothing_after_the_first_connection_is_read() {
        let local = format!("{:08X}:192B", u32::from_ne_bytes([127, 0, 0, 1]));
        let start = [HEAD, &line("zz:192B", LISTEN, 0), &line(&local, LISTEN, 7), &line(&local, "01", 0)].concat();
        let table = start.clone() + &line(&local, "01", 0);

        assert_eq!(parse_listeners(table.as_bytes(), 6443, start.len() as u64).unwrap(), [([127, 0, 0, 1].into(), 7)]);
    }

    #[test]
    fn a_large_socket_table_is_searched_and_an_oversized_one_is_an_error() {
        let local = |n: u32| format!("{:08X}:2808", u32::from_ne_bytes([127, 1, (n >> 8) as u8, n as u8]));
        let crowd = |many: u32| (0..many).map(|n| line(&local(n), LISTEN, 1000)).collect::<String>();
        let own = line(&format!("{:08X}:2808", u32::from_ne_bytes([127, 0, 0, 1])), LISTEN, 0);
        let table = format!("{HEAD}{}{own}", crowd(60_000));
        let found = parse_listeners(table.as_bytes(), 0x2808, MAX_TABLE_BYTES).unwrap();
        assert_eq!(classify_owner(&accepting_uids(&found, [127, 0, 0, 1].into()), 0), ListenerOwner::Expected);
        let refused = parse_listeners(table.as_bytes(), 0x2808, 1024 * 1024).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::FileTooLarge);
    }
}
