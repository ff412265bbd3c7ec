//! Asks the sources that could say something about a subject's state, and changes none of their answers.

use crate::crash::CrashDetails;
use crate::{ListedSubject, ReportAudience, findings, login, sources};
use std::path::Path;
use std::time::Duration;
use zeta_bft_config::probe::ProbeTarget;
use zeta_bft_core::protocol::evidence::{LastExit, Reason};
use zeta_bft_core::protocol::policy::{KindName, Policy};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::permissions::shell_quote_path;
use zeta_bft_k3s::advice::changes::ChangeSummary;
use zeta_bft_net::v1::LookView;
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_status::health::{self, Health};
use zeta_bft_status::problems::{ProblemKind, wrappers};
use zeta_bft_status::response::details::{K3sChange, RunDetails, SubjectDetails};
use zeta_bft_status::site::LocalSetup;

pub(crate) struct GatheredDetails {
    pub(crate) site: LocalSetup,
    pub(crate) details: SubjectDetails,
    pub(crate) changes: Option<ChangeSummary>,
    pub(crate) samples: Vec<LookView>,
    pub(crate) node_facts: Vec<String>,
}

/// Asks the wrapper, the agents, the warden and systemd about a subject, concurrently. Skips the sources that have
/// nothing to add in the subject's state. Each source gets `limit` to answer.
pub(crate) async fn query_sources(
    reader: ReportAudience,
    paths: &Paths,
    listed: ListedSubject<'_>,
    limit: Duration,
) -> GatheredDetails {
    let ListedSubject { view, subject, .. } = listed;
    let found = health::assess(view, subject);
    let settings = zeta_bft_config::load(paths).ok();
    let policy = settings.as_ref().map(|settings| &*settings.policy);
    let is_paged = reader.since_ms().is_some();

    let has_exited = found.has_exited(subject);
    let last_exit = async {
        if !has_exited {
            return None;
        }
        match found.reason {
            // The unit's own properties do not show that another unit took it down.
            Some(Reason::Dependency) => Some(LastExit::Dependency),
            _ => sources::last_exit(paths, policy?, subject, limit).await,
        }
    };

    // A unit in a crash loop runs between its crashes.
    let is_looping = found.reason == Some(Reason::AutoRestart);
    let may_be_looping = is_paged && (subject.kind == KindName::K3s || found.health == Health::Unknown);
    let is_absent_agent = subject.kind == KindName::Agent && found.health == Health::Unknown;
    let has_failed_run = has_exited || is_looping || may_be_looping || is_absent_agent;
    let crash = async {
        if !has_failed_run {
            return None;
        }
        sources::read_crash(reader, settings.as_ref()?, subject, limit).await
    };

    // The warden may not know of a freeze, because it does not reread the unit's state in observe mode or during a
    // hold.
    let is_frozen = async {
        let Some(policy) = policy else { return false };
        found.health == Health::Failing && sources::is_frozen(paths, policy, subject, limit).await
    };

    let is_under_repair = matches!(subject.state, Known(StateName::Acting | StateName::Reconciling));
    let has_steps = found.has_fault() || is_paged || is_under_repair;
    let receipts = async { if has_steps { sources::fetch_receipts(paths, subject, limit).await } else { None } };

    // The unit may have gone down while no warden ran.
    let down_since = async {
        if reader != ReportAudience::Operator || found.health == Health::Ok {
            return None;
        }
        sources::down_since(paths, policy?, subject, limit).await
    };

    let (receipts, ticks, observations, last_exit, crash, is_frozen, down_since_ms) = tokio::join!(
        receipts,
        with_lateness(limit, sources::read_ticks(reader, paths, subject, limit)),
        with_lateness(limit, sources::fetch_observations(paths, subject, limit)),
        last_exit,
        with_lateness(limit, crash),
        is_frozen,
        down_since
    );
    let (ticks, are_ticks_late) = ticks;
    let (observations, is_an_agent_late) = observations;
    let (crash, is_crash_late) = crash;

    let samples: Vec<_> = observations.iter().map(|seen| seen.finding.clone()).collect();
    let finding = findings::agreed_finding(view, &samples);
    let changes =
        findings::agreed_changes(view, &observations).filter(|_| findings::could_undo_help(view, found, &samples));
    let node_facts = observations.iter().take(1).flat_map(|seen| &seen.facts);

    let fails_probe = subject.kind == KindName::Unit && finding.as_ref().is_some_and(|finding| finding.is_fault);
    let runs_but_fails_probe = fails_probe && !has_exited && !is_looping;
    let probed_settings = if runs_but_fails_probe { settings.as_ref() } else { None };
    let probed_run = match probed_settings {
        Some(settings) => sources::read_running_errors(reader, settings, subject, limit).await,
        None => None,
    };

    // A wrapper that is known to hang does not count as late, because its silence is the fault itself.
    let is_wrapper_late = are_ticks_late && found.reason != Some(Reason::PingSilent);
    let is_late = is_crash_late || is_wrapper_late || (is_an_agent_late && finding.is_none());

    let site = LocalSetup::read(paths, policy);
    let is_running_persona = subject.kind == KindName::Persona && subject.pid.is_some();
    let persona = if is_running_persona { PersonaId::new(&subject.name).ok() } else { None };
    let systemd_policy = if site.on_systemd { policy } else { None };
    let notes = persona.as_ref().and_then(|persona| WrapperNotes::read(paths, persona)).unwrap_or_default();

    let details = SubjectDetails {
        login_advice: notes.login_fault.map(zeta_bft_harness::login_advice),
        login_command: persona.as_ref().and_then(|id| login::login_command(settings.as_ref()?, &site, id)),
        settings_advice: persona.and_then(|id| settings_advice(&id, &notes, systemd_policy)),
        ticks,
        notes,
        last_exit,
        failed_run: crash.map(run_details),
        probed_run: probed_run.map(run_details),
        probe_command: probed_settings.and_then(|settings| {
            let name = SubjectName::new(&subject.name).ok()?;
            probe_command(&settings.probes.get(&name)?.target)
        }),
        is_error_late: is_late && reader == ReportAudience::Operator && found.has_fault(),
        is_root: rustix::process::geteuid().is_root(),
        is_frozen,
        down_since_ms,
        finding,
        is_k3s_well: findings::is_k3s_healthy(view, &samples),
        is_datastore_damaged: findings::is_datastore_damaged(view, &samples),
        change: changes.clone().map(|ChangeSummary { what, way_back, .. }| K3sChange { what, way_back }),
        receipts,
    };
    GatheredDetails {
        site,
        details,
        changes,
        node_facts: node_facts.map(|fact| zeta_bft_untrusted::safe_line(fact)).collect(),
        samples,
    }
}

/// The `curl` command with which the operator can see an HTTP probe's answer. A page does not quote the answer's body,
/// because others could read it. The URL's query is left out for the same reason.
fn probe_command(target: &ProbeTarget) -> Option<String> {
    let ProbeTarget::Http { host, path, .. } = target else { return None };
    let (path, _query) = path.split_once('?').unwrap_or((path, ""));
    Some(format!("curl -i {}", shell_quote_path(Path::new(&format!("http://{host}{path}")))))
}

/// The result of `read`, and whether it has taken all of `limit`.
async fn with_lateness<T>(limit: Duration, read: impl Future<Output = T>) -> (T, bool) {
    let deadline = clock::deadline(limit);
    let result = read.await;
    (result, clock::is_past(deadline))
}

fn run_details(
    CrashDetails { exit_code, signal, at_ms, error_line, quoted, port_holder, last_lines }: CrashDetails,
) -> RunDetails {
    RunDetails { exit_code, signal, ended_ms: at_ms, error_line, quoted, port_holder, last_lines }
}

/// The next step for a persona whose settings file is damaged. `policy` is `None` under `up`, where a persona has no
/// user of its own.
fn settings_advice(persona: &PersonaId, notes: &WrapperNotes, policy: Option<&Policy>) -> Option<String> {
    let uid = policy.and_then(|policy| policy.subject(&SubjectName::wrapper(persona))?.uid);
    let problem = wrappers::settings_problem(persona, notes.settings.first()?, uid);
    if problem.kind == ProblemKind::SettingsDamaged { problem.next_step } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_of_a_probe_has_no_query_and_is_quoted_for_a_shell() {
        let command = |host: &str, path: &str| {
            probe_command(&ProbeTarget::Http {
                address: ([127, 0, 0, 1], 80).into(),
                host: host.into(),
                path: path.into(),
            })
        };
        assert_eq!(command("localhost", "/up?key=x").unwrap(), "curl -i http://localhost/up");
        assert_eq!(command("[::1]:81", "/a;b").unwrap(), "curl -i 'http://[::1]:81/a;b'");
    }
}
