//! Decides whether damaged settings, an update of the CLI or failing tools explain a tick's result, and changes the
//! result to say so.

use super::confirmation::Suspicion;
use super::failed_call::shorten;
use super::rollback::{Blame, Evidence, TickResult};
use super::tick::{Finished, Job, TickLoop};
use super::tool_watch::{FAILED_TICKS, Verdict};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_core::protocol::markers::{Cli, CliReport as _};
use zeta_bft_harness::{Ended, Reading, Report, ToolUse, configured_patterns, is_request_too_large, reading};
use zeta_bft_published::settings_note::Damage;
use zeta_bft_published::wrapper_notes::{Obstacle, Stage};

/// How much of an error line is kept when the names of changed files follow it.
const ERROR_CHARS: usize = 200;

/// The CLI and its settings when a tick began.
pub(super) struct Before {
    /// Identifies the CLI's program.
    program: Option<String>,
    /// Whether it is another program than in the last tick that worked.
    pub is_new_program: bool,
    settings_differed: bool,
    update: Option<Stage>,
}

/// What explains a tick's failure.
#[derive(Clone, Copy)]
enum Explanation {
    Settings { blame: Blame, is_certain: bool },
    Update(Reason),
    Nothing,
}

impl TickLoop {
    pub(super) async fn before(&self, job: &Job<'_>) -> Before {
        let program = crate::program::identify(job.argv, self.config.settings.working_dir.as_deref()).await;
        Before {
            is_new_program: self.good_program.is_some() && self.good_program != program,
            program,
            settings_differed: self.keeper.settings.has_changed(),
            update: self.keeper.note().map(|change| change.stage),
        }
    }

    pub(super) async fn assign_blame(&mut self, job: &Job<'_>, before: &Before, finished: &mut Finished) {
        let reported = finished.report.reading;
        let evidence = self.evidence(finished);
        let verdict = self.count_tools(job, finished, before.program.as_deref());
        if verdict == Verdict::Unknown && self.keeper.has_unproven_rollback() {
            // Only a failed call can show that a rollback did not help.
            self.tools.of(job.persona).forget_failure();
        }
        let tools_fail = self.block_for_tools(job.persona, finished);

        let explanation = self.explain(finished, evidence, verdict, tools_fail).await;
        self.tools.of(job.persona).note_settings(before.settings_differed, self.keeper.settings.has_changed());
        let tools_suspect_change = self.tools_fail_since_change(job, before);

        match explanation {
            Explanation::Settings { blame: Blame::Restorable, .. } => finished.ask_for_rollback(Reason::TickFailed),
            Explanation::Settings { blame: Blame::NeedsOperator, .. } => {
                finished.reclassify(reading::environment(Reason::Setup));
            }
            Explanation::Update(reason) => finished.ask_for_rollback(reason),
            Explanation::Nothing if tools_fail && tools_suspect_change => {
                finished.reclassify(reading::broken(Reason::TickFailed));
            }
            Explanation::Nothing => self.block_unproven_recovery(job.persona, verdict, finished),
        }

        let is_broken = finished.end.fault == Some(FaultClass::Broken);
        if tools_fail && is_broken {
            // The earlier ticks of the series were reported as good.
            self.progress.count_earlier_failures(FAILED_TICKS - 1);
        }
        if finished.end.reason == Reason::Setup
            && finished.report.error_line.as_deref().is_some_and(is_request_too_large)
        {
            self.obstacle.get_or_insert(Obstacle::RequestTooLarge);
        }

        let suspicion = match explanation {
            Explanation::Settings { is_certain: true, .. } if is_broken => Some(Suspicion::Certain),
            Explanation::Settings { .. } => is_broken.then_some(Suspicion::Possible),
            // A release that has worked is no likelier a cause than the vendor.
            _ if matches!(before.update, Some(Stage::OnTrial { good_ticks: 1.., .. })) => None,
            Explanation::Update(_) => Some(suspicion_of(reported, finished.ended)),
            Explanation::Nothing if tools_fail => None,
            Explanation::Nothing if is_broken && before.is_new_program => Some(suspicion_of(reported, finished.ended)),
            Explanation::Nothing => (verdict == Verdict::Fail && tools_suspect_change).then_some(Suspicion::Possible),
        };
        finished.confirm_in = suspicion.and_then(|suspicion| self.confirmation.wait(suspicion, finished.end.duration));

        if finished.end.fault.is_none() && !self.tools.of(job.persona).is_failing() {
            self.confirmation.reset();
            self.good_program.clone_from(&before.program);
        }
    }

    /// Counts the tick in the trials of the settings and of the CLI, and completes its error line.
    async fn explain(
        &mut self,
        finished: &mut Finished,
        evidence: Evidence,
        verdict: Verdict,
        tools_fail: bool,
    ) -> Explanation {
        let settings = &mut self.keeper.settings;
        let only_reads_work = verdict == Verdict::Fail && finished.tools.all.any_worked();
        settings.note_tools(if only_reads_work { ToolUse::default() } else { finished.tools });
        let result = if tools_fail { TickResult::NoWork } else { finished.result_for_settings(evidence) };
        let blame = settings.after_tick(result).await;
        let note = blame.and_then(|_| settings.damage_note());

        // No release works with damaged settings. But a bad release may reject settings that are sound.
        let excuses_update = blame.is_some() && note.as_ref().is_none_or(|note| note.damage != Damage::Rejected);
        let evidence = if excuses_update { Evidence::Unrelated } else { evidence };
        let evidence = match self.keeper.weigh_tools(evidence, finished.tools) {
            Evidence::Good if tools_fail => Evidence::Unrelated,
            evidence => evidence,
        };
        let blames_update = self.keeper.after_tick(evidence, finished.report.error_line.as_deref());

        // A hook's failure looks like a denied tool, whose error line would advise wider permissions.
        let misleads = |damage| damage == Damage::Hook && !tools_fail;
        if let Some(note) = note.filter(|note| misleads(note.damage) || finished.report.error_line.is_none()) {
            finished.report.error_line = Some(note.to_string());
        }

        match (blame, evidence) {
            (Some(blame @ Blame::Restorable), _) => Explanation::Settings { blame, is_certain: true },
            (_, Evidence::Suspect(reason)) if blames_update => {
                let calls = if finished.tools.all.all_failed() { "tool call" } else { "shell command" };
                let call = finished.failed_call.as_ref().map(|call| format!(": {call}")).unwrap_or_default();
                let about_tools = format!("every {calls} failed, and none has worked since the update{call}");
                finished.report.error_line.get_or_insert(about_tools);
                Explanation::Update(reason)
            }
            (Some(blame), _) => Explanation::Settings { blame, is_certain: true },
            (None, Evidence::Suspect(_)) if finished.end.fault.is_some() => self.suspect_settings(finished).await,
            (None, _) if tools_fail || self.may_have_wrong_address(finished) => self.suspect_settings(finished).await,
            (None, _) => Explanation::Nothing,
        }
    }

    /// Handles a failure whose error names no damage.
    async fn suspect_settings(&mut self, finished: &mut Finished) -> Explanation {
        let blame = self.keeper.settings.blame_own_changes().await;
        if let Some((line, files)) = finished.report.error_line.as_mut().zip(self.keeper.settings.changed_files()) {
            *line = format!("{}; {files}", shorten(line, ERROR_CHARS));
        }
        blame.map_or(Explanation::Nothing, |blame| Explanation::Settings { blame, is_certain: false })
    }

    /// Whether tools fail since a change of the CLI or its settings that no rollback has tested yet.
    fn tools_fail_since_change(&mut self, job: &Job<'_>, before: &Before) -> bool {
        let watch = self.tools.of(job.persona);
        if matches!(before.update, Some(Stage::RolledBack { .. } | Stage::OldFailsToo { .. })) {
            watch.accept_program(before.program.as_deref());
        }

        let settings = &self.keeper.settings;
        let has_new_settings = settings.has_changed() && settings.notice().is_none();
        watch.is_failing() && (has_new_settings || watch.is_new_program(before.program.as_deref()))
    }

    /// Reports the `runs` that earlier wrappers did not survive as failed ticks of the update, in place of tick `number`.
    /// Another run would end this wrapper too, before the agents could vote for a rollback.
    pub fn report_fatal_runs(&mut self, number: u64, runs: u32) -> Finished {
        let error_line = format!("the wrapper was ended during each of the last {runs} runs of the updated CLI");
        let mut finished =
            Finished::without_run(number, Report::new(reading::broken(Reason::TickFailed), Some(error_line)));
        if self.keeper.after_tick(Evidence::Suspect(Reason::TickFailed), finished.report.error_line.as_deref()) {
            finished.ask_for_rollback(Reason::TickFailed);
        }

        self.progress.count_earlier_failures(runs - 1);
        finished
    }

    fn evidence(&self, finished: &Finished) -> Evidence {
        if self.has_known_cause(finished) {
            return Evidence::Unrelated;
        }
        Evidence::of(finished.report.reading, finished.ended)
    }

    fn may_have_wrong_address(&self, finished: &Finished) -> bool {
        finished.end.reason == Reason::NetworkDown && !self.has_known_cause(finished)
    }

    /// Whether an obstacle or a configured pattern shows that the cause is outside the CLI.
    fn has_known_cause(&self, Finished { end, report, obstacle, .. }: &Finished) -> bool {
        let configured = configured_patterns(&self.config.settings.patterns);
        let matches_pattern = report.error_line.as_ref().is_some_and(|line| {
            configured.filter(|pattern| pattern.reason == end.reason).any(|pattern| pattern.regex.is_match(line))
        });
        matches_pattern || obstacle.is_some()
    }
}

/// No vendor's fault makes a CLI crash, or keeps it from starting.
fn suspicion_of(reported: Reading, ended: Ended) -> Suspicion {
    let is_local = reported.reason == Reason::CliBroken || matches!(ended, Ended::Signalled(_) | Ended::NotStarted);
    if is_local { Suspicion::Certain } else { Suspicion::Possible }
}

impl Finished {
    fn result_for_settings(&self, evidence: Evidence) -> TickResult {
        let has_started = self.tool_calls.is_some() || !self.answer.is_empty();
        let line = self.report.error_line.clone().unwrap_or_default();

        match (evidence, self.ended) {
            (Evidence::Good, _) => TickResult::Good,
            (Evidence::Suspect(_), Ended::Exited(0)) if has_started => TickResult::NoWork,
            // The stderr of a CLI that got further may have harmless warnings about its settings.
            (Evidence::Suspect(_), Ended::Exited(_)) if !has_started => {
                TickResult::Failed(format!("{line}\n{}", self.stderr_end))
            }
            (Evidence::Suspect(_), _) => TickResult::Failed(line),
            // A CLI that ignores a damaged file also misses the key in it.
            _ if self.end.reason == Reason::Auth => TickResult::Failed(String::new()),
            _ => TickResult::Unrelated,
        }
    }

    fn ask_for_rollback(&mut self, reason: Reason) {
        self.reclassify(reading::broken(reason));
        self.end.set_cli(Cli::OnTrial);
    }

    pub(super) fn reclassify(&mut self, reading: Reading) {
        self.report.reading = reading;
        self.end.fault = reading.fault;
        self.end.reason = reading.reason;
        self.end.resume_at = reading.resume_at;
    }
}
