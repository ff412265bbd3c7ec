//! Finds where a service listens when its probe is refused, as after `nginx -s reload` has dropped the probed port.
//!
//! An agent cannot see which process holds another user's socket, but it can see the socket's cgroup. Nothing is
//! remembered between probes, so a restart of the agent or of the service changes no answer.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_net::listening::{self, Listener};

/// Where systemd mounts cgroup v2: alone, or beside v1.
const CGROUP_ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The addresses on which `units` listen in place of `probed`. Empty unless each of them listens, and also if the kernel
/// does not tell.
pub(super) async fn other_addresses(units: Vec<String>, probed: SocketAddr) -> BTreeSet<SocketAddr> {
    let find = move || {
        let root = CGROUP_ROOTS.iter().map(Path::new).find(|root| root.join("cgroup.controllers").exists())?;
        Some(addresses_in_place_of(probed, &units, root, &listening::listeners().ok()?))
    };
    tokio::task::spawn_blocking(find).await.ok().flatten().unwrap_or_default()
}

fn addresses_in_place_of(
    probed: SocketAddr,
    units: &[String],
    cgroup_root: &Path,
    listeners: &[Listener],
) -> BTreeSet<SocketAddr> {
    let accepts_probe = |address: &SocketAddr| {
        let is_wildcard = address.ip().is_unspecified() && address.is_ipv4() == probed.is_ipv4();
        address.port() == probed.port() && (is_wildcard || address.ip() == probed.ip())
    };

    let mut addresses = BTreeSet::new();
    for unit in units {
        let cgroups = find_unit_cgroup(cgroup_root, unit).map(|cgroup| cgroup_ids(&cgroup)).unwrap_or_default();
        let is_own = |listener: &&Listener| listener.cgroup.is_some_and(|id| cgroups.contains(&id));
        let own: Vec<_> = listeners.iter().filter(is_own).map(|listener| listener.address).collect();
        if own.is_empty() || own.iter().any(accepts_probe) {
            return BTreeSet::new();
        }
        addresses.extend(own);
    }
    addresses
}

/// Searches `slice` and the slices below it. systemd puts `_` before a name that could clash with a kernel's file.
fn find_unit_cgroup(slice: &Path, unit: &str) -> Option<PathBuf> {
    subdirectories(slice).find_map(|directory| {
        let name = directory.file_name()?.to_str()?;
        if name.strip_prefix('_').unwrap_or(name) == unit {
            Some(directory)
        } else if directory.extension()? == "slice" {
            find_unit_cgroup(&directory, unit)
        } else {
            None
        }
    })
}

/// The IDs of `cgroup` and of those below it. A cgroup's ID is the inode number of its directory.
fn cgroup_ids(cgroup: &Path) -> BTreeSet<u64> {
    let below = subdirectories(cgroup).flat_map(|directory| cgroup_ids(&directory));
    below.chain(cgroup.metadata().map(|metadata| metadata.ino())).collect()
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sockets_of_the_units_own_cgroup_count() {
        let root = tempfile::tempdir().unwrap();
        let listeners = [
            ("system.slice/ssh.service", "0.0.0.0:22"),
            ("system.slice/tls.service", "0.0.0.0:443"),
            ("system.slice/ipv6.service", "[::]:80"),
            ("system.slice/open.service", "0.0.0.0:80"),
            ("system.slice/open.service", "0.0.0.0:444"),
            ("system.slice/system-db.slice/db@1.service/payload", "127.0.0.1:5433"),
            ("system.slice/_cpu.service", "127.0.0.2:80"),
            ("user.slice/user@0.service/app.slice/closed.service", "0.0.0.0:81"),
        ]
        .map(|(cgroup, address)| {
            let directory = root.path().join(cgroup);
            std::fs::create_dir_all(&directory).unwrap();
            Listener { address: address.parse().unwrap(), cgroup: Some(directory.metadata().unwrap().ino()) }
        });
        std::fs::create_dir(root.path().join("system.slice/closed.service")).unwrap();

        for (units, expected) in [
            ("tls", "0.0.0.0:443"),
            ("ipv6", "[::]:80"),
            ("db@1", "127.0.0.1:5433"),
            ("cpu", "127.0.0.2:80"),
            ("tls db@1", "0.0.0.0:443 127.0.0.1:5433"),
            ("open", ""),
            ("closed", ""),
            ("tls closed", ""),
        ] {
            let units: Vec<_> = units.split(' ').map(|name| format!("{name}.service")).collect();
            let found = addresses_in_place_of(([127, 0, 0, 1], 80).into(), &units, root.path(), &listeners);
            assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)).join(" "), expected, "{units:?}");
        }
    }
}
