//! `zeta-bft targets`: prints this node's metrics addresses as Prometheus targets.

use super::ask::print;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::ports::read_metrics_address;
use zeta_bft_config::status_page::canonical_host;
use zeta_bft_host::paths::{Paths, ServiceManager, stopped_persona_marker};
use zeta_bft_settings::manual;

/// Print this node's metrics addresses as Prometheus targets, in file_sd JSON.
///
/// Each target has the labels `node` and `daemon`. Agents and wrappers also have `member`, and the fleet process `fleet`.
/// A daemon that is configured with port 0 must be running.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name or address under which another machine reaches the daemons that listen on `0.0.0.0` or `[::]`.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    host: Option<String>,
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = canonical_host(text).ok_or("give a host name or an IP address, without a port")?;
    Ok(if host.contains(':') { format!("[{host}]") } else { host })
}

/// Prints a Prometheus target for the warden, each agent and wrapper, and the fleet daemon. The wrapper of a persona
/// that is turned off is left out.
pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let settings = zeta_bft_config::load(paths).map_err(super::config_failure)?;

    // Under systemd the warden's address comes from its socket unit, not from the configuration.
    let warden = match read_metrics_address(paths, "warden") {
        Some(address) if ServiceManager::for_paths(paths) == ServiceManager::Systemd => address,
        _ => settings.warden_metrics,
    };
    let mut daemons = vec![("warden".to_owned(), warden, json!({ "daemon": "warden" }))];
    for (name, persona) in &settings.personas {
        let labels = |daemon| json!({ "daemon": daemon, "member": name.as_str() });
        daemons.push((format!("agent-{name}"), persona.agent_metrics, labels("agent")));
        let wrapper = format!("wrap-{name}");
        if !stopped_persona_marker(paths, name.as_str()).exists() || read_metrics_address(paths, &wrapper).is_some() {
            daemons.push((wrapper, persona.wrapper_metrics, labels("wrapper")));
        }
    }
    if let Some(fleet) = &settings.fleet {
        daemons.push((
            "fleet".to_owned(),
            fleet.metrics_address,
            json!({ "daemon": "fleet", "fleet": fleet.cluster.as_str() }),
        ));
    }

    let mut groups = Vec::new();
    for (daemon, configured, mut labels) in daemons {
        labels["node"] = settings.node.as_str().into();
        let address = scrape_address(paths, &daemon, configured, args.host.as_deref())?;
        groups.push(json!({ "targets": [address], "labels": labels }));
    }
    print(&format!("{:#}\n", Value::from(groups)))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the address at which Prometheus reaches `daemon`, given its configured `address` and the value of `--host`.
fn scrape_address(paths: &Paths, daemon: &str, mut address: SocketAddr, host: Option<&str>) -> Result<String, Failure> {
    if address.port() == 0 {
        // With port 0, the real port comes from the address file that the daemon writes. Ignore the host in that file:
        // a persona can write its wrapper's file, and must not choose which host is scraped.
        let bound = read_metrics_address(paths, daemon).ok_or_else(|| {
            Failure::new(format!("{daemon} has port 0 and is not running, so its port is unknown"))
                .hint("start the committee first, or set fixed ports under [metrics]")
        })?;
        address.set_port(bound.port());
    }

    match host {
        Some(host) if address.ip().is_loopback() => {
            Err(Failure::new(format!("{daemon} listens on {address}, which cannot be reached as {host}"))
                .hint(format!("listen on 0.0.0.0 (see {}), or leave out --host", manual::page_path("monitoring.md"))))
        }
        Some(host) if address.ip().is_unspecified() => Ok(format!("{host}:{}", address.port())),
        _ => Ok(zeta_bft_net::http::local_client_address(address).to_string()),
    }
}
