//! Builds the warden's settings, and reads the files that the warden reloads while it runs.

use crate::fallback::{self, Invalid, Substitute};
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_fleet::settings::USER;
use zeta_bft_host::paths::Paths;
use zeta_bft_paging::courier::Courier;
use zeta_bft_status::causes::AWAITS_APPLY;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity};
use zeta_bft_warden::settings::{FleetGate, Settings, Sources};

pub fn settings(node: crate::Settings, courier: Courier) -> Settings {
    let crate::Settings {
        paths,
        policy,
        default_limits,
        isolation,
        warden_metrics: metrics,
        fleet,
        page,
        runbooks,
        diagnosis,
        ..
    } = node;

    let runbooks = runbooks.into_iter().map(|settings| settings.runbook).collect();
    let files = FleetPaths(paths.clone());
    let fleet = fleet.map(|fleet| FleetGate {
        k3s: fleet.k3s.map(|(subject, _)| subject),
        page_after: fleet.page_after,
        user: USER,
        socket: files.gate_socket(),
        hold_file: files.warden_hold(),
    });
    let sources = Sources {
        routes: |paths| Some(crate::load(paths).ok()?.page.routes()),
        staffing: zeta_bft_posts::status::summary,
        problems: vec![
            configuration_problems,
            zeta_bft_posts::problems::problems,
            crate::certificates::problems,
            crate::old_version::problems,
        ],
    };

    Settings {
        paths,
        policy,
        default_limits,
        isolation,
        metrics,
        fleet,
        runbooks,
        diagnosis,
        routes: page.routes(),
        courier,
        sources,
    }
}

fn configuration_problems(node: &Node) -> Vec<Problem> {
    Vec::from_iter(fault(&node.paths).or_else(|| crate::unapplied::problem(node, zeta_bft_host::clock::unix())))
}

/// Returns why the configuration files are invalid, or `None` if they are valid. Files that equal the last valid copy
/// are not validated again.
pub fn fault(paths: &Paths) -> Option<Problem> {
    let fault = fallback::fault(paths)?;
    let severity = if fault.substitute == Substitute::None { Severity::Error } else { Severity::Warning };
    let problem = Problem::new(Kind::Configuration, severity, fault.to_string(), fault.next_step());
    let key = matches!(fault.invalid, Invalid::Roster { .. }).then(|| AWAITS_APPLY.to_owned());
    Some(Problem { key, ..problem })
}
