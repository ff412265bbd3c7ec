//! Applies [`crate::tool_watch`] to a finished tick of the wrapper's own persona or of a guest.

use crate::tick::{Finished, Job, TickLoop};
use crate::tool_watch::{Observed, Verdict};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_harness::brief::REPORT_PROMPT;
use zeta_bft_harness::reading;

impl TickLoop {
    /// Counts a tick's tool calls. `program` identifies the CLI with which it began.
    pub(super) fn count_tools(&mut self, job: &Job<'_>, finished: &Finished, program: Option<&str>) -> Verdict {
        let guest = self.config.posts.as_ref().filter(|_| *job.persona != self.config.persona);
        let task = match guest.and_then(|posts| posts.profiles.get(job.persona.as_str())) {
            Some(profile) => format!("{}\0{}", profile.permissions.as_str(), profile.prompt.as_deref().unwrap_or("")),
            None => self.config.settings.command.join("\0"),
        };

        let watch = self.tools.of(job.persona);
        watch.set_task(Digest::of(task.as_bytes()).to_string());
        watch.count(Observed {
            tools: finished.tools,
            shell: finished.shell,
            failed_call: finished.failed_call.as_deref(),
            is_good: finished.end.fault.is_none(),
            is_report: task.contains(REPORT_PROMPT),
            program,
        })
    }

    /// Turns a reported success into a blocked tick if the persona's tools keep failing. Returns whether it did.
    pub(super) fn block_for_tools(&mut self, persona: &PersonaId, finished: &mut Finished) -> bool {
        let failure = self.tools.of(persona).lasting_failure().filter(|_| finished.end.fault.is_none());
        let Some(failure) = failure else { return false };

        block(finished, failure);
        true
    }

    /// Keeps a tick whose tools failed from ending the fault of the tick before it. It does not show that the persona
    /// works again.
    pub(super) fn block_unproven_recovery(&mut self, persona: &PersonaId, verdict: Verdict, finished: &mut Finished) {
        let watch = self.tools.of(persona);
        let claims_recovery = finished.end.fault.is_none() && watch.history.last_tick_failed;
        if claims_recovery
            && verdict == Verdict::Fail
            && let Some(failure) = watch.failure()
        {
            block(finished, failure);
        }
    }

    /// Saves what a finished tick showed, once its result is final.
    pub(super) async fn save_tools(&mut self, persona: &PersonaId, finished: &Finished) {
        self.tools.of(persona).history.last_tick_failed = finished.end.fault.is_some();
        self.tools.save().await;
    }
}

fn block(finished: &mut Finished, failure: &str) {
    finished.report.error_line = Some(failure.to_owned());
    finished.reclassify(reading::environment(Reason::TickFailed));
}
