//! The faults of the gallery.

use super::example::{Example, START_MS};
use crate::problems::{Problem, Severity};
use crate::response::details::{K3sChange, QuorumFinding, RunDetails, SubjectDetails, TickDetails};
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::fixture::now;
use zeta_bft_core::protocol::evidence::FaultClass::{Broken, Crash, Environment, Hang, Operator, Unknown};
use zeta_bft_core::protocol::evidence::{DownCause, LastExit, Reason, RunResult, StopStage, UnitContext, UnitNote};
use zeta_bft_core::protocol::forecast::RestartObjection;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::roster::fixture::persona;
use zeta_bft_core::protocol::statement::StateName::{
    Acting, AwaitingApproval, Certified, Frozen, Healthy, Held, Settling, Suspect, Unconfirmed,
};
use zeta_bft_core::protocol::statement::{ActionKind, ActionOutcome, StateName};
use zeta_bft_core::protocol::types::{Rung, Timestamp};
use zeta_bft_core::protocol::view::{HeldBy, HoldStatus};
use zeta_bft_core::protocol::warden::facts::{
    AutoRestarts, NextAction, PlannedRepair, RepairObstacle, RestartBlocker, Restraint, RetryOutlook, Setback,
    SetbackKind, SubjectHealth, UndoResult, VoteStatus,
};
use zeta_bft_outages::BadSpells;
use zeta_bft_published::settings_note::{RestrictionExposure, SettingsDamage, SettingsNote, SettingsStage};

const LADDER: [&str; 4] = ["restart", "reset-failed", "reset-failed", "reset-failed"];

pub(super) fn all() -> impl Iterator<Item = (&'static str, Example)> {
    [of_ladder(), without_repair(), of_systemd(), of_probes(), of_personas(), of_k3s(), of_runbooks(), of_committee()]
        .into_iter()
        .flatten()
}

fn in_minutes(minutes: u64) -> Timestamp {
    now() + Duration::from_mins(minutes)
}

fn paused(by: HeldBy, outlook: RetryOutlook) -> NextAction {
    NextAction::Paused { by, outlook }
}

fn restrained(restraint: Restraint, exit: Option<LastExit>) -> NextAction {
    NextAction::NoRepair(RepairObstacle::Restrained { restraint, exit })
}

fn setback(kind: SetbackKind) -> impl FnOnce(&mut Example) {
    |it| it.facts.setbacks.push(Setback { serial: 1, at: now(), kind })
}

fn exit(line: &str) -> Option<RunDetails> {
    Some(RunDetails { exit_code: Some(1), error_line: Some(line.to_owned()), ..RunDetails::default() })
}

fn finding(cause: &str, advice: Option<&str>, seen: &str) -> Option<QuorumFinding> {
    let advice = advice.map(str::to_owned);
    Some(QuorumFinding {
        cause: cause.into(),
        advice,
        evidence_line: Some(seen.into()),
        is_fault: true,
        has_rule: true,
    })
}

pub(super) fn crashed() -> Example {
    let failed_run = exit("fatal: cannot connect to db:5432");
    Example::failing("shop", Crash, Reason::Exited)
        .with_details(SubjectDetails { failed_run, ..SubjectDetails::default() })
}

fn hung() -> Example {
    Example::failing("otto", Hang, Reason::PingSilent)
}

fn unanswered(seen: &str) -> Example {
    let finding = finding("The probe fails", None, seen);
    let probe_command = Some("curl -i http://127.0.0.1:8080/health".to_owned());
    let details =
        SubjectDetails { finding, probed_run: Some(RunDetails::default()), probe_command, ..SubjectDetails::default() };
    Example::failing("shop", Broken, Reason::ProbeFailed).with_details(details)
}

fn failed_ticks(line: &str) -> SubjectDetails {
    let ticks = TickDetails {
        last_good_age_ms: Some(180_000),
        has_last_failed: Some(true),
        failure: exit(line),
        ..TickDetails::default()
    };
    SubjectDetails { ticks: Some(ticks), ..SubjectDetails::default() }
}

fn blocked(reason: Reason, line: &str) -> Example {
    let next = NextAction::NoRepair(RepairObstacle::Environment { reason: Some(reason), stays_down: false });
    Example::failing("otto", Environment, reason).next(Healthy, next).with_details(failed_ticks(line))
}

pub(super) fn logged_out() -> Example {
    blocked(Reason::Auth, "Not logged in · Please run /login")
}

fn lost_services(plan: PlannedRepair) -> Example {
    let finding = finding("Services do not work", Some("Check the node's iptables rules."), "10.43.0.1:443: timed out");
    Example::failing("k3s", Unknown, Reason::WantsHuman)
        .next(Healthy, NextAction::NoRepair(RepairObstacle::NoStep(Reason::WantsHuman)))
        .with_details(SubjectDetails { finding, ..SubjectDetails::default() })
        .with(|it| it.facts.planned_repair = Some(plan))
}

/// A fault of k3s in observe mode. Without a `plan`, act mode would not restart it either.
pub(super) fn observed_k3s(plan: Option<PlannedRepair>) -> Example {
    let finding = finding("Pods have lost their bridge", Some("Run `k3s-killall.sh`."), "veth1 is no longer on cni0");
    let lost_bridge = Example::failing("k3s", Unknown, Reason::WantsHuman)
        .next(Healthy, NextAction::NoRepair(RepairObstacle::NoStep(Reason::WantsHuman)))
        .with_details(SubjectDetails { finding, ..SubjectDetails::default() });
    plan.map_or(lost_bridge, lost_services).with(|it| it.policy.mode = Mode::Observe)
}

fn of_ladder() -> Vec<(&'static str, Example)> {
    let cool_down = |it: &mut Example| it.facts.cool_down_left = Duration::from_secs(220);
    let deadline = |it: &mut Example| it.status.deadline = Some(now() + Duration::from_secs(30));
    let retry = paused(HeldBy::Ladder, RetryOutlook::Retry(in_minutes(2)));
    let node_limit = paused(HeldBy::Budget, RetryOutlook::NoBudget(BudgetSpent::Node { spent: 10, per_day: 10 }));
    let looping = AutoRestarts { count: 21, latest: Some(now()), is_crash_loop: true };

    vec![
        ("The first repair waits for a cool-down", crashed().next(Certified, NextAction::Step).with(cool_down)),
        (
            "Repairs have failed, and another follows",
            crashed().next(Certified, NextAction::Step).after(&LADDER[..2]).with(cool_down),
        ),
        ("A step is running", crashed().next(Acting, NextAction::Step).with(deadline)),
        ("A step is being judged", hung().next(Settling, NextAction::Step).after(&["restart"]).with(deadline)),
        ("The ladder is spent, and retries follow", crashed().next(Held, retry.clone()).after(&LADDER)),
        (
            "Retries follow, and the ladder has a step that needs approval",
            crashed().next(Held, retry).after(&LADDER).with(|it| it.facts.has_approval_step = true),
        ),
        (
            "The service has died after each of five repairs",
            crashed()
                .next(Held, paused(HeldBy::Budget, RetryOutlook::Refill(in_minutes(50))))
                .after(&["restart"; 5])
                .with(|it| it.earlier = Some(BadSpells { since_ms: START_MS - 480_000, down_ms: 150_000 })),
        ),
        (
            "The node's daily limit is reached",
            crashed().next(Held, node_limit).after(&["restart"]).with(|it| it.facts.is_at_shared_limit = true),
        ),
        (
            "systemd goes on restarting it",
            crashed().next(Held, paused(HeldBy::Ladder, RetryOutlook::SystemdRestarts(now()))).after(&LADDER),
        ),
        (
            "A crash loop",
            Example::failing("shop", Crash, Reason::AutoRestart)
                .with_details(crashed().details)
                .with(|it| it.facts.restarts = Some(looping)),
        ),
        ("A step needs approval", crashed().next(AwaitingApproval, NextAction::Approval(Rung(0)))),
        (
            "The ladder has a page step",
            crashed().next(Certified, NextAction::Step).after(&["restart"]).with(setback(SetbackKind::PageStep)),
        ),
        (
            "A step has stopped it",
            Example::failing("shop", Operator, Reason::Stopped)
                .next(StateName::Operator, NextAction::NoRepair(RepairObstacle::StoppedByStep(ActionKind::Stop)))
                .after(&["restart", "stop"])
                .with(|it| it.facts.health = SubjectHealth::Stopped { is_own_stop: true }),
        ),
        (
            "No quorum confirms a repair",
            Example::working("shop").next(Unconfirmed, NextAction::Unconfirmed).after(&["restart"]),
        ),
    ]
}

fn of_systemd() -> Vec<(&'static str, Example)> {
    let noted = |note| {
        |it: &mut Example| {
            it.facts.runs.update_from_context(&UnitContext { note: Some(note), ..UnitContext::default() })
        }
    };
    let stopping = |stage, until| {
        let example =
            Example::failing("shop", Unknown, Reason::Stopping).with(|it| it.facts.health = SubjectHealth::Unproven);
        example.with(noted(UnitNote::SlowStop { stage, until }))
    };
    let ended = |reason, note| {
        let retried = paused(HeldBy::Ladder, RetryOutlook::Retry(in_minutes(1)));
        Example::failing("shop", Crash, reason).next(Held, retried).after(&LADDER[..2]).with(noted(note))
    };

    vec![
        ("At its start limit", ended(Reason::StartLimit, UnitNote::Failed(RunResult::StartLimitHit))),
        ("Out of memory", ended(Reason::Killed, UnitNote::Failed(RunResult::OomKill))),
        ("A result of a newer systemd", ended(Reason::Exited, UnitNote::Unknown("Result=new-name".into()))),
        ("A stop that waits for its timeout", stopping(StopStage::ExecStop, Some(in_minutes(55)))),
        ("A stop without a timeout", stopping(StopStage::Signalled, None)),
        ("A process that survives SIGKILL", stopping(StopStage::Killed, Some(in_minutes(1)))),
    ]
}

fn without_repair() -> Vec<(&'static str, Example)> {
    let none = NextAction::NoRepair;
    let exit = Some(LastExit::Code(1));
    let left_down = RepairObstacle::LeftDown {
        cause: Some(DownCause::FailureOf("db.service".into())),
        is_job: false,
        is_forgotten: false,
    };
    let step_hangs = RepairObstacle::StepHangs { step: ActionKind::Restart, class: Crash, is_stopping: false };
    let start_executor = "To allow repairs again, run `systemctl start zeta-bft-hand.socket`.";
    let executor = Problem::new(Cause::ExecutorDown, Severity::Error, "the executor is stopped", start_executor);

    vec![
        (
            "Observe mode",
            crashed()
                .next(Certified, none(RepairObstacle::ObserveMode { is_confirmed: true }))
                .with(|it| it.policy.mode = Mode::Observe),
        ),
        ("The fleet is on hold", crashed().next(Healthy, none(RepairObstacle::FleetHold))),
        (
            "The executor is stopped",
            crashed()
                .next(Certified, none(RepairObstacle::NoExecutor("connection refused".into())))
                .with(|it| it.others.push(executor)),
        ),
        ("Repairs were aborted", crashed().next(Suspect, none(RepairObstacle::Aborted))),
        (
            "A restart would start a stopped unit",
            crashed().next(Healthy, restrained(Restraint::NeedsStopped("db.service".into()), exit)),
        ),
        ("The unit forbids a restart", crashed().next(Healthy, restrained(Restraint::PreventsRestart, exit))),
        ("A timer's job has failed", crashed().next(Healthy, restrained(Restraint::TimerJob, exit))),
        (
            "A unit that it requires has failed",
            Example::failing("shop", Operator, Reason::Dependency).next(StateName::Operator, none(left_down)),
        ),
        (
            "The unit does not exist",
            Example::failing("shop", Operator, Reason::NotFound)
                .next(StateName::Operator, none(RepairObstacle::UnitNotFound)),
        ),
        (
            "A step's job hangs",
            Example::failing("shop", Unknown, Reason::JobPending)
                .next(Acting, none(step_hangs))
                .with(|it| it.facts.is_fault_past = true),
        ),
        ("The host is in doubt", hung().next(Frozen, none(RepairObstacle::Freeze))),
    ]
}

fn of_probes() -> Vec<(&'static str, Example)> {
    let unavailable = || unanswered("status 503").next(Healthy, restrained(Restraint::AnswersWithError, None));
    let slow_start = restrained(Restraint::SlowStart { until: in_minutes(5) }, None);

    vec![
        ("The probe gets 503", unavailable()),
        (
            "The probe gets 503 for 45 s of every minute",
            unavailable().with(|it| it.earlier = Some(BadSpells { since_ms: START_MS - 540_000, down_ms: 405_000 })),
        ),
        ("The probe has not passed since the start", unanswered("Connection refused").next(Healthy, slow_start)),
        ("The host is too busy", unanswered("timed out").next(Frozen, NextAction::NoRepair(RepairObstacle::Starved))),
    ]
}

fn of_personas() -> Vec<(&'static str, Example)> {
    let halt = SettingsNote {
        files: ".claude/settings.json".into(),
        damage: SettingsDamage::Syntax,
        stage: SettingsStage::MayLoosen,
        exposure: Some(RestrictionExposure::Halted),
    };
    let halted = blocked(Reason::Setup, &halt.to_string()).with(|it| {
        let problem = crate::problems::wrappers::settings_problem(&persona("otto"), &halt, None);
        it.details.settings_advice = problem.next_step;
        it.details.notes.settings.push(halt);
    });
    let failing = Example::failing("otto", Broken, Reason::TickFailed).with_details(failed_ticks("Cannot find module"));
    let gone = Example::failing("otto", Broken, Reason::TickNotStarted)
        .with_details(failed_ticks("cannot start claude: No such file or directory (os error 2)"));

    vec![
        ("A persona has deleted its home", gone.next(Held, paused(HeldBy::Ladder, RetryOutlook::NeedsOperator))),
        ("A persona is logged out", logged_out()),
        ("A persona's quota is used up", blocked(Reason::Quota, "You have hit your usage limit")),
        ("A vendor's API fails", blocked(Reason::VendorDown, "API Error: 529 Overloaded")),
        ("A tick prints ENOSPC", blocked(Reason::DiskFull, "ENOSPC: System limit for number of file watchers reached")),
        (
            "A tick prints ENOSPC, and its wrapper finds a full disk",
            blocked(Reason::DiskFull, "ENOSPC: no space left on device")
                .with(|it| it.details.notes.is_disk_full = true),
        ),
        ("A tick's connection is refused", blocked(Reason::NetworkDown, "psql: error: Connection refused")),
        ("A persona is halted for its settings", halted),
        (
            "A persona's ticks fail after every step",
            failing.next(Held, paused(HeldBy::Ladder, RetryOutlook::NeedsOperator)).after(&["restart"]),
        ),
    ]
}

fn of_k3s() -> Vec<(&'static str, Example)> {
    let blocked = |blocker| lost_services(PlannedRepair::Blocked(blocker));
    let budget = BudgetSpent::Subject { capacity: 2, refill: Duration::from_hours(1) };

    let edit = SubjectDetails {
        finding: finding("config.yaml does not parse", Some("Correct it."), "yaml: line 3: did not find expected ']'"),
        change: Some(K3sChange { what: "config.yaml, 2 min ago".into(), way_back: "Undo that edit.".into() }),
        ..SubjectDetails::default()
    };
    let bad_edit = Example::failing("k3s", Environment, Reason::Setup)
        .next(
            Healthy,
            NextAction::NoRepair(RepairObstacle::Environment { reason: Some(Reason::Setup), stays_down: false }),
        )
        .with_details(edit)
        .with(|it| {
            it.facts.planned_repair =
                Some(PlannedRepair::Runbook { name: "roll-back-config".into(), at: in_minutes(9) })
        });

    let damage = finding("The datastore is damaged", Some("Restore a snapshot."), "database disk image is malformed");
    let copied = Example::failing("k3s", Operator, Reason::Stopped)
        .next(StateName::Operator, NextAction::NoRepair(RepairObstacle::StoppedByStep(ActionKind::CopyAside)))
        .with_details(SubjectDetails { finding: damage, is_datastore_damaged: true, ..SubjectDetails::default() })
        .after(&["copy-aside"])
        .with(setback(SetbackKind::Copied { outcome: ActionOutcome::Ok, detail: "server/db.aside-1".into() }))
        .with(|it| it.facts.health = SubjectHealth::Stopped { is_own_stop: true });

    let doubted = Example::failing("k3s", Unknown, Reason::CannotSee)
        .with_details(blocked(RestartBlocker::Ladder).details)
        .with(|it| it.facts.health = SubjectHealth::Unproven);

    let waiting = finding("k3s is starting", Some("Check the server's address."), "dial tcp: no route to host");
    let starting = Example::failing("k3s", Unknown, Reason::JobPending)
        .with_details(SubjectDetails { finding: waiting, ..SubjectDetails::default() })
        .with(|it| it.facts.health = SubjectHealth::Unproven);

    let slot = || NextAction::Slot { blocker: Some("node-2 has the slot".into()) };
    vec![
        (
            "A trial restart is planned",
            lost_services(PlannedRepair::Restart { at: in_minutes(4), is_known_fix: false }),
        ),
        ("Only the budget prevents the trial restart", blocked(RestartBlocker::Budget(budget))),
        ("The fault is back soon after its restart", blocked(RestartBlocker::RestartUsed)),
        ("The agents object to the trial restart", blocked(RestartBlocker::AgentsObject(RestartObjection::Edited))),
        ("Services failed briefly, and each probe since is doubtful", doubted),
        ("A start does not finish", starting),
        ("A runbook is planned", bad_edit),
        ("The datastore was copied", copied),
        (
            "The restart waits for a fleet slot",
            Example::failing("k3s", Broken, Reason::ProbeFailed).next(Certified, slot()),
        ),
        (
            "A renewal waits for a fleet slot",
            Example::failing("k3s", Broken, Reason::CertificateEnds).next(Certified, slot()),
        ),
    ]
}

fn of_runbooks() -> Vec<(&'static str, Example)> {
    let spent = || crashed().next(Held, paused(HeldBy::Ladder, RetryOutlook::Retry(in_minutes(2)))).after(&LADDER);
    let failed = |undo| SetbackKind::RunbookFailed { name: "clear-lock".into(), why: "shop still fails".into(), undo };
    let held = crashed().next(Held, NextAction::NoRepair(RepairObstacle::Hold)).after(&LADDER).with(|it| {
        let hold = HoldStatus { subject: Some(it.facts.name.clone()), uid: 0, reason: String::new(), until: None };
        it.view.holds.push(hold);
        it.status.held_by = Some(HeldBy::Operator);
        it.facts.is_held = true;
    });
    let offer = NextAction::RunbookApproval { names: vec!["clear-lock".into()], because: None, quoted: "".into() };

    vec![
        ("A runbook is being chosen", crashed().next(Held, NextAction::Runbook).after(&LADDER)),
        ("A runbook needs approval", crashed().next(Held, offer).after(&LADDER)),
        ("A runbook did not help", spent().with(setback(failed(UndoResult::Done)))),
        ("A runbook's undo failed", held.with(setback(failed(UndoResult::Failed("\"exit status 2\"".into()))))),
    ]
}

fn of_committee() -> Vec<(&'static str, Example)> {
    let votes = |lacks_voters| NextAction::Votes { delay: Duration::ZERO, lacks_voters };
    let without_agents = |it: &mut Example| {
        it.view.personas[0].live = false;
        it.view.personas[2].live = false;
        it.view.vendors_live = 1;
        it.status.margin = -1;
    };
    let disputed = |it: &mut Example| {
        it.status.verdicts[0].1 = Example::working("otto").status.verdicts.remove(0).1;
        it.facts.is_fault_past = true;
    };
    let silent = |it: &mut Example| {
        it.view.personas[1].live = false;
        it.view.personas[1].heartbeat_at = Some(now() - Duration::from_mins(1));
        it.facts.vote = Some(VoteStatus::Missing);
    };
    let quarantined = |it: &mut Example| {
        it.view.personas[1].quarantined = true;
        it.facts.vote = Some(VoteStatus::Quarantined);
    };
    let none = NextAction::NoRepair;

    vec![
        ("Too few agents can vote", crashed().next(Suspect, votes(true)).with(without_agents)),
        (
            "Too few agents can vote on a retry",
            crashed()
                .next(Held, paused(HeldBy::Ladder, RetryOutlook::Retry(now())))
                .after(&LADDER)
                .with(without_agents),
        ),
        ("The agents disagree", hung().next(Suspect, votes(false)).with(disputed)),
        ("It answers only the warden", hung().next(Suspect, none(RepairObstacle::Unheard))),
        ("The warden has refused its connection", hung().next(Suspect, none(RepairObstacle::ConnectionRefused))),
        ("Its CPU time cannot be read", hung().next(Suspect, none(RepairObstacle::CpuTimeUnknown))),
        ("An agent does not vote", Example::working("otto/agent").with(silent)),
        ("An agent has signed conflicting statements", Example::working("otto/agent").with(quarantined)),
    ]
}
