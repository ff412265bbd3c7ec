//! Says what was observed of a subject: in the problem list, and in the headline of a page.

use super::{Case, Paged, Situation};
use crate::attention::Attention;
use crate::health::{Assessment, FirstTick, Health};
use crate::outage::Outage;
use crate::problems::{Kind, Severity};
use crate::prospect::Explanation;
use crate::wording;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_published::settings_note::Exposure;

/// The headline of a page.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    /// The subject's state, and the votes that its repair lacks.
    pub(crate) outage: Outage,
    pub(crate) cause: Cause,
    /// Whether the subject has come up since the page was raised.
    pub(crate) is_up_again: bool,
}

/// The most exact of the accounts of why a subject is down.
#[derive(Clone, Debug)]
pub(crate) enum Cause {
    /// The warden's. `answer` says that the error line is the answer to a probe.
    Explained { explanation: Explanation, has_answer: bool },
    /// What a rule of k3s observes.
    Finding(String),
    /// The note on a halted persona's settings. No CLI has run, so its ticks only repeat that.
    Halted(String),
    /// The reason in the agents' verdicts, which the evidence completes.
    Reported { is_tick: bool },
}

impl Observed {
    pub(super) fn of(case: Case<'_>, page: Paged<'_>) -> Option<Self> {
        let Case { facts: Situation { view, subject, .. }, found, .. } = case;
        let raised = page.outage?;
        let is_up = case.is_up();

        // The agents may not have reported since a restart.
        let is_unknown = found.health == Health::Unknown && found.first_tick != Some(FirstTick::Failed);
        let outage = if is_up || is_unknown || case.explanation().is_some() {
            raised.clone()
        } else {
            Outage { has_new_error: raised.has_new_error, ..Outage::of_subject(view, subject, found, page.cause) }
        };
        Some(Self { outage, cause: cause(case), is_up_again: is_up && page.cause != PageCause::CrashLoop })
    }
}

fn cause(case: Case<'_>) -> Cause {
    let Case { facts: Situation { subject, .. }, details, found, .. } = case;
    let finding = details.finding.as_ref().filter(|it| it.has_rule && (it.is_fault || found.calls_human()));
    let halt = details.notes.settings.first().filter(|note| note.exposure == Some(Exposure::Halted));

    match (case.explanation(), finding, halt) {
        (Some(explanation), ..) => {
            let has_answer = finding.is_some() && subject.kind == KindName::Unit && !explanation.has_exit;
            Cause::Explained { explanation: explanation.clone(), has_answer }
        }
        (_, Some(finding), _) if subject.kind == KindName::K3s => Cause::Finding(finding.cause.clone()),
        (.., Some(note)) if found.reason == Some(Reason::Setup) => Cause::Halted(note.to_string()),
        _ => {
            let has_failed_tick = details.ticks.as_ref().is_some_and(|ticks| ticks.failure.is_some());
            Cause::Reported { is_tick: has_failed_tick && subject.pid.is_some() }
        }
    }
}

impl<'a> Case<'a> {
    pub(super) fn is_up(self) -> bool {
        let runs_after_loop = self.found.reason == Some(Reason::AutoRestart) && self.facts.subject.pid.is_some();
        (self.found.health == Health::Ok && !self.found.calls_human()) || (runs_after_loop && self.details.is_k3s_well)
    }

    /// The warden's explanation, unless the agents see the subject work or start.
    fn explanation(self) -> Option<&'a Explanation> {
        let (kind, _) = self.listing?;
        self.facts.prospect.explanation.as_ref().filter(|_| kind.is_health() && kind != Kind::NoGoodTick)
    }
}

pub(super) fn listing(facts: Situation<'_>, found: Assessment) -> Option<(Kind, Severity)> {
    let Situation { view, subject, prospect, .. } = facts;
    let is_idle = wording::is_idle(subject);
    let is_explained = prospect.explanation.is_some();

    Some(match (found.health, found.first_tick) {
        (Health::Ok, _) if is_idle && prospect.repair.is_some() => (Kind::Repair, Severity::Notice),
        (Health::Ok, _) if is_idle => return None,
        (_, Some(FirstTick::Running)) if is_idle => (Kind::Starting, Severity::Notice),
        (Health::Ok, _) | (_, Some(FirstTick::Running)) => (Kind::Repair, Severity::Warning),
        (_, Some(FirstTick::Failed)) => (Kind::NoGoodTick, Severity::Error),
        _ if found.awaits_cli() => (Kind::NoGoodTick, Severity::Warning),
        (Health::Failing, _) => (Kind::Failing, Severity::Error),
        (Health::Blocked, _) => (Kind::Blocked, Severity::Warning),
        // The agents take it for stopped or cannot vote, and the warden knows that it is down.
        (Health::Stopped, _) if is_explained => (Kind::Failing, Severity::Error),
        (Health::Unknown, _)
            if is_explained && (view.vendors_live < view.threshold || subject.kind == KindName::Agent) =>
        {
            (Kind::Failing, Severity::Error)
        }
        _ if found.is_declared_stopped(subject) => (Kind::Stopped, Severity::Notice),
        (Health::Stopped, _) => (Kind::Stopped, Severity::Warning),
        (Health::Unknown, _) => (Kind::Unknown, Severity::Warning),
    })
}

pub(super) fn summary(case: Case<'_>) -> String {
    let health = health_summary(case);
    let Some(hold) = case.hold_while_down() else { return health };

    let state = if case.found.has_exited(case.facts.subject) { "is down" } else { "does not work" };
    format!("{health}. It is held by {}, and {state}", wording::holder(hold))
}

fn health_summary(case: Case<'_>) -> String {
    let Case { facts: Situation { subject, prospect, .. }, found, listing, .. } = case;
    let name = &subject.name;
    // The agents sign no reason for a fault of k3s until several samples have confirmed it.
    let awaits_known_fix = subject.kind == KindName::K3s
        && found.reason == Some(Reason::CannotSee)
        && wording::is_idle(subject)
        && prospect.attention == Some(Attention::NotYet);

    match (case.explanation(), listing) {
        (Some(explanation), Some((Kind::Unknown, _))) => format!("{name}: health unknown: {}", explanation.text),
        (Some(explanation), Some((kind, _))) => format!("{name}: {kind}: {}", explanation.text),
        (_, Some(_)) if found.health == Health::Ok && found.calls_human() => {
            format!("{name}: works, but needs attention ({} vendors agree)", found.vendors)
        }
        (_, Some((Kind::Unknown, _))) if awaits_known_fix => {
            format!("{name}: a check fails, and its repair is planned")
        }
        _ => wording::headline(subject, found),
    }
}
