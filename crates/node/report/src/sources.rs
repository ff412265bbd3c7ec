//! Asks the warden, a wrapper, the agents and systemd for the details of a report. Every request has a time limit.

use crate::client::{self, within};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_backend::systemd::SystemdBackend;
use zeta_bft_backend::{Backend as _, BackendEvent};
use zeta_bft_core::protocol::evidence::{LastExit, TickState, UnitState};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::tools::journalctl;
use zeta_bft_k3s::observation::Observation;
use zeta_bft_net::grpc::inspector::inspector;
use zeta_bft_net::v1::{ExplainRequest, HistoryEntry, SubjectView};
use zeta_bft_untrusted as untrusted;

/// How many of a unit's last log entries are searched for its error line.
const LOG_ENTRIES: usize = 40;

/// The subject's recent receipts, oldest first.
pub(super) async fn receipts(paths: &Paths, subject: &SubjectView, limit: Duration) -> Option<Vec<HistoryEntry>> {
    let request = ExplainRequest { about: subject.name.clone() };
    let answer = within(limit, async { inspector(&paths.inspect_socket()).await?.explain(request).await.ok() }).await?;
    Some(answer.into_inner().receipts)
}

/// A wrapper's report on its persona's ticks.
pub(super) struct TickReport {
    pub state: TickState,
    /// The error line of the last tick.
    pub error_line: Option<String>,
    /// When the ticks began to fail, in Unix milliseconds.
    pub failing_since_ms: Option<u64>,
}

pub(super) async fn ticks(paths: &Paths, subject: &SubjectView, limit: Duration) -> Option<TickReport> {
    let persona = PersonaId::new(&subject.name).ok().filter(|_| subject.kind == "persona")?;
    let response = within(limit, client::ticks(paths, &persona)).await?;

    // Mask secrets again: the wrapper runs as the persona's user and is not trusted.
    let error_line = response.error_line.as_deref().map(untrusted::line);
    Some(TickReport { error_line, failing_since_ms: response.failing_since_ms, state: response.try_into().ok()? })
}

/// Asks the agents about k3s or another watched service. The answers are sorted by persona.
pub(super) async fn observations(paths: &Paths, subject: &SubjectView, limit: Duration) -> Vec<Observation> {
    let mut requests = tokio::task::JoinSet::new();
    let probed = [SubjectKind::K3s, SubjectKind::Unit].iter().any(|kind| subject.kind == kind.as_str());
    let verdicts = subject.verdicts.iter().filter(|_| probed);
    for persona in verdicts.filter_map(|verdict| PersonaId::new(&verdict.persona).ok()) {
        let socket = paths.agent_socket(&persona);
        let request = ExplainRequest { about: subject.name.clone() };
        requests.spawn(within(limit, async move {
            let entries = inspector(&socket).await?.explain(request).await.ok()?.into_inner().looks;
            let mut observation = Observation::decode(entries)?;
            // Trust the socket for the author, not the reply.
            observation.finding.persona = persona.to_string();
            Some(observation)
        }));
    }

    let mut answers: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    answers.sort_by(|a, b| a.finding.persona.cmp(&b.finding.persona));
    answers
}

/// The exit status of a stopped subject, and its last error line if this user may read the system journal.
pub(super) async fn crash(
    paths: &Paths,
    policy: &Arc<Policy>,
    subject: &SubjectView,
    limit: Duration,
) -> Option<(LastExit, Option<String>)> {
    let name = policy.named(&subject.name).ok().filter(|_| subject.pid.is_none())?;
    if Manager::of(paths) == Manager::Up {
        let pid1 = ProcessBackend::new(paths.pid1_socket(), [name.clone()]);
        return within(limit, async { Some((pid1.read(&name).await.ok()?.last_exit, None)) }).await;
    }
    let (unit, log) = tokio::join!(within(limit, unit(paths, policy, &name)), within(limit, log(&subject.incarnation)));
    let exit = unit?.last_exit;
    // Omit the error line after SIGKILL, because a killed process had no chance to log the cause.
    Some((exit, log.filter(|_| exit != LastExit::Signal(9)).and_then(|log| error_line(&log))))
}

pub(super) async fn is_frozen(paths: &Paths, policy: &Arc<Policy>, subject: &SubjectView, limit: Duration) -> bool {
    let name =
        policy.named(&subject.name).ok().filter(|_| Manager::of(paths) == Manager::Systemd && subject.pid.is_some());
    within(limit, async { unit(paths, policy, &name?).await }).await.is_some_and(|unit| unit.frozen)
}

async fn unit(paths: &Paths, policy: &Arc<Policy>, name: &SubjectName) -> Option<UnitState> {
    let systemd = SystemdBackend::new(Arc::clone(policy), paths.clone());
    let mut events = systemd.watch();
    loop {
        match events.recv().await? {
            BackendEvent::Unit(of, Some(state)) if of == *name => return Some(state),
            _ => {}
        }
    }
}

/// The last lines that one run of a unit logged.
async fn log(invocation: &str) -> Option<String> {
    journalctl::last_messages("_SYSTEMD_INVOCATION_ID", invocation, LOG_ENTRIES).await.ok()
}

/// The last log line that mentions an error, or else the last line. Stack frames are skipped.
fn error_line(log: &str) -> Option<String> {
    let is_go_frame =
        |line: &str| line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '));
    let lines =
        || log.lines().rev().filter(|line| line.starts_with(|c: char| !c.is_whitespace()) && !is_go_frame(line));
    let names_error = |line: &&str| {
        let line = line.to_ascii_lowercase();
        ["error", "fatal", "panic", "exception", "failed"].iter().any(|word| line.contains(word))
    };
    lines().find(names_error).or_else(|| lines().next()).map(untrusted::line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_line_search_skips_stack_frames_and_trailing_lines() {
        let log = "starting\nError: Cannot find module 'x'\n    at onError (a.js:1)\n\nNode.js v22.1.0\n";
        assert_eq!(error_line(log).as_deref(), Some("Error: Cannot find module 'x'"));
        assert_eq!(error_line("starting\nport 80 is in use\n").as_deref(), Some("port 80 is in use"));
        assert_eq!(error_line("panic: bad page\nlog.(*L).Panicf(0xc0, 1)\n").as_deref(), Some("panic: bad page"));
        assert_eq!(error_line("\n"), None);
    }
}
