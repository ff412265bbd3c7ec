//! Decides whether damaged settings or an update of the CLI explain a tick's result, and changes the result to say so.

use super::rollback::{Blame, Evidence, TickResult};
use super::tick::{Finished, TickLoop};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::markers::{Cli, CliReport as _};
use zeta_bft_harness::{Ended, Reading, Report, configured_patterns, reading};
use zeta_bft_status::settings_note::Damage;

impl TickLoop {
    pub async fn apply_trial(&mut self, finished: &mut Finished) {
        let evidence = self.evidence(finished);
        let blame = self.keeper.settings.after_tick(finished.result_for_settings(evidence)).await;
        let note = blame.and_then(|_| self.keeper.settings.damage_note());

        // No release works with damaged settings. But a bad release may reject settings that are sound.
        let excuses_update = blame.is_some() && note.as_ref().is_none_or(|note| note.damage != Damage::Rejected);
        let evidence = if excuses_update { Evidence::Unrelated } else { evidence };
        let evidence = self.keeper.weigh_tools(evidence, finished.tools);
        let blames_update = self.keeper.after_tick(evidence);

        // A hook's failure looks like a denied tool, whose error line would advise wider permissions.
        if let Some(note) = note.filter(|note| note.damage == Damage::Hook || finished.report.error_line.is_none()) {
            finished.report.error_line = Some(note.to_string());
        }

        match (blame, evidence) {
            (Some(Blame::Restorable), _) => finished.ask_for_rollback(Reason::TickFailed),
            (_, Evidence::Suspect(reason)) if blames_update => {
                let calls = if finished.tools.all.all_failed() { "tool call" } else { "shell command" };
                let about_tools = format!("every {calls} failed, and none has worked since the update");
                finished.report.error_line.get_or_insert(about_tools);
                finished.ask_for_rollback(reason);
            }
            (Some(Blame::NeedsOperator), _) => finished.reclassify(reading::environment(Reason::Setup)),
            (None, Evidence::Suspect(_)) => self.keeper.settings.count_unexplained_failure().await,
            (None, _) => {}
        }
    }

    /// Reports the `runs` that earlier wrappers did not survive as failed ticks of the update, in place of tick `number`.
    /// Another run would end this wrapper too, before the agents could vote for a rollback.
    pub fn report_fatal_runs(&mut self, number: u64, runs: u32) -> Finished {
        let error_line = format!("the wrapper was ended during each of the last {runs} runs of the updated CLI");
        let mut finished =
            Finished::without_run(number, Report::new(reading::broken(Reason::TickFailed), Some(error_line)));
        if self.keeper.after_tick(Evidence::Suspect(Reason::TickFailed)) {
            finished.ask_for_rollback(Reason::TickFailed);
        }

        self.progress.count_earlier_failures(runs - 1);
        finished
    }

    fn evidence(&self, Finished { end, report, ended, obstacle, .. }: &Finished) -> Evidence {
        // If a configured pattern matches the error, the cause is outside the CLI.
        let configured = configured_patterns(&self.config.settings.patterns);
        let is_explained = report.error_line.as_ref().is_some_and(|line| {
            configured.filter(|pattern| pattern.reason == end.reason).any(|pattern| pattern.regex.is_match(line))
        });

        if is_explained || obstacle.is_some() { Evidence::Unrelated } else { Evidence::of(report.reading, *ended) }
    }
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
