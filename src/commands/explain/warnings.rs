//! The warnings about a subject, with what root finds in the logs of failing workloads.

use zeta_bft_causes::Cause;
use zeta_bft_host::paths::Paths;
use zeta_bft_report::crash::workloads;
use zeta_bft_status::problems::{Problem, Severity};

pub(super) struct SubjectWarning {
    problem: Problem,
    log_line: Option<String>,
}

/// Turns `problems` into warnings. If root is asking, adds each failing workload's last error line.
pub(super) fn with_logs(paths: &Paths, problems: Vec<Problem>) -> Vec<SubjectWarning> {
    let has_workload = problems.iter().any(|problem| matches!(problem.cause, Cause::Workload | Cause::PodsUnreadable));
    let may_have_logs = has_workload && rustix::process::geteuid().is_root();
    let settings = if may_have_logs { zeta_bft_config::load(paths).ok() } else { None };
    let mut errors = settings.as_ref().map(workloads::last_errors).unwrap_or_default();

    let with_log = |problem: Problem| {
        let log_line = problem.key.as_ref().and_then(|key| errors.remove(key));
        SubjectWarning { problem, log_line }
    };
    problems.into_iter().map(with_log).collect()
}

impl SubjectWarning {
    pub(super) fn is_notice(&self) -> bool {
        self.problem.severity == Severity::Notice
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let log = self.log_line.as_ref().map(|line| format!("    Log: \"{line}\""));
        let error = self.problem.error.as_ref().map(|error| format!("    \"{error}\""));
        let next_step = self.problem.next_step.as_ref().map(|step| format!("    Next step: {step}"));
        [Some(self.problem.text.clone()), log, error, next_step].into_iter().flatten().collect()
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        let mut json = self.problem.to_json();
        json["log_line"] = self.log_line.clone().into();
        json
    }
}
