//! Fleet processes without a node, of which many run in this one process.

use std::error::Error;
use std::path::Path;
use zeta_bft_core::protocol::types::NodeId;
use zeta_bft_fleet::daemon::simulated::SimulatedDaemon;
use zeta_bft_fleet::{identity, paths::FleetPaths};
use zeta_bft_host::paths::Paths;

/// A simulated member of a fleet.
pub struct SimulatedNode {
    node: SimulatedDaemon,
    /// This node's line in the list of enrolled nodes.
    pub enrolment: String,
}

impl SimulatedNode {
    /// Creates one node per name. All share the configuration loaded from the paths in `like`. Each gets its own
    /// subdirectory of `directory`.
    pub fn many(like: &Paths, directory: &Path, names: &[String]) -> Result<Vec<Self>, Box<dyn Error>> {
        let settings = zeta_bft_config::load(like)?;
        let mut fleet = settings.fleet.ok_or("the configuration has no [fleet]")?;
        let make = |name: &String| -> Result<Self, Box<dyn Error>> {
            fleet.node = NodeId::new(name)?;
            let paths = FleetPaths(Paths::below(&directory.join(name)));
            let key = identity::load_or_create_key(&paths)?;
            let enrolment = format!("{name} {}\n", key.public());
            Ok(Self { node: SimulatedDaemon::new(paths, fleet.clone(), settings.policy.mode, key), enrolment })
        };
        names.iter().map(make).collect()
    }

    /// Runs the node and never returns.
    pub async fn run(self) {
        self.node.run().await;
    }
}
