//! The listening ports and the processes that hold them. Command lines are not read, because they can hold secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use zeta_bft_host::files::read_trimmed;
use zeta_bft_net::socket_table::{self, State};

/// Each protocol, with the state in which its sockets wait for clients.
const PROTOCOLS: [(&str, State); 2] = [("tcp", State::Listen), ("udp", State::Close)];

/// A socket that waits for clients, and the process that holds it.
pub struct Listener {
    pub protocol: &'static str,
    pub address: SocketAddr,
    /// `None` for the kernel, and for a process that this user may not inspect.
    pub holder: Option<HolderProcess>,
}

pub struct HolderProcess {
    pub pid: u32,
    /// Untrusted text.
    pub name: String,
    pub unit: Option<String>,
}

impl fmt::Display for HolderProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = self.unit.as_ref().map(|unit| format!(", {unit}")).unwrap_or_default();
        write!(f, "{} (pid {}{unit})", self.name, self.pid)
    }
}

/// Reads the listeners below `proc`, which is normally `/proc`. It opens every process's directory, so it may block.
pub fn read(proc: &Path) -> Result<Vec<Listener>, String> {
    let mut listeners = read_listening_sockets(proc)?;
    let processes = list_directory(proc).filter_map(|path| path.file_name()?.to_str()?.parse().ok());
    let mut pids: Vec<u32> = processes.collect();
    pids.sort_unstable();

    for pid in pids {
        let directory = proc.join(pid.to_string());
        for target in list_directory(&directory.join("fd")).filter_map(|fd| fd.read_link().ok()) {
            if let Some(listener) = listeners.get_mut(&*target.to_string_lossy()) {
                listener.holder.get_or_insert_with(|| read_process(&directory, pid));
            }
        }
    }
    Ok(listeners.into_values().collect())
}

/// The listening sockets, by the target of their links in `/proc/PID/fd`.
fn read_listening_sockets(proc: &Path) -> Result<BTreeMap<String, Listener>, String> {
    let mut listeners = BTreeMap::new();
    for (protocol, listening) in PROTOCOLS {
        let version_4 = read_trimmed(proc.join(format!("net/{protocol}")))?;
        let version_6 = read_trimmed(proc.join(format!("net/{protocol}6"))).unwrap_or_default();
        let sockets = version_4.lines().chain(version_6.lines()).filter_map(socket_table::parse_line);
        for socket in sockets.filter(|socket| socket.state == listening) {
            let listener = Listener { protocol, address: socket.local_address, holder: None };
            listeners.insert(format!("socket:[{}]", socket.inode), listener);
        }
    }
    Ok(listeners)
}

fn read_process(directory: &Path, pid: u32) -> HolderProcess {
    let name = read_trimmed(directory.join("comm")).unwrap_or_default();
    let cgroup = read_trimmed(directory.join("cgroup")).unwrap_or_default();
    let unit = cgroup.rsplit(['/', '\n']).find(|part| part.ends_with(".service"));
    HolderProcess { pid, name, unit: unit.map(str::to_owned) }
}

fn list_directory(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The unit that listens on `address`, unless one of `own_units` does.
pub fn other_unit_listening_on<'a>(
    listeners: &'a [Listener],
    address: SocketAddr,
    own_units: &[&str],
) -> Option<&'a str> {
    let accepts = |listener: &&Listener| {
        let ip = listener.address.ip();
        let is_wildcard = ip.is_unspecified() && (ip.is_ipv6() || address.is_ipv4());
        listener.protocol == "tcp" && listener.address.port() == address.port() && (ip == address.ip() || is_wildcard)
    };
    let holders: Vec<_> =
        listeners.iter().filter(accepts).filter_map(|listener| listener.holder.as_ref()?.unit.as_deref()).collect();
    if holders.iter().any(|unit| own_units.contains(unit)) {
        return None;
    }
    holders.first().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_another_service_holds_is_reported() {
        let listeners = [
            ("0.0.0.0:80", Some("nginx.service")),
            ("127.0.0.2:81", Some("nginx.service")),
            ("127.0.0.1:9000", Some("php.service")),
            // systemd holds the port of a socket unit.
            ("[::]:22", None),
        ]
        .map(|(address, unit)| Listener {
            protocol: "tcp",
            address: address.parse().unwrap(),
            holder: Some(HolderProcess { pid: 1, name: String::new(), unit: unit.map(str::to_owned) }),
        });

        let holder = |port| other_unit_listening_on(&listeners, ([127, 0, 0, 1], port).into(), &["php.service"]);
        assert_eq!([80, 81, 9000, 22, 1].map(holder), [Some("nginx.service"), None, None, None, None]);
    }
}
