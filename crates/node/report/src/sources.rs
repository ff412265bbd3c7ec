//! Asks the warden, a wrapper, the agents and systemd for the details of a report. Every request has a time limit.

use crate::ReportAudience;
use crate::client::{self, with_timeout};
use crate::crash::workloads::WorkloadQuery;
use crate::crash::{self, RunQuery};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_backend::Backend as _;
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::{LastExit, TickState};
use zeta_bft_core::protocol::policy::{KindName, Policy};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::systemd::sample_unit;
use zeta_bft_host::tools::systemctl;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_net::grpc::inspector::connect_inspect_service;
use zeta_bft_net::v1::{ExplainRequest, HistoryEntry, SubjectView};
use zeta_bft_status::response::details::{self, TickDetails};
use zeta_bft_untrusted as untrusted;

/// How long a page waits for the crash reader, which systemd must start first.
const CRASH_READER_LIMIT: Duration = Duration::from_secs(8);

/// The subject's recent receipts, oldest first.
pub(super) async fn fetch_receipts(paths: &Paths, subject: &SubjectView, limit: Duration) -> Option<Vec<HistoryEntry>> {
    let request = ExplainRequest { about: subject.name.clone() };
    let explain = async { connect_inspect_service(&paths.inspect_socket()).await?.explain(request).await.ok() };
    let answer = with_timeout(limit, explain).await?;
    Some(answer.into_inner().receipts)
}

/// Asks a persona's wrapper about its ticks. `None` for any other subject, or if the wrapper does not answer.
pub(super) async fn read_ticks(paths: &Paths, subject: &SubjectView, limit: Duration) -> Option<TickDetails> {
    if subject.kind != KindName::Persona {
        return None;
    }

    let persona = PersonaId::new(&subject.name).ok()?;
    let response = with_timeout(limit, client::fetch_ticks(paths, &persona)).await?;

    // Mask secrets again: the wrapper runs as the persona's user and is not trusted.
    let error_line = response.error_line.as_deref().map(untrusted::safe_line);

    let state = TickState::try_from(response).ok()?;
    let age_ms = |at| u64::try_from(clock::now().saturating_since(at).as_millis()).unwrap_or(u64::MAX);
    let failure = state.last.as_ref().filter(|last| last.fault.is_some()).map(|last| details::RunDetails {
        exit_code: last.exit_code,
        signal: last.signal,
        error_line,
        ..details::RunDetails::default()
    });
    Some(TickDetails {
        last_good_age_ms: state.last_good_at.map(age_ms),
        running_age_ms: state.running_since.map(age_ms),
        has_last_failed: state.last.as_ref().map(|last| last.fault.is_some()),
        failure,
    })
}

/// Asks the agents about k3s or another watched service. The answers are sorted by persona.
pub(super) async fn fetch_observations(paths: &Paths, subject: &SubjectView, limit: Duration) -> Vec<Observation> {
    if !subject.is_probed() {
        return Vec::new();
    }

    let mut requests = tokio::task::JoinSet::new();
    for persona in subject.verdicts.iter().filter_map(|verdict| PersonaId::new(&verdict.persona).ok()) {
        let socket = paths.agent_socket(&persona);
        let request = ExplainRequest { about: subject.name.clone() };
        requests.spawn(with_timeout(limit, async move {
            let reply = connect_inspect_service(&socket).await?.explain(request).await.ok()?.into_inner();
            let mut observation = Observation::decode(reply)?;
            // Trust the socket for the author, not the reply.
            observation.finding.persona = persona.to_string();
            Some(observation)
        }));
    }

    let mut answers: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    answers.sort_by(|a, b| a.finding.persona.cmp(&b.finding.persona));
    answers
}

/// How a subject that is down has ended, according to its service manager.
pub(super) async fn read_last_exit(
    paths: &Paths,
    policy: &Policy,
    subject: &SubjectView,
    limit: Duration,
) -> Option<LastExit> {
    let name = policy.named(&subject.name).ok()?;
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        let supervisor = ProcessBackend::new(paths.pid1_socket(), [name.clone()]);
        return with_timeout(limit, async { Some(supervisor.read(&name).await.ok()?.last_exit) }).await;
    }
    Some(with_timeout(limit, sample_unit(&policy.subject(&name)?.unit)).await?.last_exit)
}

/// The line of a persona's environment file that systemd drops.
pub(super) async fn read_environment_fault(
    audience: ReportAudience,
    paths: &Paths,
    persona: &PersonaId,
) -> Option<String> {
    match audience {
        ReportAudience::Operator => crate::environment_file::describe_dropped_line(paths, persona),
        ReportAudience::Page { .. } => {
            with_timeout(CRASH_READER_LIMIT, crash::service::ask_about_environment(paths, persona)).await
        }
        ReportAudience::Brief { .. } => None,
    }
}

/// How the subject's run ended. If it runs again, that is its last run that failed.
pub(super) async fn read_crash(
    audience: ReportAudience,
    settings: &Settings,
    subject: &SubjectView,
    since_ms: Option<u64>,
    limit: Duration,
) -> Option<details::RunDetails> {
    if ServiceManager::for_paths(&settings.paths) == ServiceManager::Up {
        return None;
    }
    // If the subject runs again, name no invocation, which selects the last run that failed.
    let invocation = subject.pid.is_none().then(|| subject.incarnation.clone());
    let run = RunQuery { subject: subject.name.clone(), invocation, since_ms, is_running: false, probe_line: None };

    match audience {
        ReportAudience::Operator => with_timeout(limit, crash::read_details(settings, &run)).await,
        ReportAudience::Page { .. } => {
            with_timeout(CRASH_READER_LIMIT, crash::service::ask_about_run(&settings.paths, &run)).await
        }
        ReportAudience::Brief { .. } => None,
    }
}

/// Reads the errors that a service has logged in its current run. This is for a service that runs but fails its probe.
pub(super) async fn read_running_errors(
    audience: ReportAudience,
    settings: &Settings,
    subject: &SubjectView,
    since_ms: Option<u64>,
    probe_line: Option<String>,
    limit: Duration,
) -> Option<details::RunDetails> {
    let invocation = Some(subject.incarnation.clone());
    let run = RunQuery { subject: subject.name.clone(), invocation, since_ms, is_running: true, probe_line };

    match audience {
        ReportAudience::Operator if ServiceManager::for_paths(&settings.paths) != ServiceManager::Up => {
            with_timeout(limit, crash::read_details(settings, &run)).await
        }
        ReportAudience::Page { since_ms: Some(_) } => {
            with_timeout(CRASH_READER_LIMIT, crash::service::ask_about_run(&settings.paths, &run)).await
        }
        _ => None,
    }
}

/// For a page: the last errors of the workloads that a warning is about.
pub(super) async fn workload_errors(paths: &Paths, warning_key: &str) -> BTreeMap<String, String> {
    let query = WorkloadQuery { warning_key: warning_key.to_owned() };
    with_timeout(CRASH_READER_LIMIT, crash::service::ask_about_workloads(paths, &query)).await.unwrap_or_default()
}

/// When the unit of a subject without a process went down, in Unix milliseconds.
pub(super) async fn subject_down_since(
    paths: &Paths,
    policy: &Policy,
    subject: &SubjectView,
    limit: Duration,
) -> Option<u64> {
    if subject.pid.is_some() {
        return None;
    }
    let name = policy.named(&subject.name).ok()?;
    unit_down_since(paths, &policy.subject(&name)?.unit, limit).await
}

/// When a unit stopped being active, in Unix milliseconds, according to systemd. `None` if it is active now.
pub async fn unit_down_since(paths: &Paths, unit: &str, limit: Duration) -> Option<u64> {
    if ServiceManager::for_paths(paths) != ServiceManager::Systemd {
        return None;
    }
    let shown = systemctl::show(&[unit], "ActiveState,ActiveExitTimestamp", limit).await.ok()?;
    if shown.get("ActiveState") == Some("active") {
        return None;
    }
    shown.unix_ms("ActiveExitTimestamp")
}

/// Whether systemd reports the unit of a running subject as frozen. False if that cannot be read in time.
pub(super) async fn is_frozen(paths: &Paths, policy: &Policy, subject: &SubjectView, limit: Duration) -> bool {
    if ServiceManager::for_paths(paths) != ServiceManager::Systemd || subject.pid.is_none() {
        return false;
    }

    let Ok(name) = policy.named(&subject.name) else { return false };
    let Some(configured) = policy.subject(&name) else { return false };
    with_timeout(limit, sample_unit(&configured.unit)).await.is_some_and(|unit| unit.frozen)
}
