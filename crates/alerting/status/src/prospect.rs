//! Puts the protocol core's facts about one subject into words: what zeta-bft does next, and what would change that.
//!
//! Only the warden has these facts, so it lists the result with the subject's problem. It is one input of
//! [`respond`](crate::response::respond). The repair and the instruction come from the same case, so they agree.

mod ladder;
mod obstacles;
pub(crate) mod pending;
mod plan;
mod unit_note;

use crate::advice;
use crate::attention::Attention;
use crate::health::{Assessment, Health};
use crate::runbooks::progress;
use crate::site::Site;
use crate::span::Span;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::statement::{Outcome, StateName};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::facts::{self, Next, Plan, SetbackKind, SubjectFacts, Undo};
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::prospect::Instruction;
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

const RECOVER_DATASTORE: &str = "Recover the datastore, and only then start it.";
/// After this long, an outage that a repair has not ended asks for a person if it lasts.
const PATIENCE: Duration = Duration::from_mins(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prospect {
    pub(crate) explanation: Option<Explanation>,
    /// The next repair and its time, or why there is none.
    pub(crate) repair: Option<String>,
    /// `None` without the core's facts.
    pub(crate) attention: Option<Attention>,
    /// What the operator can do about the repair.
    pub(crate) instruction: Option<Instruction>,
}

/// What is wrong, if the warden knows that better than the agents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Explanation {
    /// Words that follow the subject's name.
    pub(crate) text: String,
    /// Whether they give the unit's exit status or signal.
    pub(crate) has_exit: bool,
}

fn followed_by(instruction: Instruction, more: &str) -> Instruction {
    match instruction {
        Instruction::Only(text) => Instruction::Only(format!("{text} {more}")),
        Instruction::AfterCause(text) => Instruction::AfterCause(format!("{text} {more}")),
    }
}

/// One subject as the warden shows it.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'a> {
    pub(crate) view: &'a QuorumView,
    pub(crate) subject: &'a SubjectView,
    pub(crate) found: Assessment,
    pub(crate) site: &'a Site,
    pub(crate) span: Option<Span>,
    pub(crate) now: Timestamp,
    pub(crate) now_ms: u64,
}

impl Scene<'_> {
    /// Whether the subject has a fault that its ladder would repair.
    fn needs_repair(self) -> bool {
        self.found.health == Health::Failing && self.view.mode == Mode::Act
    }

    /// Whether it has failed after a repair within this span. The step that is being judged has not failed yet.
    fn has_failed_repair(self) -> bool {
        let Some((last, span)) = self.subject.last_action.as_ref().zip(self.span) else { return false };
        let is_in_span = zeta_bft_host::dates::unix_ms(&last.at).is_some_and(|at| at >= span.start_ms());
        let is_judged = matches!(self.subject.state, Known(StateName::Settling | StateName::Unconfirmed));
        let is_first = self.subject.rung == 0 && span.earlier.is_none();

        is_in_span && last.outcome != Outcome::Aborted && !(is_judged && is_first)
    }

    fn is_overdue(self) -> bool {
        self.has_failed_repair() && self.span.is_some_and(|span| span.length(self.now_ms) >= PATIENCE)
    }
}

impl Prospect {
    pub(crate) fn of(scene: Scene<'_>, facts: &SubjectFacts) -> Self {
        let Self { explanation, repair, instruction, .. } = match &facts.plan {
            Some(plan) if !matches!(facts.next, Next::Step | Next::Slot { .. } | Next::Votes { .. }) => {
                plan::course(scene, facts, plan)
            }
            _ => unit_note::restarting_agent(scene, facts)
                .or_else(|| unit_note::slow_stop(scene, facts))
                .or_else(|| unit_note::pending_job(scene, facts))
                .unwrap_or_else(|| course(scene, facts)),
        };

        let is_copied = facts.setbacks.iter().any(|it| matches!(it.kind, SetbackKind::Copied { .. }));
        let instruction = if is_copied && !facts.health.is_up() {
            Some(Instruction::Only(RECOVER_DATASTORE.to_owned()))
        } else {
            first_instruction(scene, instruction)
        };
        let instruction = remarks(facts).fold(instruction, |instruction, remark| {
            Some(instruction.map_or(Instruction::AfterCause(remark.clone()), |it| followed_by(it, &remark)))
        });

        let events = facts.setbacks.iter().rev().filter_map(|setback| event(facts, &setback.kind));
        let repair = events.chain(repair).reduce(|all, next| format!("{all}; {next}"));
        Self { explanation, repair, attention: Some(attention(scene, facts)), instruction }
    }

    /// What the view alone shows, for a subject that the warden has not listed with its prospect.
    pub fn of_view(view: &QuorumView, subject: &SubjectView, site: &Site) -> Self {
        let found = crate::health::assess(view, subject);
        let scene = Scene { view, subject, found, site, span: None, now: Timestamp::ZERO, now_ms: 0 };
        let prospect = ladder::of_view(scene);
        Self { instruction: first_instruction(scene, prospect.instruction), ..prospect }
    }

    fn repair(repair: impl Into<String>) -> Self {
        Self { repair: Some(repair.into()), ..Self::default() }
    }

    fn only(self, step: impl Into<String>) -> Self {
        Self { instruction: Some(Instruction::Only(step.into())), ..self }
    }

    fn after_cause(self, step: impl Into<Option<String>>) -> Self {
        Self { instruction: step.into().map(Instruction::AfterCause), ..self }
    }
}

fn course(scene: Scene<'_>, facts: &SubjectFacts) -> Prospect {
    let name = &facts.name;
    match &facts.next {
        Next::Nothing => without_repair(scene, facts),
        Next::Step => ladder::step(scene, facts.cool_down_left),
        Next::Approval(_) => ladder::approval(scene),
        Next::Paused { by, outlook } => ladder::pause(scene, facts, *by, *outlook),
        Next::Votes { lacks_voters: true, .. } => ladder::state(scene),
        Next::Votes { .. } => ladder::state(scene).only(format!(
            "If this lasts, repair it yourself. Compare the agents' reports in `zeta-bft explain {name}`."
        )),
        Next::Unconfirmed => {
            ladder::state(scene).only(format!("See the agents' reports in `zeta-bft explain {name}`."))
        }
        Next::Slot { blocker } => {
            let renews = facts.fault.is_some_and(|fault| fault.reason == Reason::CertificateEnds);
            let what = if renews { "a certificate expires soon, and the restart that renews it" } else { "its repair" };
            let why = blocker.as_deref().unwrap_or("the fleet process has given no reason");
            Prospect::repair(format!("{what} is waiting for a fleet slot: {why}"))
                .only("See `zeta-bft fleet`. To restart without a slot, run `zeta-bft fleet override --reason TEXT`.")
        }
        Next::Runbook if facts.health.is_up() || progress::is_under_way(scene.subject) => ladder::state(scene),
        Next::Runbook => {
            let coming = progress::repair(&scene.site.runbooks, scene.subject);
            Prospect::repair(coming.unwrap_or_else(|| "a runbook is being chosen".to_owned()))
                .only(progress::follow(name.as_str()))
        }
        Next::RunbookApproval { names, because } => offer(scene, names, because.as_deref()),
        Next::NoRepair(obstacle) => obstacles::course(scene, obstacle),
    }
}

fn without_repair(scene: Scene<'_>, facts: &SubjectFacts) -> Prospect {
    if let Some(restarts) = facts.restarts.filter(|restarts| restarts.is_crash_loop) {
        return Prospect::repair(format!("systemd has restarted it {} times", restarts.count));
    }

    let is_own_stop = facts.health == (facts::Health::Stopped { is_own_stop: true }) && !facts.is_held;
    let keep_down = is_own_stop.then(|| "If it should stay down for over an hour, hold it or disable its unit.".into());
    ladder::state(scene).after_cause(keep_down)
}

fn offer(scene: Scene<'_>, names: &[String], because: Option<&str>) -> Prospect {
    let runbooks = names.join(" or ");
    let because = because.map(|because| format!(". {because}")).unwrap_or_default();
    if scene.view.mode == Mode::Observe {
        return Prospect::repair(format!("runbook {runbooks} applies, but this node is in observe mode{because}"));
    }

    let commands: Vec<_> = names.iter().map(|name| format!("`zeta-bft runbooks run {name}`")).collect();
    Prospect::repair(format!("runbook {runbooks} needs approval{because}"))
        .only(format!("To approve, run {}. Add --dry-run to see the commands first.", commands.join(" or ")))
}

/// A runbook, a hold and the journal come before an instruction about the ladder, which would have no effect.
fn first_instruction(scene: Scene<'_>, of_course: Option<Instruction>) -> Option<Instruction> {
    let Scene { view, subject, site, .. } = scene;
    if let Some(Instruction::Only(_)) = of_course {
        return of_course;
    }
    if let Some(step) = progress::next_step(&site.runbooks, view, subject) {
        return Some(Instruction::Only(step));
    }

    match subject.held_by {
        Some(Known(HeldBy::Journal)) if scene.needs_repair() => {
            Some(Instruction::Only("Run `zeta-bft status` for the journal's recovery steps.".to_owned()))
        }
        Some(Known(HeldBy::Operator)) if scene.needs_repair() => {
            let holds = view.holds.iter().filter(|hold| hold.subject.as_ref().is_none_or(|held| *held == subject.name));
            let commands = Vec::from_iter(holds.map(advice::release_command)).join(" and ");
            Some(Instruction::AfterCause(format!("A hold prevents its repair. When the work is done, run {commands}.")))
        }
        _ => of_course,
    }
}

/// Sentences that end the next step, whatever else it says.
fn remarks(facts: &SubjectFacts) -> impl Iterator<Item = String> {
    let awaits_job = facts.runs.awaits_good_run() && facts.outage.is_some() && facts.needs_person();
    let has_failed_runbook = facts.setbacks.iter().any(|it| matches!(it.kind, SetbackKind::RunbookFailed { .. }));
    let remarks = [
        unit_note::remark(facts),
        awaits_job.then(|| "Only a successful run of the job closes its page; a reboot does not.".to_owned()),
        has_failed_runbook.then(|| format!("For the runbook's output, see `zeta-bft history {}`.", facts.name)),
    ];
    remarks.into_iter().flatten()
}

fn event(facts: &SubjectFacts, setback: &SetbackKind) -> Option<String> {
    Some(match setback {
        SetbackKind::PageStep => "its ladder has reached a page step".to_owned(),
        // The unit's state says that.
        SetbackKind::Stopped => return None,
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
                Undo::Failed(error) => format!("Its undo failed, so {} is held: {error}", facts.name),
            };
            format!("runbook {name} did not help: {why}. {result}")
        }
    })
}

fn attention(scene: Scene<'_>, facts: &SubjectFacts) -> Attention {
    match (&facts.next, facts.health) {
        _ if facts.needs_person() => Attention::Needed,
        _ if facts.plan.as_ref().is_some_and(Plan::is_known_fix) => Attention::NotYet,
        (Next::Runbook, _) => Attention::NotYet,
        (Next::Nothing | Next::Step | Next::Paused { .. }, health) if health.is_up() => Attention::NotNeeded,
        (Next::Step, _) if !scene.is_overdue() => Attention::NotYet,
        (_, facts::Health::Stopped { .. }) => Attention::IfUnintended,
        _ => Attention::IfItLasts,
    }
}
