//! What zeta-bft does about a subject, whether a person must act, and the next step.
//!
//! The warden computes this once from the protocol core's facts, and lists it with the subject's problem. `status`,
//! `explain` and pages all show that value.

mod obstacles;
mod plan;

use crate::attention::Attention;
use crate::health::{Assessment, Health};
use crate::runbooks::progress;
use crate::site::Site;
use crate::{advice, wording};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{Outcome, StateName};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{self, Next, Outlook, Plan, SetbackKind, SubjectFacts, Undo};
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

const RECOVER_DATASTORE: &str = "Recover the datastore, and only then start it.";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Response {
    /// What is wrong, in words that follow the subject's name, if the warden knows that better than the agents.
    pub(crate) explanation: Option<String>,
    pub(crate) repair: Option<String>,
    pub(crate) attention: Option<Attention>,
    pub(crate) next_step: Option<String>,
}

/// One subject, with all that is known of it.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'a> {
    pub(crate) view: &'a QuorumView,
    pub(crate) subject: &'a SubjectView,
    pub(crate) found: Assessment,
    pub(crate) site: &'a Site,
    pub(crate) now: Timestamp,
}

impl Response {
    /// Without `facts`, as for a caller of the released API, this is only what the view shows.
    pub(crate) fn of(scene: Scene<'_>, facts: Option<&SubjectFacts>) -> Self {
        let shown = Self::of_view(scene);
        let Some(facts) = facts else { return shown };

        let planned = plan::describe(shown.with_next(scene, facts), scene, facts);
        let mut response = Self { attention: Some(attention(scene, facts)), ..planned };
        if facts.runs.awaits_good_run() && facts.outage.is_some() && facts.needs_person() {
            response = response.adding_step("Only a successful run of the job closes its page; a reboot does not.");
        }
        facts.setbacks.iter().for_each(|setback| response.add_setback(facts, &setback.kind));

        if facts.setbacks.iter().any(|setback| matches!(setback.kind, SetbackKind::RunbookFailed { .. })) {
            return response.adding_step(&format!("See `zeta-bft history {}` for the runbook's output.", facts.name));
        }
        response
    }

    fn of_view(Scene { view, subject, found, site, .. }: Scene<'_>) -> Self {
        let has_repair = !is_idle(subject) && found.health != Health::Stopped;
        let repair = wording::repair_at(view, subject, site).filter(|_| has_repair);
        Self {
            repair: repair.or_else(|| progress::repair(&site.runbooks, subject)),
            next_step: advice::next_step(view, subject, found, site),
            ..Self::default()
        }
    }

    fn with_next(self, scene: Scene<'_>, facts: &SubjectFacts) -> Self {
        let name = &facts.name;
        match &facts.next {
            Next::Nothing => self.without_repair(facts),
            Next::Step if wording::fault_under_repair(scene.subject, scene.found).is_some() => {
                self.with_step(progress::wait_for_result(name.as_str()))
            }
            Next::Step | Next::Approval(_) | Next::Votes { lacks_voters: true, .. } => self,
            Next::Votes { .. } => self.with_step(format!(
                "If this lasts, compare the agents' reports in `zeta-bft explain {name}`, and repair it yourself."
            )),
            Next::Unconfirmed => self.with_step(format!("See the agents' reports in `zeta-bft explain {name}`.")),
            Next::Slot { blocker } => {
                let renews = facts.fault.is_some_and(|fault| fault.reason == Reason::CertificateEnds);
                let what =
                    if renews { "a certificate expires soon, and the restart that renews it" } else { "its repair" };
                let why = blocker.as_deref().unwrap_or("the fleet process has given no reason");
                self.with_repair(format!("{what} is waiting for a fleet slot: {why}")).with_step(
                    "`zeta-bft fleet` shows what is in the way. To restart without a slot, run `zeta-bft fleet override \
                     --reason TEXT`.",
                )
            }
            Next::Runbook if facts.health.is_up() || progress::is_under_way(scene.subject) => self,
            Next::Runbook => {
                let coming = progress::repair(&scene.site.runbooks, scene.subject);
                self.with_repair(coming.unwrap_or_else(|| "a runbook is being chosen".to_owned()))
                    .with_step(progress::wait_for_result(name.as_str()))
            }
            Next::RunbookApproval { names, because } => self.with_offer(scene, names, because.as_deref()),
            Next::Paused { by, outlook } => self.with_pause(scene, *by, *outlook),
            Next::NoRepair(obstacle) => obstacles::describe(self, scene, obstacle),
        }
    }

    fn without_repair(self, facts: &SubjectFacts) -> Self {
        if let Some(restarts) = facts.restarts.filter(|restarts| restarts.is_crash_loop) {
            return self.with_repair(format!("systemd has restarted it {} times", restarts.count));
        }
        if facts.health != (facts::Health::Stopped { is_own_stop: true }) || facts.is_held {
            return self;
        }

        self.adding_step("If it should stay down for over an hour, hold it or disable its unit.")
    }

    fn with_offer(self, scene: Scene<'_>, names: &[String], because: Option<&str>) -> Self {
        let runbooks = names.join(" or ");
        let because = because.map(|because| format!(". {because}")).unwrap_or_default();
        if scene.view.mode == Mode::Observe {
            return self.with_repair(format!("runbook {runbooks} applies, but this node is in observe mode{because}"));
        }

        let commands: Vec<_> = names.iter().map(|name| format!("`zeta-bft runbooks run {name}`")).collect();
        self.with_repair(format!("runbook {runbooks} needs approval{because}"))
            .with_step(format!("To approve, run {}. Add --dry-run to see the commands first.", commands.join(" or ")))
    }

    /// The view shows when the next attempt is due, but not whose it is, or why there is none.
    fn with_pause(self, scene: Scene<'_>, by: HeldBy, outlook: Outlook) -> Self {
        let why = if by == HeldBy::Budget { "the budget is spent" } else { "no repair step is left" };
        match outlook {
            Outlook::SystemdRestarts(_) => {
                self.with_repair(format!("repairs paused: {why}. systemd keeps restarting it"))
            }
            Outlook::NoBudget(limit) => {
                self.with_repair(format!("repairs paused: {why}. No restart is retried: {limit}"))
            }
            Outlook::Retry(_) if scene.subject.state != StateName::Held && scene.found.health != Health::Ok => {
                self.with_repair("restarts have not helped so far; another is being tried")
            }
            // The next step says what a person must do.
            Outlook::NeedsOperator if scene.found.health == Health::Failing => {
                self.with_repair(format!("repairs paused: {why}"))
            }
            Outlook::Retry(_) | Outlook::Refill(_) | Outlook::NeedsOperator => self,
        }
    }

    fn add_setback(&mut self, facts: &SubjectFacts, setback: &SetbackKind) {
        let subject = &facts.name;
        let event = match setback {
            SetbackKind::PageStep => "its ladder has reached a page step".to_owned(),
            // The unit's state says that.
            SetbackKind::Stopped => return,
            SetbackKind::Copied { outcome: Outcome::Ok, detail } => format!("its datastore was copied: {detail}"),
            SetbackKind::Copied { outcome: Outcome::Unconfirmed, detail } => {
                format!("its datastore may not have been copied: {detail}")
            }
            SetbackKind::Copied { detail, .. } => format!("copying its datastore failed: {detail}"),
            SetbackKind::RunbookFailed { name, why, undo } => {
                let result = match undo {
                    Undo::Done => "It was undone".to_owned(),
                    Undo::Skipped(because) => format!("It was not undone, because {because}"),
                    Undo::Interrupted(because) => {
                        format!("Its undo was interrupted, and is not run again because {because}")
                    }
                    Undo::Failed(error) => format!("Its undo failed, so {subject} is held: {error}"),
                };
                format!("runbook {name} did not help: {why}. {result}")
            }
        };
        self.repair = Some(self.repair.take().map_or(event.clone(), |repair| format!("{event}; {repair}")));

        if matches!(setback, SetbackKind::Copied { .. }) && !facts.health.is_up() {
            self.next_step = Some(RECOVER_DATASTORE.to_owned());
        }
    }

    fn with_repair(self, repair: impl Into<String>) -> Self {
        Self { repair: Some(repair.into()), ..self }
    }

    fn with_step(self, next_step: impl Into<String>) -> Self {
        Self { next_step: Some(next_step.into()), ..self }
    }

    fn adding_step(self, more: &str) -> Self {
        let next_step = self.next_step.as_ref().map_or(more.to_owned(), |step| format!("{step} {more}"));
        self.with_step(next_step)
    }
}

/// Whether there is no repair to describe: the subject is healthy, or an operator's hold or an unusable journal blocks
/// repairs. Those two causes are listed as separate problems.
pub(crate) fn is_idle(subject: &SubjectView) -> bool {
    subject.state == StateName::Healthy || (subject.held_by.is_some() && !subject.is_out_of_repairs())
}

fn attention(scene: Scene<'_>, facts: &SubjectFacts) -> Attention {
    let lacks_executor = scene.site.executor_down.is_some() && scene.found.health == Health::Failing;
    match (&facts.next, facts.health) {
        _ if facts.needs_person() || lacks_executor => Attention::Needed,
        _ if matches!(facts.plan, Some(Plan::Runbook { .. } | Plan::Restart { is_known_fix: true, .. })) => {
            Attention::NotYet
        }
        (Next::Runbook, _) => Attention::NotYet,
        (Next::Nothing | Next::Step | Next::Paused { .. }, health) if health.is_up() => Attention::NotNeeded,
        (Next::Step, _) => Attention::NotYet,
        (_, facts::Health::Stopped { .. }) => Attention::IfUnintended,
        _ => Attention::IfItLasts,
    }
}
