//! Brings the start of a page about a subject up to date, and makes the rest agree with it.

use crate::{Report, findings};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::clock;
use zeta_bft_k3s::classify::NO_ROW;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_status::attention::Attention;
use zeta_bft_status::health::{self, FirstTick, Health};
use zeta_bft_status::outage::Outage;
use zeta_bft_status::page_text::{Field, PageText};
use zeta_bft_untrusted as untrusted;

/// Rewrites the headline from the subject's present state. What the headline then says is taken out of `report`.
pub(super) fn update(
    text: &mut PageText,
    report: &mut Report,
    cause: PageCause,
    view: &QuorumView,
    subject: &SubjectView,
) {
    let Some(raised) = text.outage.clone() else { return };
    let found = health::assess(view, subject);
    let needs_attention = found.reason.is_some_and(Reason::calls_human);
    let runs_after_loop = found.reason == Some(Reason::AutoRestart) && subject.pid.is_some();
    let is_well_again = runs_after_loop && findings::is_k3s_well(view, &report.looks);
    let is_up = (found.health == Health::Ok && !needs_attention) || is_well_again;

    // The agents may not have reported since a restart, and only the warden can explain a unit that is left down.
    let is_unknown = found.health == Health::Unknown && found.first_tick != Some(FirstTick::Failed);
    let is_explained = report.headline_problem.as_ref().is_some_and(|problem| problem.is_explained);
    let mut outage = if is_up || is_unknown || is_explained {
        raised
    } else {
        Outage { since_ms: raised.since_ms, ..Outage::of_subject(view, subject, found, cause) }
    };

    let finding = findings::agreed(view, &report.looks, |one, other| one.says == other.says).cloned();
    let finding = finding.filter(|look| look.row != NO_ROW && (look.fault_class.is_some() || needs_attention));
    match &finding {
        Some(_) if is_explained && subject.kind == KindName::Unit => {
            let answer = report.error_line.take().map(|line| untrusted::quoted(&line));
            outage.why = answer.into_iter().chain(outage.why).reduce(|answer, why| format!("{answer}; {why}"));
        }
        _ if is_explained => {}
        Some(look) if subject.kind == KindName::K3s => outage.why = Some(findings::cause(look)),
        _ => outage.why = with_evidence(outage.why, report, subject),
    }
    text.headline = outage.headline(Some(clock::unix_ms()));

    if is_up && cause != PageCause::CrashLoop {
        text.headline = format!("{} is up again, but has not worked long enough to count as recovered", subject.name);
        text.fields.insert(0, Field::new("Fault", outage.headline(None)));
    }
    if is_up && report.next_step.is_none() {
        report.attention = Some(Attention::IfItLasts);
    }
}

/// Adds the exit status of a crash and the error line to the agents' reason.
fn with_evidence(reason: Option<String>, report: &mut Report, subject: &SubjectView) -> Option<String> {
    let exit = match (report.exit_code, report.signal) {
        // A failed tick is no crash, and keeps its own field.
        _ if report.last_tick_failed == Some(true) && subject.pid.is_some() => None,
        (Some(code), _) => Some(format!("exit status {code}")),
        (_, signal) => signal.map(|signal| format!("killed by signal {signal}")),
    };
    if exit.is_some() {
        report.exit_code = None;
        report.signal = None;
    }

    let error = report.error_line.take().map(|line| untrusted::quoted(&line));
    exit.or(reason).into_iter().chain(error).reduce(|all, next| format!("{all}, {next}"))
}
