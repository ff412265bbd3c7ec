//! Runs the persona's ticks and waits between them, on a node without guard posts.

use crate::job::TickJob;
use crate::run::brief;
use crate::schedule::backoff::TickBackoff;
use crate::tick::{CompletedTick, TickPipeline};
use crate::{WrapperConfig, repair_query, until_stopped};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::reading;
use zeta_bft_judge::FailureWeight;
use zeta_bft_net::grpc::server::SocketFile;
use zeta_bft_published::wrapper_notes::TickObstacle;

/// Runs ticks and waits between them, until the job is stopped or `socket` is removed.
pub(crate) async fn run(mut pipeline: TickPipeline, job: TickJob, socket: SocketFile) {
    let WrapperConfig { persona, paths, settings, .. } = &*job.wrapper;
    let mut backoff = TickBackoff::new(settings.tick_interval, settings.blocked_retry_max);
    let mut tested_repair = None;

    brief::wait_for_committee_start(&job).await;
    while socket.is_there() {
        let verdict = match pipeline.run_tick(&mut job.clone()).await {
            Some(CompletedTick::Judged(_, verdict)) => Some(verdict),
            Some(CompletedTick::Skipped) => None,
            None => return,
        };
        pipeline.notes.count_tick(verdict.as_ref());
        pipeline.write_notes(&job.wrapper).await;

        let reading = if pipeline.keeper.settings.needs_operator() {
            // Do not back off, so that the operator's fix of the settings takes effect soon.
            reading::GOOD
        } else {
            match &verdict {
                // Do not back off, because the processes that reached the limit have ended with their tick.
                Some(verdict) if verdict.obstacle == Some(TickObstacle::TaskLimit) => reading::GOOD,
                Some(verdict) if verdict.weight != FailureWeight::Unconfirmed => verdict.classification,
                _ => reading::GOOD,
            }
        };
        let mut wait =
            backoff.next_wait(reading, zeta_bft_host::clock::since_unix_epoch(), getrandom::u32().unwrap_or(0));
        if wait > settings.tick_interval {
            tracing::info!(%persona, seconds = wait.as_secs(), "persona is blocked; delaying the next tick");
        }
        if reading.reason == Reason::Auth {
            let Some(left) = pipeline.schedule.login.await_login(&job, wait).await else { return };
            wait = left;
        }

        wait = wait.saturating_mul(pipeline.schedule.work.wait_factor());
        if let Some(sooner) = verdict.and_then(|verdict| verdict.next_tick_in) {
            wait = wait.min(sooner);
        }

        let is_broken =
            reading.fault == Some(FaultClass::Broken) && !pipeline.keeper.settings.runs_without_restriction();
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            repair = repair_query::wait_for_untested_repair(paths, persona.as_str(), tested_repair.clone()), if is_broken => {
                tested_repair = Some(repair);
            }
            () = until_stopped(job.stopped.clone()) => return,
        }
    }
}
