//! `zeta-bft tick`

use super::names::select_ticking_personas;
use super::pause::{load_as_operator, wake_wrapper, write_orders};
use super::ticks::DayUse;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::pause::TickOrders;

/// Start a persona's next tick now, even during a back-off or a quiet interval.
///
/// A running tick finishes first. A pause and the daily limits still hold.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The persona.
    name: String,
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let settings = load_as_operator(paths)?;
    let persona = &select_ticking_personas(&settings, Some(&args.name))?[0];

    let refusal = |why: String| Failure::new(why).hint(format!("run `zeta-bft resume {persona}`"));
    let orders = TickOrders::try_read(paths, persona.as_str()).map_err(|record| refusal(record.to_string()))?;
    if orders.pause.is_some() {
        return Err(refusal(format!("{persona} is paused")));
    }
    let today = DayUse::read(&settings, persona);
    if today.is_at_limit {
        let hint = "raise the limit and run `zeta-bft apply`, or wait for 00:00 UTC";
        return Err(Failure::new(format!("{persona} has reached a daily limit: {}", today.text())).hint(hint));
    }

    let before = wake_wrapper(paths, persona);
    if before.is_none() && settings.posts.is_none() {
        let hint = format!("see `zeta-bft status {persona}`");
        return Err(Failure::new(format!("{persona}'s wrapper does not answer")).hint(hint));
    }
    write_orders(paths, persona, &TickOrders { pause: None, tick_asked_ms: Some(clock::unix_ms()) })?;
    wake_wrapper(paths, persona);

    if settings.posts.is_some() {
        say!("{persona}'s next tick is due now. `zeta-bft posts` shows when it runs.");
    } else if before.is_some_and(|ticks| ticks.running_since_ns.is_some()) {
        say!("{persona} is in a tick. The next one starts when that has finished.");
    } else {
        say!("{persona} starts a tick now. When it has finished, see `zeta-bft ticks {persona} last`.");
    }
    Ok(ExitCode::SUCCESS)
}
