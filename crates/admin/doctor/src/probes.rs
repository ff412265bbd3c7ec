//! Checks that a probe's port belongs to the unit that the probe is meant to check.

use super::finding::Section;
use super::tools;
use std::net::SocketAddr;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_config::probe::Target;
use zeta_bft_report::listeners::{self, Listener};
use zeta_bft_settings::platform::platform;
use zeta_bft_untrusted as untrusted;

/// Warns of each `http` or `tcp` probe that another unit answers. The holder of a port is visible only to root.
pub(super) async fn check(settings: &Settings, section: &mut Section) {
    let address = |target: &Target| match target {
        Target::Http { address, .. } | Target::Tcp { address, .. } => Some(*address),
        Target::Exec { .. } => None,
    };
    let probed = settings.probes.iter().filter_map(|(subject, probe)| Some((subject, address(&probe.target)?)));
    let probed: Vec<_> = probed.collect();
    if probed.is_empty() {
        return;
    }

    let listeners = match listeners::read(Path::new("/proc")) {
        Ok(listeners) => listeners,
        Err(why) => return section.skipped("probe-port-unread", "probes", format!("cannot list the listeners: {why}")),
    };
    for (subject, address) in probed {
        let unit = &settings.policy.subjects[subject].unit;
        let Ok(shown) = tools::show(&[unit], "Id,ConsistsOf").await else { continue };
        let own: Vec<_> =
            ["Id", "ConsistsOf"].iter().filter_map(|name| shown.get(name)).flat_map(str::split_whitespace).collect();
        let Some(other) = other_holder(&listeners, address, &own).map(untrusted::line) else { continue };

        let text = format!(
            "the probe's address {address} belongs to {other}, so {unit} is restarted whenever {other} is down"
        );
        let table = platform().table(&format!("subjects.{subject}.probe"));
        section.warning("probe-port", subject.as_str(), text, format!("in {table}, probe {unit} directly"));
    }
}

/// The unit that listens on `address`, unless one of the `own` units does.
fn other_holder<'a>(listeners: &'a [Listener], address: SocketAddr, own: &[&str]) -> Option<&'a str> {
    let accepts = |listener: &&Listener| {
        let ip = listener.address.ip();
        let is_wildcard = ip.is_unspecified() && (ip.is_ipv6() || address.is_ipv4());
        listener.protocol == "tcp" && listener.address.port() == address.port() && (ip == address.ip() || is_wildcard)
    };
    let holders: Vec<_> =
        listeners.iter().filter(accepts).filter_map(|it| it.holder.as_ref()?.unit.as_deref()).collect();
    holders.first().copied().filter(|_| !holders.iter().any(|unit| own.contains(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_report::listeners::Process;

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
            holder: Some(Process { pid: 1, name: String::new(), unit: unit.map(str::to_owned) }),
        });

        let holder = |port| other_holder(&listeners, ([127, 0, 0, 1], port).into(), &["php.service"]);
        assert_eq!([80, 81, 9000, 22, 1].map(holder), [Some("nginx.service"), None, None, None, None]);
    }
}
