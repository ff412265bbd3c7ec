//! Asks the sources that could say something about a subject's state, and changes none of their answers.

use crate::{ListedSubject, ReportAudience, error_watch, findings, login, sources};
use std::path::Path;
use std::time::Duration;
use zeta_bft_alerter::ErrorDigest;
use zeta_bft_causes::Cause;
use zeta_bft_config::probe::ProbeTarget;
use zeta_bft_core::protocol::evidence::{LastExit, Reason};
use zeta_bft_core::protocol::policy::{KindName, Policy};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::permissions::shell_quote_path;
use zeta_bft_k3s::advice::changes::ChangeSummary;
use zeta_bft_net::v1::LookView;
use zeta_bft_published::own_text::{self, TextReader};
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_status::health::Health;
use zeta_bft_status::problems::wrappers;
use zeta_bft_status::receipts::entry_for_reader;
use zeta_bft_status::response::details::{K3sChange, SubjectDetails};
use zeta_bft_status::response::may_have_steps;
use zeta_bft_status::site::LocalSetup;

pub(crate) struct GatheredDetails {
    pub(crate) local_setup: LocalSetup,
    pub(crate) details: SubjectDetails,
    pub(crate) changes: Option<ChangeSummary>,
    pub(crate) samples: Vec<LookView>,
    pub(crate) node_facts: Vec<String>,
    pub(crate) error_digest: Option<ErrorDigest>,
}

/// Asks the wrapper, the agents, the warden and systemd about a subject, concurrently. Skips the sources that have
/// nothing to add in the subject's state. Each source gets `limit` to answer.
pub(crate) async fn query_sources(
    audience: ReportAudience,
    paths: &Paths,
    listed: ListedSubject<'_>,
    limit: Duration,
) -> GatheredDetails {
    let ListedSubject { view, subject, .. } = listed;
    let assessment = subject.assessment();
    let settings = zeta_bft_config::load(paths).ok();
    let policy = settings.as_ref().map(|settings| &*settings.policy);
    let is_paged = audience.paged_outage_start_ms().is_some();

    let since_ms =
        audience.paged_outage_start_ms().or(listed.health_or_repair_problem().and_then(|problem| problem.since_ms));

    let has_exited = assessment.has_exited(subject);
    let last_exit = async {
        if !has_exited {
            return None;
        }
        match assessment.reason {
            // The unit's own properties do not show that another unit took it down.
            Some(Reason::Dependency) => Some(LastExit::Dependency),
            _ => sources::read_last_exit(paths, policy?, subject, limit).await,
        }
    };

    // A unit in a crash loop runs between its crashes.
    let is_looping = assessment.reason == Some(Reason::AutoRestart);
    let may_be_looping = is_paged && (subject.kind == KindName::K3s || assessment.health == Health::Unknown);
    let is_absent_agent = subject.kind == KindName::Agent && assessment.health == Health::Unknown;
    let has_failed_run = has_exited || is_looping || may_be_looping || is_absent_agent;
    let crash = async {
        if !has_failed_run {
            return None;
        }
        sources::read_crash(audience, settings.as_ref()?, subject, since_ms, limit).await
    };

    // The warden may not know of a freeze, because it does not reread the unit's state in observe mode or during a
    // hold.
    let is_frozen = async {
        let Some(policy) = policy else { return false };
        assessment.health == Health::Failing && sources::is_frozen(paths, policy, subject, limit).await
    };

    let has_steps = is_paged || may_have_steps(subject);
    let receipts = async { if has_steps { sources::fetch_receipts(paths, subject, limit).await } else { None } };

    // The log of outages dates every other state.
    let is_left_alone = assessment.health == Health::Stopped || subject.held_by == Some(Known(HeldBy::Operator));
    let down_since = async {
        if audience != ReportAudience::Operator || !is_left_alone {
            return None;
        }
        sources::subject_down_since(paths, policy?, subject, limit).await
    };

    let read_at = clock::now();
    let (receipts, ticks, observations, last_exit, crash, is_frozen, down_since_ms) = tokio::join!(
        receipts,
        run_timed(limit, sources::read_ticks(paths, subject, limit)),
        run_timed(limit, sources::fetch_observations(paths, subject, limit)),
        last_exit,
        run_timed(limit, crash),
        is_frozen,
        down_since
    );
    let (ticks, are_ticks_late) = ticks;
    let (observations, is_an_agent_late) = observations;
    let (crash, is_crash_late) = crash;
    let error_digest = error_watch::error_digest(subject, crash.as_ref(), ticks.as_ref(), read_at);

    let samples: Vec<_> = observations.iter().map(|observation| observation.finding.clone()).collect();
    let mut finding = findings::agreed_finding(view, &samples);
    let changes =
        findings::agreed_changes(view, &observations).filter(|_| findings::could_undo_help(view, assessment, &samples));
    let node_facts = observations.iter().take(1).flat_map(|observation| &observation.facts);

    let fails_probe = subject.kind == KindName::Unit && finding.as_ref().is_some_and(|finding| finding.is_fault);
    let runs_but_fails_probe = fails_probe && !has_exited && !is_looping;
    let probed_settings = if runs_but_fails_probe { settings.as_ref() } else { None };
    let mut probed_run = None;
    if let Some((settings, finding)) = probed_settings.zip(finding.as_mut()) {
        probed_run =
            sources::read_running_errors(audience, settings, subject, since_ms, finding.evidence_line.clone(), limit)
                .await;
        let masked = probed_run.as_mut().and_then(|run| run.probe_line.take());
        finding.evidence_line = masked.or(finding.evidence_line.take());
    }

    // A wrapper that is known to hang does not count as late, because its silence is the fault itself.
    let is_wrapper_late = are_ticks_late && assessment.reason != Some(Reason::PingSilent);
    let is_late = is_crash_late || is_wrapper_late || (is_an_agent_late && finding.is_none());

    let local_setup = LocalSetup::read(paths, policy);
    let is_running_persona = subject.kind == KindName::Persona && subject.pid.is_some();
    let persona = if is_running_persona { PersonaId::new(&subject.name).ok() } else { None };
    let systemd_policy = if local_setup.on_systemd { policy } else { None };
    let notes = persona.as_ref().and_then(|persona| WrapperNotes::read(paths, persona)).unwrap_or_default();

    // A missing variable shows as a refused login, a wrong set-up or an unreachable vendor.
    let may_lack_variable =
        matches!(assessment.reason, Some(Reason::Auth | Reason::Setup | Reason::NetworkDown | Reason::TickFailed));
    let environment_fault = match &persona {
        Some(persona) if may_lack_variable && local_setup.on_systemd => {
            sources::read_environment_fault(audience, paths, persona).await
        }
        _ => None,
    };

    let mut details = SubjectDetails {
        environment_fault,
        login_advice: notes.login_fault.map(zeta_bft_harness::login_advice),
        login_command: persona.as_ref().and_then(|id| login::login_command(settings.as_ref()?, &local_setup, id)),
        settings_advice: persona.and_then(|id| settings_advice(&id, &notes, systemd_policy)),
        ticks,
        notes,
        last_exit,
        failed_run: crash,
        probed_run,
        probe_command: probed_settings.and_then(|settings| {
            let name = SubjectName::new(&subject.name).ok()?;
            probe_command(&settings.probes.get(&name)?.target)
        }),
        has_error_read_timed_out: is_late && audience == ReportAudience::Operator && assessment.has_fault(),
        is_root: rustix::process::geteuid().is_root(),
        is_frozen,
        down_since_ms,
        finding,
        do_k3s_probes_pass: findings::is_k3s_healthy(view, &samples),
        is_datastore_damaged: findings::is_datastore_damaged(view, &samples),
        change: changes.clone().map(|ChangeSummary { what, way_back, .. }| K3sChange { what, way_back }),
        receipts,
    };
    // The sources know only the reader's user, which several personas can share.
    if audience == (ReportAudience::Brief { has_own_text: false }) {
        details.notes = details.notes.without_own_text(&subject.name);
        let of_tick = details.ticks.iter_mut().flat_map(|ticks| &mut ticks.failure).flat_map(|run| &mut run.error_line);
        own_text::hide(&subject.name, of_tick);
        let hide = |entry| entry_for_reader(entry, &TextReader::Anyone);
        details.receipts = details.receipts.map(|entries| entries.into_iter().map(hide).collect());
    }

    GatheredDetails {
        error_digest,
        local_setup,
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

/// Runs `read` to its end, and also returns whether that has taken all of `limit`.
async fn run_timed<T>(limit: Duration, read: impl Future<Output = T>) -> (T, bool) {
    let deadline = clock::deadline(limit);
    let value = read.await;
    (value, clock::is_past(deadline))
}

/// The next step for a persona whose settings file is damaged. `policy` is `None` under `up`, where a persona has no
/// user of its own.
fn settings_advice(persona: &PersonaId, notes: &WrapperNotes, policy: Option<&Policy>) -> Option<String> {
    let uid = policy.and_then(|policy| policy.subject(&SubjectName::wrapper(persona))?.uid);
    let problem = wrappers::settings_problem(persona, notes.settings.first()?, uid);
    if problem.cause == Cause::SettingsDamaged { problem.next_step } else { None }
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
