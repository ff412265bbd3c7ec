//! The listening ports, grouped by the processes that hold them.

use crate::document::SourceLines;
use std::collections::BTreeSet;
use std::path::Path;
use zeta_bft_report::listeners::{self, Listener};

/// Lists the listening ports, in one line per process. Processes that hold a port which `errors` mention come first.
pub(crate) fn read(root: &Path, errors: &str) -> SourceLines {
    let numbers = errors.split(|c: char| !c.is_ascii_digit());
    let mentioned: BTreeSet<u16> = numbers.filter_map(|number| number.parse().ok()).collect();
    let mut listeners = listeners::read(&root.join("proc"))?;
    listeners.sort_by_key(|listener| {
        let port = listener.address.port();
        (!mentioned.contains(&port), port, listener.protocol)
    });

    let mut holders: Vec<(String, Vec<String>)> = Vec::new();
    for Listener { protocol, address, holder } in listeners {
        let holder = holder.map_or_else(|| "the kernel or a hidden process".to_owned(), |holder| holder.to_string());
        let port = format!("{address}/{protocol}");
        match holders.iter_mut().find(|(known, _)| *known == holder) {
            Some((_, ports)) => ports.push(port),
            None => holders.push((holder, vec![port])),
        }
    }
    Ok(holders.into_iter().map(|(holder, ports)| format!("{} held by {holder}", ports.join(" "))).collect())
}
