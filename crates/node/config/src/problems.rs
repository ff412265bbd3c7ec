//! The sources of the warden's problem list that need the configuration, k3s or the guard posts.

use crate::Settings;
use crate::fallback::{self, Invalid, Substitute};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_k3s::collected::CollectedFile;
use zeta_bft_status::problems::AWAITS_APPLY;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity, collectors};

/// The sources that the warden polls on a node with these settings.
pub fn sources(settings: &Settings) -> Vec<fn(&Node) -> Vec<Problem>> {
    let mut sources: Vec<fn(&Node) -> Vec<Problem>> = vec![
        configuration_problems,
        zeta_bft_posts::problems::problems,
        crate::certificates::problems,
        crate::old_version::problems,
        k3s_collector_problems,
    ];
    if settings.needs_checks() {
        sources.push(collectors::of_checks);
    }
    sources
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
