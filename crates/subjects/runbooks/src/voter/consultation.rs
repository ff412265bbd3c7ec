//! Fetches the model's choice of runbook from the wrapper of the agent's own persona.
//!
//! The answer is never logged, because no other model may see it before the warden has journaled all answers.

use crate::ask_wrapper;
use std::path::PathBuf;
use tokio::sync::watch;
use tokio::task::JoinSet;
use zeta_bft_core::protocol::runbook::question::ModelAnswer;
use zeta_bft_core::protocol::types::NodeId;
use zeta_bft_net::runbook_v1::Answer;

/// A background task that asks the model one question. Dropping it stops the task.
pub(super) struct ModelConsultation {
    pub(super) digest: String,
    answer: watch::Receiver<Option<ModelAnswer>>,
    _task: JoinSet<()>,
}

impl ModelConsultation {
    /// Starts a task that waits for `evidence`, and then asks the model the question with this digest.
    pub(super) fn start(
        wrapper_socket: PathBuf,
        question_digest: String,
        evidence: impl Future<Output = String> + Send + 'static,
    ) -> Self {
        let (sender, answer) = watch::channel(None);
        let question = question_digest.clone();
        let task = async move {
            let answer = ask_wrapper::choose_runbook(&wrapper_socket, &question, &evidence.await).await;
            sender.send_replace(Some(sanitise_answer(question, answer)));
        };
        Self { digest: question_digest, answer, _task: JoinSet::from_iter([task]) }
    }

    pub(super) fn answer(&self) -> Option<ModelAnswer> {
        self.answer.borrow().clone()
    }
}

/// Sanitises and truncates a model's answer, so that the model cannot push its agent's ballot over the size limit.
pub(super) fn sanitise_answer(question_digest: String, answer: Answer) -> ModelAnswer {
    // Replace quotes and backslashes, because each would take four bytes in a signed ballot, which is JSON inside JSON.
    let mut why = zeta_bft_untrusted::safe_line(&answer.why).replace('"', "'").replace('\\', "/");
    why.truncate(why.floor_char_boundary(ModelAnswer::MAX_WHY));
    // Drop a malformed runbook name. `NodeId::new` can check it, because runbook names and node names have the same
    // syntax.
    ModelAnswer { question: question_digest, runbook: answer.runbook.filter(|name| NodeId::new(name).is_ok()), why }
}
