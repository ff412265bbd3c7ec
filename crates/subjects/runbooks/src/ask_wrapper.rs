//! The agent's side of a question: it polls its own persona's wrapper until the model has answered.

use crate::node::POLL_INTERVAL;
use std::path::Path;
use std::time::Duration;
use tonic::Status;
use tonic::transport::Channel;
use zeta_bft_diagnosis::request::DiagnosisRequest;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::client::connect;
use zeta_bft_net::runbook_v1::diagnose_response::Outcome;
use zeta_bft_net::runbook_v1::question_service_client::QuestionServiceClient;
use zeta_bft_net::runbook_v1::{Answer, AskRequest, DiagnoseRequest};
use zeta_bft_published::opinion::{MAX_ANSWER, ModelReply};
use zeta_bft_untrusted as untrusted;

/// If the wrapper is unreachable for this long, the agent reports that the model gave no answer.
const UNREACHABLE_LIMIT: Duration = Duration::from_secs(30);
/// How long after a model's time limit its wrapper may take to report the result.
const REPORT_GRACE: Duration = Duration::from_secs(10);
/// An answer grows to three times its size if each byte is invalid UTF-8, and is replaced.
const MAX_RESPONSE: usize = 4 * MAX_ANSWER;

/// Asks the persona's model, through its wrapper, which cause `evidence` shows, and checks its answer.
pub async fn diagnose(wrapper_socket: &Path, request: &DiagnosisRequest, evidence: &str) -> ModelReply {
    let outcome = poll_until_answered(|| async {
        let question = DiagnoseRequest { request: request.id, evidence: evidence.to_owned() };
        Ok(connect_to_wrapper(wrapper_socket).await?.diagnose(question).await?.into_inner().outcome)
    });

    match tokio::time::timeout(request.time_limit + REPORT_GRACE, outcome).await {
        Ok(Ok(Outcome::Answer(answer))) => ModelReply::from_answer(&answer, evidence),
        Ok(Ok(Outcome::OverLimit(_))) => ModelReply::OverLimit,
        Ok(Ok(Outcome::Failure(why)) | Err(why)) => ModelReply::Failed { why: untrusted::safe_line(&why) },
        Err(_) => {
            ModelReply::Failed { why: format!("no result from the wrapper within {} s", request.time_limit.as_secs()) }
        }
    }
}

/// Asks the persona's model, through its wrapper, which runbook to run. `evidence` is empty if there is no evidence
/// document. If the wrapper cannot be asked, the answer names no runbook, and gives the error as its reason.
pub(crate) async fn choose_runbook(wrapper_socket: &Path, question_digest: &str, evidence: &str) -> Answer {
    let answer = poll_until_answered(|| async {
        let evidence = (!evidence.is_empty()).then(|| evidence.to_owned());
        let question = AskRequest { question: question_digest.to_owned(), evidence };
        Ok(connect_to_wrapper(wrapper_socket).await?.ask(question).await?.into_inner().answer)
    });
    answer.await.unwrap_or_else(|why| Answer { runbook: None, why })
}

/// Repeats `call` until it returns an answer. Fails if the wrapper stays unreachable for too long.
async fn poll_until_answered<T, F: Future<Output = Result<Option<T>, Status>>>(
    call: impl Fn() -> F,
) -> Result<T, String> {
    let mut last_reply_at = clock::now();
    loop {
        match call().await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => last_reply_at = clock::now(),
            Err(status) if clock::now() >= last_reply_at + UNREACHABLE_LIMIT => {
                return Err(format!("cannot ask the wrapper: {:?} {}", status.code(), status.message()));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL / 2).await;
    }
}

async fn connect_to_wrapper(wrapper_socket: &Path) -> Result<QuestionServiceClient<Channel>, Status> {
    let channel = connect(wrapper_socket).await.map_err(|error| Status::unavailable(error.to_string()))?.channel;
    Ok(QuestionServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE))
}
