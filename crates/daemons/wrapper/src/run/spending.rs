//! Gives a tick's CLI what is left of the daily cost limit, and finds what the tick counts towards the limits.

use super::FinishedTick;
use crate::counts_file;
use crate::job::TickJob;
use crate::process::program::{self, ProgramFile};
use crate::process::whole_output;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_harness::budget::{self, RunSpending, TokenPrice};
use zeta_bft_harness::daily::{UsageCounts, today_utc};
use zeta_bft_harness::session_totals::SessionTotals;
use zeta_bft_harness::{Harness, question, reading, sessions};

const HELP_TIMEOUT: Duration = Duration::from_secs(15);

/// Passes the remaining daily budget to a tick's CLI, and works out what each run has cost.
#[derive(Default)]
pub(crate) struct CostTracker {
    /// The program whose help was last read, and the day. A launcher stays the same when its CLI is updated.
    help_read_for: Option<(String, u64)>,
    /// Whether that help lists the flag for a budget.
    help_lists_budget_flag: bool,
    /// The last price of each persona on each CLI. `None` until their file is read.
    prices: Option<BTreeMap<String, TokenPrice>>,
    /// What each resumed session has used so far. `None` until their file is read.
    totals: Option<SessionTotals>,
}

impl CostTracker {
    /// Adds what is left of today's cost limit to a preset's command, if its CLI takes a budget. Returns that budget in
    /// millionths of a dollar.
    pub(crate) async fn add_budget(&mut self, job: &mut TickJob) -> Option<u64> {
        let budget_micros = job.cost_left_micros?;
        if !job.is_preset {
            return None;
        }

        let cli = job.harness?;
        let flag = budget::addable_budget_flag(cli, &job.argv)?;
        let takes_budget = job.unless_stopped(self.takes_budget(job, cli, flag)).await?;
        if takes_budget != Some(true) {
            return None;
        }

        job.argv = sessions::insert_flags(cli, &job.argv, &budget::limit_arguments(flag, budget_micros));
        Some(budget_micros)
    }

    /// Whether `flag` can be added: the CLI's help lists it, and the operator does not pass it already. Returns `None`
    /// if the program is missing.
    async fn takes_budget(&mut self, job: &TickJob, cli: Harness, flag: &str) -> Option<bool> {
        let name = job.argv.first()?;
        // The operator's own flag may be in a shell script.
        let script = ProgramFile::find(name, job.working_dir()).await?;
        if script.commands_forwarding_arguments().any(|words| budget::addable_budget_flag(cli, &words).is_none()) {
            return Some(false);
        }

        let current = Some((program::fingerprint(&job.argv, job.working_dir()).await?, today_utc()));
        if current != self.help_read_for
            && let Some(help) =
                whole_output::read_stdout(&question::help_command(cli, name), job.working_dir(), HELP_TIMEOUT).await
        {
            self.help_read_for = current;
            self.help_lists_budget_flag = budget::is_flag_in_help(flag, &help);
        }
        Some(self.help_lists_budget_flag)
    }

    /// Sets the tick's own usage and its charge. A tick that ended at its `budget_micros` has not failed.
    pub(crate) async fn account_for_tick(
        &mut self,
        job: &TickJob,
        budget_micros: Option<u64>,
        finished: &mut FinishedTick,
    ) {
        let spent = RunSpending::from_capture(&finished.run.capture);
        let ends_at_budget = budget_micros.is_some_and(|budget_micros| spent.was_stopped_by_budget(budget_micros));
        let own_spending = self.spent_by_this_run(job, spent).await;
        finished.report.usage = own_spending.usage();
        finished.charge_micros = self.charge_micros(job, &own_spending, budget_micros).await;

        if ends_at_budget {
            tracing::warn!(persona = %job.persona, "the tick was cut short at the daily cost limit");
            finished.ends_at_cost_limit = true;
            finished.report.classification = reading::GOOD;
            finished.report.error_line = None;
        }

        // A broken CLI's help is unreliable, so it is read again before the next tick.
        if finished.report.classification.fault == Some(FaultClass::Broken) {
            self.help_read_for = None;
        }
    }

    /// What a run that the wrapper's stop has interrupted counts towards the limits.
    pub(crate) async fn account_for_interrupted_run(&mut self, job: &TickJob, spent: RunSpending) -> UsageCounts {
        let own_spending = self.spent_by_this_run(job, spent).await;
        // Pass no budget. A run of unknown cost is charged half of its budget, and a restart must not cost that much.
        UsageCounts::from_run(own_spending.usage(), self.charge_micros(job, &own_spending, None).await)
    }

    /// What this run alone has spent, at the configured price if its CLI reports no cost.
    async fn spent_by_this_run(&mut self, job: &TickJob, reported: RunSpending) -> RunSpending {
        let price = job.wrapper.token_price(job.persona.as_str());
        self.without_earlier_runs(job, reported).await.with_price(price)
    }

    /// A CLI may report the totals of a resumed session, which include earlier runs.
    async fn without_earlier_runs(&mut self, job: &TickJob, reported: RunSpending) -> RunSpending {
        let Some(cli) = job.harness.or_else(|| job.wrapper.settings.likely_cli()) else { return reported };
        let file = state_file(job, "sessions.json");
        let totals = self.totals.get_or_insert_with(|| counts_file::read_or_default(&file));

        let before = totals.clone();
        let own_spending = totals.subtract_earlier_runs(
            reported,
            cli.adapter().usage_reporting,
            sessions::relies_on_sessions(cli, &job.argv),
        );
        if *totals != before {
            save_state_file(file, totals.clone()).await;
        }
        own_spending
    }

    /// What a run counts towards the cost limit, in millionths of a dollar.
    async fn charge_micros(&mut self, job: &TickJob, spent: &RunSpending, budget_micros: Option<u64>) -> u64 {
        let price = if job.cost_left_micros.is_some() {
            self.latest_price(job, spent.average_token_price()).await
        } else {
            None
        };
        spent.chargeable_micros(price, budget_micros)
    }

    /// Stores and returns the `reported` price. Without one, returns the price that was stored last.
    async fn latest_price(&mut self, job: &TickJob, reported: Option<TokenPrice>) -> Option<TokenPrice> {
        let file = state_file(job, "prices.json");
        let key = format!("{}/{}", job.persona, job.harness.map_or("command", Harness::name));
        let prices = self.prices.get_or_insert_with(|| counts_file::read_or_default(&file));
        let Some(price) = reported else { return prices.get(&key).copied() };

        prices.insert(key, price);
        save_state_file(file, prices.clone()).await;
        reported
    }
}

fn state_file(job: &TickJob, extension: &str) -> PathBuf {
    counts_file::path(&job.wrapper.paths, &job.wrapper.persona).with_extension(extension)
}

async fn save_state_file<T: Serialize + DeserializeOwned + Send + 'static>(file: PathBuf, value: T) {
    let path = file.clone();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || counts_file::write(&path, &value)).await {
        tracing::warn!(?file, %error, "cannot save the last run's usage; a restart would forget it");
    }
}
