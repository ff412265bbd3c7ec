//! Reads and validates `[subjects.NAME.probe]`.

use super::subjects::GRACE_RANGE;
use crate::ConfigError;
use crate::Inputs;
use crate::fragments::ProbeFragment;
use crate::probe::{Probe, Target};
use hyper::Uri;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{SubjectKind, SubjectPolicy, Timing};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_settings::merged::{At, Merged, count, duration};
use zeta_bft_settings::toml_source::Place;

/// The maximum length of a TCP probe's `send` or `expect` text, in bytes.
const MAX_TEXT: usize = 1024;

pub(super) fn from_inputs(
    inputs: &Inputs,
    subjects: &BTreeMap<SubjectName, SubjectPolicy>,
    timing: &Timing,
) -> Result<BTreeMap<SubjectName, Probe>, ConfigError> {
    let mut probes = BTreeMap::new();
    for (name, header) in inputs.names(|file| &file.subjects) {
        let Some((subject, policy)) = subjects.iter().find(|(subject, _)| subject.as_str() == name) else { continue };
        let keys = inputs.table(|file| file.subjects.get(name)?.probe.as_ref());
        if !keys.any(|_| true) {
            continue;
        }
        if policy.kind != SubjectKind::Unit {
            let message = format!("{name} cannot have a `probe`: only subjects with kind = \"unit\" can");
            return header.refuse(message);
        }
        probes.insert(subject.clone(), probe(&keys, name, &header, timing)?);
    }
    Ok(probes)
}

/// Validates `[subjects.NAME.probe]` for subject `name`. Errors that concern no single key point to `header`, the
/// subject's table header.
fn probe(keys: &Merged<&ProbeFragment>, name: &str, header: &Place, timing: &Timing) -> Result<Probe, ConfigError> {
    let seconds = Duration::from_secs;
    let shortest = Duration::from_millis(100);
    let timeout = duration(keys.get(|p| &p.timeout), seconds(5), shortest..=seconds(10))?;
    let vote_ttl = timing.broken_k3s.vote_ttl;
    if timeout >= vote_ttl {
        let [timeout, vote_ttl] = [timeout, vote_ttl].map(humantime::format_duration);
        let message =
            format!("the probe's timeout ({timeout}) must be shorter than policy.broken_k3s.vote_ttl ({vote_ttl})");
        return header.refuse(message);
    }
    let failures = count("failures", keys.get(|p| &p.failures), 3, 100)?;
    Ok(Probe {
        target: target(keys, name, header)?,
        interval: duration(keys.get(|p| &p.interval), seconds(10), shortest..=seconds(3600))?,
        timeout,
        failures,
        grace: duration(keys.get(|p| &p.grace), seconds(60), GRACE_RANGE)?,
    })
}

/// The probe's target (`http`, `tcp` or `exec`), from the last configuration file that sets any of the three.
fn target(keys: &Merged<&ProbeFragment>, name: &str, header: &Place) -> Result<Target, ConfigError> {
    let http = keys.get(|p| &p.http);
    let tcp = keys.get(|p| &p.tcp);
    let exec = keys.get(|p| &p.exec);

    let file = |place: &Place| keys.file_index(place);
    let places =
        [http.as_ref().map(|at| &at.place), tcp.as_ref().map(|at| &at.place), exec.as_ref().map(|at| &at.place)];
    let last = places.into_iter().flatten().filter_map(file).max();

    let send = keys.get(|p| &p.send);
    let expect = keys.get(|p| &p.expect);
    let target = match (
        http.filter(|at| file(&at.place) == last),
        tcp.filter(|at| file(&at.place) == last),
        exec.filter(|at| file(&at.place) == last),
    ) {
        (None, Some(at), None) => return tcp_target(&at, send, expect),
        (Some(at), None, None) => http_target(&at)?,
        (None, None, Some(at)) => Target::Exec { argv: at.absolute_command()? },
        _ => {
            let message = format!("the probe of {name} needs exactly one of `http`, `tcp` and `exec`");
            return header.refuse(message);
        }
    };

    match send.into_iter().chain(expect).find(|at| file(&at.place) >= last) {
        Some(at) => at.refuse("`send` and `expect` only apply to a `tcp` probe"),
        None => Ok(target),
    }
}

fn http_target(at: &At<'_, String>) -> Result<Target, ConfigError> {
    let refuse = |message: &str| ConfigError::from(at.place.complain(message));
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
    let path = url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
    Ok(Target::Http { address: loopback(&with_port, &at.place)?, host: host.to_owned(), path })
}

fn tcp_target(
    at: &At<'_, String>,
    send: Option<At<'_, String>>,
    expect: Option<At<'_, String>>,
) -> Result<Target, ConfigError> {
    if let (Some(send), None) = (&send, &expect) {
        return send.refuse("`send` needs `expect`, the text that the reply must contain");
    }
    let text = |written: Option<At<'_, String>>| match written {
        Some(at) if !(1..=MAX_TEXT).contains(&at.value.len()) => {
            at.refuse(format!("the text must be 1 to {MAX_TEXT} bytes long"))
        }
        at => Ok(at.map(|at| at.value.clone()).unwrap_or_default()),
    };
    Ok(Target::Tcp { address: loopback(at.value, &at.place)?, send: text(send)?, expect: text(expect)? })
}

/// Parses a probe's address, which must be on loopback. The agent's systemd unit blocks all other traffic, so a service
/// at any other address would look dead.
fn loopback(text: &str, place: &Place) -> Result<SocketAddr, ConfigError> {
    let numeric = text.strip_prefix("localhost:").map_or_else(|| text.to_owned(), |port| format!("127.0.0.1:{port}"));
    let message = match numeric.parse::<SocketAddr>() {
        Ok(address) if !address.ip().is_loopback() => {
            format!("{} is not a loopback address, and agents can reach no other", address.ip())
        }
        Ok(address) if address.port() != 0 => return Ok(address),
        _ => "expected a loopback address and a port, such as 127.0.0.1:8080, [::1]:8080 or localhost:8080".to_owned(),
    };
    place.refuse(message)
}
