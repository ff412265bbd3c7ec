//! The listening ports and the processes that hold them. Command lines are not read, because they can hold secrets.

use super::files;
use super::network::ipv4;
use crate::document::Lines;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// Each protocol, with the state in which its sockets wait for clients (`TCP_LISTEN` and `TCP_CLOSE`).
const PROTOCOLS: [(&str, &str); 2] = [("tcp", "0A"), ("udp", "07")];

struct Listener {
    protocol: &'static str,
    address: SocketAddr,
    holder: Option<String>,
}

/// One line per process. Those that hold a port which `errors` mention come first.
pub(crate) fn read(root: &Path, errors: &str) -> Lines {
    let proc = root.join("proc");
    let mut listeners = listeners(&proc)?;
    for process in files::list(&proc).iter().filter(|path| files::name(path).parse::<u32>().is_ok()) {
        for target in files::list(process.join("fd")).iter().filter_map(|fd| fd.read_link().ok()) {
            if let Some(listener) = listeners.get_mut(&*target.to_string_lossy()) {
                listener.holder.get_or_insert_with(|| describe(process));
            }
        }
    }

    let numbers = errors.split(|c: char| !c.is_ascii_digit());
    let mentioned: BTreeSet<u16> = numbers.filter_map(|number| number.parse().ok()).collect();
    let mut listeners: Vec<_> = listeners.into_values().collect();
    listeners.sort_by_key(|it| (!mentioned.contains(&it.address.port()), it.address.port(), it.protocol));

    let mut holders: Vec<(String, Vec<String>)> = Vec::new();
    for Listener { protocol, address, holder } in listeners {
        let holder = holder.unwrap_or_else(|| "the kernel or a hidden process".to_owned());
        let port = format!("{address}/{protocol}");
        match holders.iter_mut().find(|(known, _)| *known == holder) {
            Some((_, ports)) => ports.push(port),
            None => holders.push((holder, vec![port])),
        }
    }
    Ok(holders.into_iter().map(|(holder, ports)| format!("{} held by {holder}", ports.join(" "))).collect())
}

/// The listening sockets, by the target of their links in `/proc/PID/fd`.
fn listeners(proc: &Path) -> Result<BTreeMap<String, Listener>, String> {
    let mut listeners = BTreeMap::new();
    for (protocol, listening) in PROTOCOLS {
        let version_4 = files::read(proc.join(format!("net/{protocol}")))?;
        let version_6 = files::read(proc.join(format!("net/{protocol}6"))).unwrap_or_default();
        for line in version_4.lines().chain(version_6.lines()) {
            if let [_, local, _, state, _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
                && state == listening
                && let Some(address) = socket_address(local)
            {
                listeners.insert(format!("socket:[{inode}]"), Listener { protocol, address, holder: None });
            }
        }
    }
    Ok(listeners)
}

fn socket_address(text: &str) -> Option<SocketAddr> {
    const WORD_DIGITS: usize = 8;
    let (host, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for word in host.as_bytes().chunks(WORD_DIGITS) {
        bytes.extend(ipv4(str::from_utf8(word).ok()?)?.octets());
    }

    let address = <[u8; 16]>::try_from(bytes).map(IpAddr::from).ok().or_else(|| ipv4(host).map(IpAddr::from))?;
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

fn describe(process: &Path) -> String {
    let command = files::read(process.join("comm")).unwrap_or_default();
    let cgroup = files::read(process.join("cgroup")).unwrap_or_default();
    let unit = cgroup.rsplit(['/', '\n']).find(|part| part.ends_with(".service"));
    format!("{command} (pid {}{})", files::name(process), unit.map(|unit| format!(", {unit}")).unwrap_or_default())
}
