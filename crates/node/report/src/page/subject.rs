//! Brings the start of a page about a subject up to date, and makes the rest agree with it.

use crate::{Report, findings};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::clock;
use zeta_bft_k3s::decision::classify::NO_RULE;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_published::settings_note::Exposure;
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
    let needed_person = raised.needs_person;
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
    let finding = finding.filter(|look| look.row != NO_RULE && (look.fault_class.is_some() || needs_attention));
    match &finding {
        Some(_) if is_explained && subject.kind == KindName::Unit => {
            let answer = report.error_line.take().map(|line| untrusted::quoted(&line));
            outage.why = answer.into_iter().chain(outage.why).reduce(|answer, why| format!("{answer}; {why}"));
        }
        _ if is_explained => {
            let why = outage.why.as_deref().unwrap_or_default();
            report.exit_code.take_if(|code| why.contains(&format!("status {code}")));
        }
        Some(look) if subject.kind == KindName::K3s => {
            let cause = findings::cause(look);
            report.next_step = report.next_step.take().and_then(|step| without_sentence(&step, &cause));
            outage.why = Some(cause);
        }
        _ if found.reason == Some(Reason::Setup) && is_halted(report) => outage.why = Some(take_halt(report)),
        _ => outage.why = with_evidence(outage.why, report, subject),
    }
    text.headline = outage.headline(Some(clock::unix_ms()));

    // If it fails again, no further page follows. So only the resolved notice may say that all is well.
    if is_up && cause != PageCause::CrashLoop {
        text.fields.insert(0, Field::new("Now", "up, but not long enough to count as recovered"));
    }
    if is_up && report.next_step.is_none() {
        report.attention = Some(if needed_person { Attention::Needed } else { Attention::IfItLasts });
    }
}

/// `None` if `text` has nothing but that first sentence.
fn without_sentence(text: &str, first: &str) -> Option<String> {
    let rest = text.strip_prefix(first).and_then(|rest| rest.strip_prefix('.')).unwrap_or(text).trim_start();
    (!rest.is_empty()).then(|| rest.to_owned())
}

fn is_halted(report: &Report) -> bool {
    report.notes.settings.first().is_some_and(|note| note.exposure == Some(Exposure::Halted))
}

/// The note on a halted persona's settings. No CLI has run, so its ticks only repeat that.
fn take_halt(report: &mut Report) -> String {
    report.error_line = None;
    report.exit_code = None;
    report.last_tick_failed = None;
    report.last_good_tick_age_ms = None;
    report.running_tick_age_ms = None;
    report.notes.settings.remove(0).to_string()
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

    report.notes.settings.retain(|note| report.error_line != Some(untrusted::line(&note.to_string())));
    let error = report.error_line.take().map(|line| untrusted::quoted(&line));
    exit.or(reason).into_iter().chain(error).reduce(|all, next| format!("{all}, {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_published::settings_note::{Damage, SettingsNote, SettingsStage};

    #[test]
    fn the_next_step_does_not_repeat_the_headline() {
        let step = |text| without_sentence(text, "etcd is slow");
        assert_eq!(step("etcd is slow. Check the disk.").as_deref(), Some("Check the disk."));
        assert_eq!(step("etcd is slower now.").as_deref(), Some("etcd is slower now."));
        assert_eq!(step("etcd is slow."), None);
    }

    #[test]
    fn a_halt_is_said_once() {
        let exposure = Some(Exposure::Halted);
        let note =
            SettingsNote { files: "a.json".into(), damage: Damage::Syntax, stage: SettingsStage::MayLoosen, exposure };
        let mut report =
            Report { error_line: Some(note.to_string()), last_tick_failed: Some(true), ..Report::default() };
        report.notes.settings.push(note);

        assert!(is_halted(&report) && take_halt(&mut report).contains("\"a.json\" has a syntax error"));
        assert_eq!(report.lines(), []);
    }
}
