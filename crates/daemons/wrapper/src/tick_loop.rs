//! Runs the persona's ticks and waits between them, on a node without guard posts.

use crate::job::Job;
use crate::run::brief;
use crate::schedule::backoff::TickWait;
use crate::tick::{Parts, Tick};
use crate::{WrapperConfig, repair_query, until};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::reading;
use zeta_bft_judge::Standing;
use zeta_bft_net::grpc::server::SocketFile;
use zeta_bft_published::wrapper_notes::Obstacle;

/// Returns when the job is stopped or `socket` is removed.
pub(crate) async fn run(mut parts: Parts, job: Job, socket: SocketFile) {
    let WrapperConfig { persona, paths, settings, .. } = &*job.wrapper;
    let mut backoff = TickWait::new(settings.tick_interval, settings.blocked_retry_max);
    let mut tested_repair = None;

    brief::await_committee(&job).await;
    while socket.is_there() {
        let verdict = match parts.tick(&mut job.clone()).await {
            Some(Tick::Judged(_, verdict)) => Some(verdict),
            Some(Tick::Skipped) => None,
            None => return,
        };
        parts.notes.count(verdict.as_ref());
        parts.write_notes(&job.wrapper).await;

        let reading = match &verdict {
            // Do not back off, so that the operator's fix of the settings takes effect soon.
            _ if parts.keeper.settings.needs_operator() => reading::GOOD,
            // The processes have ended with their tick.
            Some(verdict) if verdict.obstacle == Some(Obstacle::TaskLimit) => reading::GOOD,
            Some(verdict) if verdict.standing != Standing::Unconfirmed => verdict.reading,
            _ => reading::GOOD,
        };
        let wait = backoff.after(reading, zeta_bft_host::clock::unix(), getrandom::u32().unwrap_or(0));
        if wait > settings.tick_interval {
            tracing::info!(%persona, seconds = wait.as_secs(), "persona is blocked; delaying the next tick");
        }
        let login = &mut parts.schedule.login;
        let wait = if reading.reason == Reason::Auth { login.await_login(&job, wait).await } else { Some(wait) };
        let Some(wait) = wait else { return };

        let wait = wait.saturating_mul(parts.schedule.work.slow_down());
        let wait = verdict.and_then(|it| it.next_tick_in).map_or(wait, |sooner| sooner.min(wait));

        let is_broken = reading.fault == Some(FaultClass::Broken) && !parts.keeper.settings.runs_exposed();
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            repair = repair_query::await_untested(paths, persona.as_str(), tested_repair.clone()), if is_broken => {
                tested_repair = Some(repair);
            }
            () = until(job.stopped.clone()) => return,
        }
    }
}
