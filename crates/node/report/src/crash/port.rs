//! Finds the process that holds the port of a crashed unit.

use super::SHOW_LIMIT;
use crate::listeners::{self, Listener};
use std::net::IpAddr;
use std::path::Path;
use zeta_bft_host::tools::systemctl;
use zeta_bft_untrusted as untrusted;

/// How programs report `EADDRINUSE`, in lower case.
const CLASH_WORDS: [&str; 3] = ["already in use", "already allocated", "eaddrinuse"];

/// Describes the process that holds a port which the run's `log` reports as taken. If the log names no port, the port
/// of the unit's `probe` is tried, and then any port that a leftover process of the unit holds.
pub(super) async fn find_holder(unit: &str, log: &str, probe: &str) -> Option<String> {
    let wanted = ports_reported_taken(log, probe)?;

    let shown = systemctl::show(&[unit], "MainPID", SHOW_LIMIT).await.unwrap_or_default();
    let main_pid = shown.get("MainPID").and_then(|pid| pid.parse().ok());

    let mut listeners = tokio::task::spawn_blocking(|| listeners::read(Path::new("/proc"))).await.ok()?.ok()?;
    listeners.retain(|listener| listener.holder.as_ref().is_some_and(|holder| Some(holder.pid) != main_pid));
    describe_holder(&listeners, unit, &wanted)
}

/// The ports that the run could not get, latest first. If its log says that an address is taken but names no port, the
/// port of its `probe` is used. `None` if the log reports no taken address.
fn ports_reported_taken(log: &str, probe: &str) -> Option<Vec<u16>> {
    let log = log.to_ascii_lowercase();
    let clashes: Vec<_> = log.lines().rev().filter(|line| CLASH_WORDS.iter().any(|word| line.contains(word))).collect();
    if clashes.is_empty() {
        return None;
    }

    let named: Vec<_> = clashes.into_iter().flat_map(ports_in).collect();
    Some(if named.is_empty() { ports_in(probe) } else { named })
}

/// Describes the holder of the first `wanted` port that is taken, or else of a TCP port that a process of `unit` holds.
fn describe_holder(listeners: &[Listener], unit: &str, wanted: &[u16]) -> Option<String> {
    let is_held_by_unit =
        |listener: &&Listener| listener.holder.as_ref().is_some_and(|holder| holder.unit.as_deref() == Some(unit));
    let named = wanted.iter().find_map(|port| listeners.iter().find(|listener| listener.address.port() == *port));
    let listener =
        named.or_else(|| listeners.iter().filter(is_held_by_unit).find(|listener| listener.protocol == "tcp"))?;

    let origin = if is_held_by_unit(&listener) { ", left over from an earlier run" } else { "" };
    Some(untrusted::safe_line(&format!("{} is held by {}{origin}", listener.address.port(), listener.holder.as_ref()?)))
}

/// The ports that a line names as `ADDRESS:PORT` or `port PORT`. A time of day or `file.go:80` names none.
fn ports_in(line: &str) -> Vec<u16> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || ".:*[]".contains(c);
    let words = line.split(|c| !is_part(c)).map(|word| word.trim_end_matches(['.', ':']));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();

    let is_address = |host: &str| {
        let host = host.trim_matches(['[', ']']);
        matches!(host, "" | "*" | "localhost" | "port") || host.parse::<IpAddr>().is_ok()
    };
    let port = |(at, word): (usize, &&str)| match word.rsplit_once(':') {
        Some((host, port)) if is_address(host) => port.parse().ok(),
        None if at > 0 && is_address(words[at - 1]) => word.parse().ok(),
        _ => None,
    };
    words.iter().enumerate().filter_map(port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listeners::HolderProcess;

    #[test]
    fn only_addresses_and_the_word_port_name_a_port() {
        for line in [
            "12:22:53 server.go:22 listen tcp :8080: bind: address already in use",
            "error: listen eaddrinuse: address already in use :::8080",
            "bind() to 0.0.0.0:8080 failed (98: address already in use)",
            "could not bind to address [::]:8080",
            "web server failed to start. port 8080 was already in use.",
            "[errno 98] error while attempting to bind on address ('127.0.0.1', 8080): address already in use",
            "get http://localhost:8080/health",
        ] {
            assert_eq!(ports_in(line), [8080], "{line}");
        }
        assert_eq!(ports_in("oserror: [errno 98] address already in use"), [0; 0]);
    }

    #[test]
    fn a_holder_is_sought_only_if_the_log_says_that_an_address_is_taken() {
        for (log, expected) in [
            ("failed to bind to LDAP server 127.0.0.1:8099: invalid credentials", None),
            ("database file is in use", None),
            ("bind() to 0.0.0.0:80 failed (13: Permission denied)", None),
            ("Bind for 0.0.0.0:80 failed: port is already allocated", Some(vec![80])),
            ("listen EADDRINUSE :::80", Some(vec![80])),
            ("OSError: [Errno 98] Address already in use", Some(vec![8099])),
        ] {
            assert_eq!(ports_reported_taken(log, "127.0.0.1:8099"), expected, "{log}");
        }
    }

    #[test]
    fn a_stranger_is_named_only_for_a_wanted_port_and_a_leftover_for_any() {
        let listeners = [(22, "sshd"), (8080, "web")].map(|(port, name): (u16, &str)| Listener {
            protocol: "tcp",
            address: ([0, 0, 0, 0], port).into(),
            holder: Some(HolderProcess { pid: 7, name: name.into(), unit: Some(format!("{name}.service")) }),
        });
        let leftover = "8080 is held by web (pid 7, web.service), left over from an earlier run";

        assert_eq!(describe_holder(&listeners, "db.service", &[]), None);
        assert_eq!(
            describe_holder(&listeners, "db.service", &[22]).unwrap(),
            "22 is held by sshd (pid 7, sshd.service)"
        );
        assert_eq!(describe_holder(&listeners, "web.service", &[]).unwrap(), leftover);
    }
}
