//! Runs the persona's ticks and waits between them, on a node without guard posts.

use crate::job::TickJob;
use crate::run::brief;
use crate::schedule::backoff::TickWait;
use crate::tick::{CompletedTick, TickPipeline};
use crate::{WrapperConfig, repair_query, until_stopped};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::reading;
use zeta_bft_judge::FailureWeight;
use zeta_bft_net::grpc::server::SocketFile;
use zeta_bft_published::wrapper_notes::TickObstacle;

/// Runs ticks and waits between them, until the job is stopped or `socket` is removed.
pub(crate) async fn run(mut parts: TickPipeline, job: TickJob, socket: SocketFile) {
    let WrapperConfig { persona, paths, settings, .. } = &*job.wrapper;
    let mut backoff = TickWait::new(settings.tick_interval, settings.blocked_retry_max);
    let mut tested_repair = None;

    brief::await_committee(&job).await;
    while socket.is_there() {
        let verdict = match parts.run_tick(&mut job.clone()).await {
            Some(CompletedTick::Judged(_, verdict)) => Some(verdict),
            Some(CompletedTick::Skipped) => None,
            None => return,
        };
        parts.notes.count_tick(verdict.as_ref());
        parts.write_notes(&job.wrapper).await;

        let reading = match &verdict {
            // Do not back off, so that the operator's fix of the settings takes effect soon.
            _ if parts.keeper.settings.needs_operator() => reading::GOOD,
            // Do not back off, because the processes that reached the limit have ended with their tick.
            Some(verdict) if verdict.obstacle == Some(TickObstacle::TaskLimit) => reading::GOOD,
            Some(verdict) if verdict.standing != FailureWeight::Unconfirmed => verdict.reading,
            _ => reading::GOOD,
        };
        let mut wait =
            backoff.next_wait(reading, zeta_bft_host::clock::since_unix_epoch(), getrandom::u32().unwrap_or(0));
        if wait > settings.tick_interval {
            tracing::info!(%persona, seconds = wait.as_secs(), "persona is blocked; delaying the next tick");
        }
        if reading.reason == Reason::Auth {
            let Some(left) = parts.schedule.login.await_login(&job, wait).await else { return };
            wait = left;
        }

        wait = wait.saturating_mul(parts.schedule.work.wait_factor());
        if let Some(sooner) = verdict.and_then(|verdict| verdict.next_tick_in) {
            wait = wait.min(sooner);
        }

        let is_broken = reading.fault == Some(FaultClass::Broken) && !parts.keeper.settings.runs_exposed();
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            repair = repair_query::wait_for_untested_repair(paths, persona.as_str(), tested_repair.clone()), if is_broken => {
                tested_repair = Some(repair);
            }
            () = until_stopped(job.stopped.clone()) => return,
        }
    }
}
