//! Builds the warden's settings from the node's, so that neither crate depends on the other.

use zeta_bft_config as config;
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_fleet::settings::USER;
use zeta_bft_status::problems::ProblemSource;
use zeta_bft_warden::settings::{FileReaders, FleetGateSettings, WardenSettings};

pub fn warden_settings(node: config::Settings) -> WardenSettings {
    let mut problems = config::problems::problem_sources(&node);
    problems.push(ProblemSource { name: "the logins", check: zeta_bft_report::login::expiring_login_problems });

    let k3s_directories = config::problems::k3s_directories(&node);
    let runbooks = node.runbooks.into_iter().map(|settings| settings.runbook).collect();
    let files = FleetPaths(node.paths.clone());
    let fleet = node.fleet.map(|fleet| FleetGateSettings {
        k3s: fleet.k3s.map(|(subject, _)| subject),
        page_after: fleet.page_after,
        user: USER,
        socket: files.gate_socket(),
        hold_file: files.warden_hold_file(),
    });
    let sources = FileReaders { staffing: zeta_bft_posts::status::read_summary, problems };

    WardenSettings {
        paths: node.paths,
        policy: node.policy,
        isolation: node.isolation,
        metrics_address: node.warden_metrics,
        fleet,
        k3s_directories,
        runbooks,
        diagnosis: node.diagnosis,
        file_readers: sources,
    }
}
