//! Passes `[fleet]` to the fleet crate's checks.

use crate::{ConfigError, Inputs, Settings};
use zeta_bft_fleet::settings::{FleetNodeContext, FleetSettings, check};
use zeta_bft_fleet::slot::SlotGroup;
use zeta_bft_k3s::NodeRole;

/// Reads and checks `[fleet]`. `None` if the configuration has no such table.
pub(super) fn from_inputs(inputs: &Inputs, settings: &Settings) -> Result<Option<FleetSettings>, ConfigError> {
    let Some(header) = inputs.last_value(|file| file.fleet.as_ref()) else { return Ok(None) };
    let group = |role| if role == NodeRole::Server { SlotGroup::Server } else { SlotGroup::Worker };
    let node = FleetNodeContext {
        cluster: settings.cluster.clone(),
        name: settings.node.clone(),
        k3s: settings.k3s.iter().map(|(name, k3s)| (name.clone(), group(k3s.role))).collect(),
        post_count: settings.posts.as_ref().map_or(0, |posts| posts.plan.post_count),
        has_persona_named_fleet: settings.personas.keys().any(|persona| persona.as_str() == "fleet"),
        warden_metrics: settings.warden_metrics,
    };
    check(&inputs.subtable(|file| Some(file.fleet.as_ref()?.get_ref())), &header.location, node).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{checks, default_up_toml};
    use zeta_bft_host::paths::Paths;
    use zeta_bft_host::users::Users;
    use zeta_bft_settings::toml_source::SourceFile;

    fn read(more: &str) -> Result<(Settings, Option<FleetSettings>), String> {
        let source = SourceFile { name: "node.toml".into(), text: default_up_toml(false) + more };
        let inputs = Inputs::new(vec![source]).map_err(|error| error.to_string())?;
        let read = checks::build_settings(&inputs, &Paths::below("/x".as_ref()), &Users::OfThisMachine);
        read.map(|settings| (settings.clone(), settings.fleet)).map_err(|error| error.to_string())
    }

    #[test]
    fn fleet_needs_only_endpoints_and_does_not_change_the_policy() {
        let (plain, none) = read("").unwrap();
        let (joined, fleet) =
            read("[fleet]\nendpoints = [\"http://127.0.0.1:2479\", \"https://[fd00::1]:1/\"]").unwrap();
        assert!(none.is_none());
        assert_eq!(plain.policy, joined.policy);
        let urls: Vec<_> = fleet.unwrap().endpoints.iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["http://127.0.0.1:2479", "https://[fd00::1]:1"]);
    }

    #[test]
    fn an_invalid_fleet_table_is_rejected_with_a_specific_error() {
        let good = "endpoints = [\"https://a:1\"]";
        for (table, expected) in [
            ("", "needs `endpoints`"),
            ("endpoints = []", "needs `endpoints`"),
            ("endpoints = [\"http://192.0.2.1:2479\"]", "only on loopback"),
            ("endpoints = [\"http://localhost.example:2479\"]", "only on loopback"),
            ("endpoints = [\"node-1:2479\"]", "`node-1:2479` is not an etcd endpoint"),
            ("endpoints = [\"https://node-1\"]", "is not an etcd endpoint"),
            ("endpoints = [\"https://a:1,https://b:1\"]", "is not an etcd endpoint"),
            ("endpoints = [\"https://user@a:1\"]", "is not an etcd endpoint"),
            (&format!("{good}\nworker_slots = 0"), "must be from 1 to 100"),
            (&format!("{good}\ninterval = \"2m\""), "from 1s to 1m"),
            (&format!("{good}\nworker_slot = 2"), "worker_slots"),
        ] {
            let error = read(&format!("[fleet]\n{table}")).unwrap_err();
            assert!(error.contains(expected), "{table}: {error}");
        }
    }
}
