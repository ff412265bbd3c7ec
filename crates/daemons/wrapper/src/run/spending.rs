//! Gives a tick's CLI what is left of the daily cost limit, and finds what the tick counts towards the limits.

use super::Finished;
use crate::counts_file;
use crate::job::Job;
use crate::process::program::{self, Program};
use crate::process::whole_output;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_harness::budget::{self, Price, Spent};
use zeta_bft_harness::daily::{Used, today};
use zeta_bft_harness::session_totals::SessionTotals;
use zeta_bft_harness::{Harness, preset, question, reading, sessions};

const HELP_LIMIT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Spending {
    /// The program whose help was last read, and the day. A launcher stays the same when its CLI is updated.
    asked: Option<(String, u64)>,
    lists_flag: bool,
    /// The last price of each persona on each CLI. `None` until their file is read.
    prices: Option<BTreeMap<String, Price>>,
    /// `None` until their file is read.
    totals: Option<SessionTotals>,
}

impl Spending {
    /// Adds a budget to the job's command if its CLI takes one, and returns it.
    pub async fn add_budget(&mut self, job: &mut Job) -> Option<u64> {
        let left = job.cost_left_micros?;
        let cli = job.harness.filter(|_| job.is_preset)?;
        let flag = budget::flag(cli, &job.argv)?;
        if !job.unless_stopped(self.takes_budget(job, cli, flag)).await?? {
            return None;
        }

        job.argv = sessions::with_flags(cli, &job.argv, &budget::arguments(flag, left));
        Some(left)
    }

    /// `None` if the program is missing.
    async fn takes_budget(&mut self, job: &Job, cli: Harness, flag: &str) -> Option<bool> {
        let name = job.argv.first()?;
        // The operator's own flag may be in a shell script.
        if Program::find(name, job.working_dir()).await?.passing_commands().any(|it| budget::flag(cli, &it).is_none()) {
            return Some(false);
        }

        let current = Some((program::identify(&job.argv, job.working_dir()).await?, today()));
        if current != self.asked
            && let Some(help) =
                whole_output::of(&question::help_command(cli, name), job.working_dir(), HELP_LIMIT).await
        {
            self.asked = current;
            self.lists_flag = budget::is_listed(flag, &help);
        }
        Some(self.lists_flag)
    }

    /// Sets the tick's own usage and its charge. A tick that ended at its `budget` has not failed.
    pub async fn settle(&mut self, job: &Job, budget: Option<u64>, finished: &mut Finished) {
        let spent = Spent::of(&finished.run.capture);
        let ends_at_budget = budget.is_some_and(|budget| spent.ends_at(budget));
        let own = self.own_part(job, spent).await;
        finished.report.usage = own.usage();
        finished.charge_micros = self.charge(job, &own, budget).await;

        if ends_at_budget {
            tracing::warn!(persona = %job.persona, "the tick was cut short at the daily cost limit");
            finished.ends_at_cost_limit = true;
            finished.report.reading = reading::GOOD;
            finished.report.error_line = None;
        }
        // The help of a broken CLI says nothing.
        self.asked.take_if(|_| finished.report.reading.fault == Some(FaultClass::Broken));
    }

    /// What a run that the wrapper's stop has interrupted counts towards the limits.
    pub async fn settle_interrupted(&mut self, job: &Job, spent: Spent) -> Used {
        let own = self.own_part(job, spent).await;
        // No budget is passed, because a restart without a known price must not cost half of it.
        Used::by_run(own.usage(), self.charge(job, &own, None).await)
    }

    /// Leaves out the earlier runs of a resumed session.
    async fn own_part(&mut self, job: &Job, spent: Spent) -> Spent {
        let Some(cli) = job.harness.or_else(|| job.wrapper.settings.likely_cli()) else { return spent };
        let file = file(job, "sessions.json");
        let totals = self.totals.get_or_insert_with(|| counts_file::read(&file));

        let before = totals.clone();
        let own = totals.own_part(spent, preset::adapter(cli).reports, sessions::are_used_by(cli, &job.argv));
        if *totals != before {
            save(file, totals.clone()).await;
        }
        own
    }

    /// What a run counts towards the cost limit, in millionths of a dollar.
    async fn charge(&mut self, job: &Job, spent: &Spent, budget: Option<u64>) -> u64 {
        let price = if job.cost_left_micros.is_some() { self.latest_price(job, spent.price()).await } else { None };
        spent.charge(price, budget)
    }

    /// Stores a `reported` price, and returns the last one.
    async fn latest_price(&mut self, job: &Job, reported: Option<Price>) -> Option<Price> {
        let file = file(job, "prices.json");
        let key = format!("{}/{}", job.persona, job.harness.map_or("command", Harness::name));
        let prices = self.prices.get_or_insert_with(|| counts_file::read(&file));
        let Some(price) = reported else { return prices.get(&key).copied() };

        prices.insert(key, price);
        save(file, prices.clone()).await;
        reported
    }
}

fn file(job: &Job, extension: &str) -> PathBuf {
    counts_file::path(&job.wrapper.paths, &job.wrapper.persona).with_extension(extension)
}

async fn save<T: Serialize + DeserializeOwned + Send + 'static>(file: PathBuf, value: T) {
    let path = file.clone();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || counts_file::write(&path, &value)).await {
        tracing::warn!(?file, %error, "cannot save the last run's usage; a restart would forget it");
    }
}
