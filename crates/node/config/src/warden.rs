//! Builds the warden's settings, and reads the files that the warden reloads while it runs.

use crate::fallback::{self, Invalid, Substitute};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_fleet::settings::USER;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_k3s::collected::CollectedFile;
use zeta_bft_paging::courier::Courier;
use zeta_bft_status::causes::AWAITS_APPLY;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity, collectors};
use zeta_bft_warden::settings::{FleetGate, Settings, Sources};

pub fn settings(node: crate::Settings, courier: Courier) -> Settings {
    let needs_checks = needs_checks(&node);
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
    let mut sources = Sources {
        routes: |paths| Some(crate::load(paths).ok()?.page.routes()),
        staffing: zeta_bft_posts::status::summary,
        problems: vec![
            configuration_problems,
            zeta_bft_posts::problems::problems,
            crate::certificates::problems,
            crate::old_version::problems,
            k3s_collector_problems,
        ],
    };
    if needs_checks {
        sources.problems.push(collectors::of_checks);
    }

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

/// Whether the configuration has work for `zeta-bft-checks.service`.
pub fn needs_checks(node: &crate::Settings) -> bool {
    node.diagnosis.is_some() || node.runbooks.iter().any(zeta_bft_runbooks::collector::serves)
}

/// Reports each k3s for which the agents would reject the collector's report. Under `up` there is no collector.
fn k3s_collector_problems(node: &Node) -> Vec<Problem> {
    if Manager::of(&node.paths) == Manager::Up {
        return Vec::new();
    }

    let all = node.policy.subjects.iter().filter(|(_, subject)| subject.kind == SubjectKind::K3s);
    let report = |name: &SubjectName| CollectedFile::new(node.paths.lookout(name), name.clone());
    let unseen = all.filter(|(name, _)| report(name).believed(zeta_bft_host::clock::now()).is_err());
    unseen.map(|(name, _)| collectors::of_k3s(name)).collect()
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
