//! Reads and validates `[subjects.NAME.probe]`.

use crate::ConfigError;
use crate::Inputs;
use crate::fragments::ProbeFragment;
use crate::probe::{Probe, ProbeTarget};
use hyper::Uri;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{SubjectKind, SubjectPolicy, Timing};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_settings::merged::{Located, MergedTable, count_in_range, duration_in_range};
use zeta_bft_settings::toml_source::SourceLocation;

/// The maximum length of a TCP probe's `send` or `expect` text, in bytes.
const MAX_TEXT_BYTES: usize = 1024;

/// Reads the probe of each subject that has one.
pub(super) fn from_inputs(
    inputs: &Inputs,
    subjects: &BTreeMap<SubjectName, SubjectPolicy>,
    timing: &Timing,
) -> Result<BTreeMap<SubjectName, Probe>, ConfigError> {
    let mut probes = BTreeMap::new();
    for (name, header) in inputs.keys_with_locations(|file| &file.subjects) {
        let Some((subject, policy)) = subjects.iter().find(|(subject, _)| subject.as_str() == name) else { continue };
        let keys = inputs.subtable(|file| file.subjects.get(name)?.probe.as_ref());
        if !policy.rules.has_probe {
            continue;
        }
        if policy.kind != SubjectKind::Unit {
            let message = format!("{name} cannot have a `probe`: only subjects with kind = \"unit\" can");
            return header.refuse(message);
        }
        probes.insert(subject.clone(), read_probe(&keys, name, &header, policy.rules.grace, timing)?);
    }
    Ok(probes)
}

/// Validates `[subjects.NAME.probe]` for subject `name`. Errors that concern no single key point to `header`, the
/// subject's table header.
fn read_probe(
    keys: &MergedTable<&ProbeFragment>,
    name: &str,
    header: &SourceLocation,
    grace: Duration,
    timing: &Timing,
) -> Result<Probe, ConfigError> {
    let seconds = Duration::from_secs;
    let shortest = Duration::from_millis(100);
    let vote_ttl = timing.broken_k3s.vote_ttl;
    let default_timeout = if vote_ttl > seconds(5) { seconds(5) } else { vote_ttl / 2 };
    let timeout = duration_in_range(keys.get(|p| &p.timeout), default_timeout, shortest..=seconds(10))?;
    if timeout >= vote_ttl {
        let [timeout, vote_ttl] = [timeout, vote_ttl].map(humantime::format_duration);
        let message =
            format!("the probe's timeout ({timeout}) must be shorter than policy.broken_k3s.vote_ttl ({vote_ttl})");
        return header.refuse(message);
    }

    let failures = count_in_range("failures", keys.get(|p| &p.failures), 3, 100)?;
    Ok(Probe {
        target: read_target(keys, name, header)?,
        interval: duration_in_range(keys.get(|p| &p.interval), seconds(10), shortest..=seconds(3600))?,
        timeout,
        failures,
        grace,
    })
}

/// The probe's target (`http`, `tcp` or `exec`), from the last configuration file that sets any of the three.
fn read_target(
    keys: &MergedTable<&ProbeFragment>,
    name: &str,
    header: &SourceLocation,
) -> Result<ProbeTarget, ConfigError> {
    let http = keys.get(|p| &p.http);
    let tcp = keys.get(|p| &p.tcp);
    let exec = keys.get(|p| &p.exec);

    let file_index = |place: &SourceLocation| keys.file_index(place);
    let places = [
        http.as_ref().map(|at| &at.location),
        tcp.as_ref().map(|at| &at.location),
        exec.as_ref().map(|at| &at.location),
    ];
    let last_file = places.into_iter().flatten().filter_map(file_index).max();

    let send = keys.get(|p| &p.send);
    let expect = keys.get(|p| &p.expect);
    let target = match (
        http.filter(|at| file_index(&at.location) == last_file),
        tcp.filter(|at| file_index(&at.location) == last_file),
        exec.filter(|at| file_index(&at.location) == last_file),
    ) {
        (None, Some(at), None) => return tcp_target(&at, send, expect),
        (Some(at), None, None) => http_target(&at)?,
        (None, None, Some(at)) => ProbeTarget::Exec { argv: at.to_absolute_argv()? },
        _ => {
            let message = format!("the probe of {name} needs exactly one of `http`, `tcp` and `exec`");
            return header.refuse(message);
        }
    };

    // The target is not `tcp`. Refuse `send` and `expect`, unless they are from an earlier file, which it overrides.
    match send.into_iter().chain(expect).find(|at| file_index(&at.location) >= last_file) {
        Some(at) => at.refuse("`send` and `expect` only apply to a `tcp` probe"),
        None => Ok(target),
    }
}

/// Parses the URL of an `http` probe.
fn http_target(at: &Located<'_, String>) -> Result<ProbeTarget, ConfigError> {
    let refuse = |message: &str| ConfigError::from(at.location.error(message));
    let malformed = || refuse("expected a URL such as http://127.0.0.1:8080/healthz");
    let url: Uri = at.value.parse().map_err(|_| malformed())?;
    let authority = match (url.scheme_str(), url.authority()) {
        (Some("http"), Some(authority)) => authority,
        (Some("https"), _) => return Err(refuse("an `http` probe does not support TLS: use a `tcp` or `exec` probe")),
        _ => return Err(malformed()),
    };
    let host = authority.as_str();
    if host.contains('@') {
        return Err(refuse("a probe's URL cannot hold a user name or password"));
    }

    let with_port = if host == authority.host() { format!("{host}:80") } else { host.to_owned() };
    let path = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    Ok(ProbeTarget::Http { address: parse_loopback_address(&with_port, &at.location)?, host: host.to_owned(), path })
}

/// Parses the address of a `tcp` probe, and checks its `send` and `expect` texts.
fn tcp_target(
    at: &Located<'_, String>,
    send: Option<Located<'_, String>>,
    expect: Option<Located<'_, String>>,
) -> Result<ProbeTarget, ConfigError> {
    if let (Some(send), None) = (&send, &expect) {
        return send.refuse("`send` needs `expect`, the text that the reply must contain");
    }

    let text = |written: Option<Located<'_, String>>| match written {
        Some(at) if !(1..=MAX_TEXT_BYTES).contains(&at.value.len()) => {
            at.refuse(format!("the text must be 1 to {MAX_TEXT_BYTES} bytes long"))
        }
        Some(at) => Ok(at.value.clone()),
        None => Ok(String::new()),
    };
    Ok(ProbeTarget::Tcp {
        address: parse_loopback_address(at.value, &at.location)?,
        send: text(send)?,
        expect: text(expect)?,
    })
}

/// Parses a probe's address, which must be on loopback. The agent's systemd unit blocks all other traffic, so a service
/// at any other address would look dead.
fn parse_loopback_address(text: &str, place: &SourceLocation) -> Result<SocketAddr, ConfigError> {
    let numeric = match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}"),
        None => text.to_owned(),
    };

    let message = match numeric.parse::<SocketAddr>() {
        Ok(address) if !address.ip().is_loopback() => {
            format!("{} is not a loopback address, and agents can reach no other", address.ip())
        }
        Ok(address) if address.port() != 0 => return Ok(address),
        _ => "expected a loopback address and a port, such as 127.0.0.1:8080, [::1]:8080 or localhost:8080".to_owned(),
    };
    place.refuse(message)
}
