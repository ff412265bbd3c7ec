//! The order of the k3s crate's stages, and the purity of its decision.

use crate::{all_sources, import_graph, refuse};

const STAGES: [&str; 6] = ["settings", "log", "collector", "probes", "decision", "advice"];
/// The modules that may use every stage.
const DRIVERS: [&str; 3] = ["sampler", "diagnose", "inspect"];

/// A module's place in the order. `None` for another crate's. The crate's root comes last, because it re-exports from any stage.
fn rank(module: &str) -> Option<usize> {
    let mut parts = module.split("::");
    parts.next().filter(|name| *name == "k3s")?;

    let Some(stage) = parts.next().filter(|name| !DRIVERS.contains(name)) else { return Some(STAGES.len()) };
    Some(STAGES.iter().position(|known| *known == stage).unwrap_or_else(|| panic!("{module} belongs to no stage")))
}

#[test]
fn each_stage_uses_only_earlier_ones() {
    let graph = import_graph();
    assert!(STAGES.iter().all(|stage| graph.contains_key(&format!("k3s::{stage}"))));

    for (module, imports) in &graph {
        let Some(own) = rank(module) else { continue };
        let later: Vec<_> = imports.iter().filter(|other| rank(other) > Some(own)).collect();
        assert!(later.is_empty(), "{module} uses {later:?}");
    }
}

#[test]
fn the_decision_does_no_io() {
    let mut decision = all_sources(&["crates/subjects/k3s/src/decision.rs", "crates/subjects/k3s/src/decision"]);
    decision.retain(|source| !source.name.contains("/tests"));

    refuse(&decision, &["tokio", "rustix", "tracing", "zbus", "zeta_bft_host", "zeta_bft_net", "zeta_bft_backend"]);
    refuse(&decision, &["std::fs", "std::io", "std::env", "std::process", "std::thread", "Instant", "SystemTime"]);
    refuse(&decision, &["UdpSocket", "TcpStream", "UnixStream", "UnixDatagram", "exists", "metadata"]);
    // The readers of the earlier stages.
    refuse(
        &decision,
        &[
            "discovery",
            "CollectedFile",
            "K3sFileChecker",
            "HostNetwork",
            "K3sObserver",
            "Endpoint",
            "flannel",
            "prober",
        ],
    );
}
