//! Records each finished tick for `explain`.

use crate::tick::{Finished, TickLoop};
use std::io;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_published::tick_log::{LoggedTick, TickLog};

impl TickLoop {
    /// Records a tick of `persona`, which may be a guest of this wrapper.
    pub(super) async fn log_tick(&mut self, persona: &PersonaId, finished: &Finished) {
        let paths = self.config.paths.clone();
        let member = self.config.persona.clone();
        let persona = persona.clone();
        let tick = summarise(finished);

        let writing = tokio::task::spawn_blocking(move || {
            let log = TickLog::locate(&paths, &member, Some(rustix::process::geteuid().as_raw()), &persona);
            log.ok_or_else(|| io::Error::other("the user has no home directory"))?.append(tick)
        });
        let error = writing.await.ok().and_then(Result::err);

        if let Some(error) = error.as_ref().filter(|_| !self.tick_log_fails) {
            tracing::warn!(%error, "cannot record the tick; `explain` will not show it");
        }
        self.tick_log_fails = error.is_some();
    }
}

fn summarise(finished: &Finished) -> LoggedTick {
    let usage = finished.report.usage;
    let calls = finished.tools.all;
    let shows_results = calls.total > 0 || finished.tool_calls == Some(0);

    LoggedTick {
        ended_ms: clock::unix_ms(),
        duration_ms: u64::try_from(finished.end.duration.as_millis()).unwrap_or(u64::MAX),
        reason: finished.end.reason.to_string(),
        error_line: finished.report.error_line.clone(),
        answer: finished.shown_answer.clone(),
        tool_calls: finished.tool_calls,
        failed_tool_calls: shows_results.then_some(calls.failed),
        tokens: usage.map(|usage| usage.input + usage.output + usage.cache_read + usage.cache_write),
        cost_usd: usage.and_then(|usage| usage.cost_usd),
    }
}
