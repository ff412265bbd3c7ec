//! Fetches the model's choice of runbook from the wrapper of the agent's own persona.
//!
//! The answer is never logged, because no other model may see it before the warden has journaled all answers.

use crate::node::POLL;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use zeta_bft_core::protocol::runbook::question::ModelAnswer;
use zeta_bft_core::protocol::types::NodeId;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::client::connect;
use zeta_bft_net::runbook_v1::question_service_client::QuestionServiceClient;
use zeta_bft_net::runbook_v1::{Answer, AskRequest};

/// The agent asks its persona's model through the wrapper. If the wrapper is unreachable for this long, the agent
/// reports that the model gave no answer.
const PATIENCE: Duration = Duration::from_secs(30);
const MAX_RESPONSE: usize = 16 * 1024;

pub(super) struct Consultation {
    pub(super) digest: String,
    answer: watch::Receiver<Option<ModelAnswer>>,
    _task: JoinSet<()>,
}

impl Consultation {
    pub(super) fn start(wrapper: PathBuf, digest: String) -> Self {
        let (sender, answer) = watch::channel(None);
        let question = digest.clone();
        let task = async move {
            let answer = await_answer(&wrapper, &question).await;
            sender.send_replace(Some(sanitise(question, answer)));
        };
        Self { digest, answer, _task: JoinSet::from_iter([task]) }
    }

    pub(super) fn answer(&self) -> Option<ModelAnswer> {
        self.answer.borrow().clone()
    }
}

async fn await_answer(wrapper: &Path, digest: &str) -> Answer {
    let mut heard_at = clock::now();
    loop {
        match ask(wrapper, digest).await {
            Ok(Some(answer)) => return answer,
            Ok(None) => heard_at = clock::now(),
            Err(error) if clock::now() >= heard_at + PATIENCE => {
                return Answer { runbook: None, why: format!("cannot ask the wrapper: {error}") };
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL / 2).await;
    }
}

async fn ask(wrapper: &Path, digest: &str) -> Result<Option<Answer>, String> {
    let channel = connect(wrapper).await.map_err(|error| error.to_string())?.channel;
    let mut client = QuestionServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE);
    let response = client.ask(AskRequest { question: digest.to_owned() }).await;
    Ok(response.map_err(|status| format!("{:?} {}", status.code(), status.message()))?.into_inner().answer)
}

/// Sanitises and truncates a model's answer, so that the model cannot push its agent's ballot over the size limit.
pub(super) fn sanitise(question: String, answer: Answer) -> ModelAnswer {
    // Replace quotes and backslashes, because each would take four bytes in a signed ballot, which is JSON inside JSON.
    let mut why = zeta_bft_untrusted::line(&answer.why).replace('"', "'").replace('\\', "/");
    why.truncate(why.floor_char_boundary(ModelAnswer::MAX_WHY));
    // Drop a malformed runbook name. `NodeId::new` can check it, because runbook names and node names have the same
    // syntax.
    ModelAnswer { question, runbook: answer.runbook.filter(|name| NodeId::new(name).is_ok()), why }
}
