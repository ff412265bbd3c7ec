//! Extends the warden's problem list with details from the subjects, and with checks that the warden cannot make.

use super::since;
use crate::commands::ask::{PATIENCE, Silence, ask_view};
use std::sync::Arc;
use zeta_bft_causes::Cause;
use zeta_bft_config::{ConfigError, Settings};
use zeta_bft_doctor::start::StartAdvice;
use zeta_bft_fleet::view::trouble::FleetProblem;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::UnixConnectError;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_posts as posts;
use zeta_bft_report::{ListedSubject, ReportAudience, SubjectReport, unit_down_since};
use zeta_bft_status::health::{self, Health};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::warden::WardenAbsence;
use zeta_bft_status::problems::{Problem, Severity};
use zeta_bft_status::wording;

/// How many reports are collected at once. Each opens two connections to the warden, which allows each user 24.
const REPORTS_AT_ONCE: usize = 8;

/// Adds error lines and more exact start times to the overview's problems, keeping their order.
pub(super) async fn with_details(paths: &Paths, overview: &NodeOverview) -> Vec<Problem> {
    let shared = Arc::new(overview.clone());
    let details = |problem: &Problem| add_details(paths.clone(), Arc::clone(&shared), problem.clone());
    let mut detailed = Vec::new();
    for problems in overview.problems.chunks(REPORTS_AT_ONCE) {
        let tasks: Vec<_> = problems.iter().map(details).map(tokio::spawn).collect();
        for (task, original) in tasks.into_iter().zip(problems) {
            detailed.push(task.await.unwrap_or_else(|_| original.clone()));
        }
    }
    detailed
}

/// Adds the error line, start time and next step to one problem.
async fn add_details(paths: Paths, overview: Arc<NodeOverview>, problem: Problem) -> Problem {
    let NodeOverview { view, problems, .. } = &*overview;
    let subject = view.subjects.iter().find(|subject| Some(&subject.name) == problem.subject.as_ref());

    match (problem.cause, subject) {
        (_, Some(subject)) if problem.can_use_subject_details() => {
            let report = SubjectReport::collect(
                ReportAudience::Operator,
                &paths,
                ListedSubject { view, problems, subject },
                PATIENCE,
            )
            .await;
            let text = match &report.changes {
                Some(changes) => format!("{}. {changes}", problem.text.trim_end_matches('.')),
                None => problem.text.clone(),
            };
            report.response.apply_to_problem(Problem { text, ..problem })
        }
        (Cause::Hold, _) => {
            // The journal has start times only for this node's own holds, not for fleet holds.
            let is_fleet_hold = view.holds.iter().any(wording::is_fleet_hold) && problem.subject.is_none();
            let placed = if is_fleet_hold { None } else { since::hold_start_ms(&paths, problem.subject.as_deref()) };
            problem.with_start(placed)
        }
        _ => problem,
    }
}

/// The subjects that are not working according to one agent's view.
pub(super) fn from_agent_view(view: &QuorumView) -> Vec<Problem> {
    // While the warden is down no agent counts as live, so there is no quorum. Any one's last verdict is the best evidence.
    let problem = |subject: &SubjectView| {
        let (kind, verdict) =
            subject.verdicts.iter().find_map(|verdict| match health::reported_health(subject, verdict) {
                Health::Ok | Health::Paused | Health::Unknown => None,
                Health::Failing => Some((Cause::Failing, verdict)),
                Health::Blocked => Some((Cause::Blocked, verdict)),
                Health::Stopped => Some((Cause::Stopped, verdict)),
            })?;
        let cause = verdict.reason.known().map_or("no cause given", wording::reason_text);
        let text = format!("{}: {}: {cause} (unverified, from one agent's view)", subject.name, kind.as_str());
        Some(Problem { next_step: None, ..Problem::new(kind, Severity::Warning, text, "").with_subject(&subject.name) })
    };
    view.subjects.iter().take(zeta_bft_core::wire::MAX_ATTESTATIONS).filter_map(problem).collect()
}

/// Builds the problem that explains why the warden does not answer. `bad_config` is the error from loading the
/// configuration, if any.
pub(in crate::commands) async fn warden_outage(paths: &Paths, bad_config: Option<&ConfigError>) -> Problem {
    let silence = ask_view(paths).await.err();
    if let Some(Silence::NoConnection(UnixConnectError::Refused { source, .. })) = &silence
        && source.kind() == std::io::ErrorKind::PermissionDenied
    {
        let text = format!("this user may not connect to {}", paths.inspect_socket().display());
        let next_step = "Run this as root, or as the user that started `zeta-bft up`.";
        return Problem::new(Cause::NoAccess, Severity::Warning, text, next_step);
    }
    if paths.node_toml().try_exists().is_ok_and(|exists| !exists) {
        let text = format!("zeta-bft is not set up: {} does not exist", paths.node_toml().display());
        let next_step = "Try it with `zeta-bft up`, or set up a node with `zeta-bft init`.";
        return Problem::new(Cause::NotSetUp, Severity::Warning, text, next_step);
    }

    let absence = match (&silence, paths.dir()) {
        (Some(Silence::NoConnection(_)), Some(_)) => WardenAbsence::NotRunning { start_step: None },
        (Some(Silence::NoConnection(_)), None) => WardenAbsence::NotRunning {
            start_step: Some(StartAdvice::load(paths, PATIENCE).await.for_stopped_warden()),
        },
        _ => WardenAbsence::NoAnswer,
    };

    let config_error = bad_config.and_then(|error| error.to_string().lines().next().map(str::to_owned));
    absence
        .into_problem(paths, config_error)
        .with_start(unit_down_since(paths, "zeta-bft-warden.service", PATIENCE).await)
}

/// Lists holds on personas that are not committee members. The warden does not know these personas.
pub(super) fn guest_holds(paths: &Paths, settings: Option<&Settings>) -> Vec<Problem> {
    let Some(config) = settings.and_then(|settings| settings.posts.as_ref()) else { return Vec::new() };
    let guests = config.plan.personas.iter().filter(|persona| persona.vendor.is_none());
    let held =
        guests.map(|persona| persona.name.as_str()).filter(|name| posts::holds::is_held(paths, name, clock::unix_ms()));
    let problem = |name: &str| {
        let next_step = format!("When the work is done, run `zeta-bft release {name}`.");
        Problem::new(Cause::Hold, Severity::Notice, format!("{name} is held"), next_step).with_subject(name)
    };
    held.map(problem).collect()
}

/// The fleet's problems, without those that `listed` already reports.
pub(super) fn from_fleet_problems(fleet_problems: Vec<FleetProblem>, listed: &[Problem]) -> Vec<Problem> {
    let is_listed = |kind: Cause| {
        listed.iter().any(|problem| problem.cause.listed_kind() == kind.listed_kind() && problem.subject.is_none())
    };
    let unlisted = fleet_problems.into_iter().filter(|found| !found.warden_problem_kind.is_some_and(is_listed));
    unlisted.map(|found| found.problem).collect()
}
