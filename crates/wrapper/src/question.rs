//! The gRPC service through which the persona's agent asks its model to choose a runbook.
//!
//! * The question is taken from the warden's status file, and is asked once.
//! * The model is asked immediately, even while a tick is running. The run does not count towards health, progress or
//!   daily limits.
//! * Only the agent gets the answer. It is not logged, because other personas may be able to read the log.

mod model;

use crate::WrapperConfig;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};
use zeta_bft_backend::Backend as _;
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_core::protocol::runbook::question::Question;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_net::grpc::{Peer, server};
use zeta_bft_net::runbook_v1::question_service_server::QuestionService;
use zeta_bft_net::runbook_v1::{Answer, AskRequest, AskResponse};
use zeta_bft_untrusted as untrusted;

pub(super) struct Questions {
    wrapper: WrapperConfig,
    stopped: watch::Receiver<bool>,
    /// The latest question about each subject.
    asked: Mutex<BTreeMap<String, Asked>>,
}

/// A question that was put to the model, and its answer once known. Dropping it kills the model's process.
struct Asked {
    digest: String,
    answer: watch::Receiver<Option<Answer>>,
    _task: JoinSet<()>,
}

impl Questions {
    pub(super) fn new(wrapper: WrapperConfig, stopped: watch::Receiver<bool>) -> Self {
        Self { wrapper, stopped, asked: Mutex::default() }
    }

    /// Whether the caller is this persona's agent, judged by its uid. Under `zeta-bft up` all processes share one user,
    /// so there the caller must be the agent's main process.
    async fn is_own_agent(&self, caller: Peer) -> bool {
        if let Some(uid) = self.wrapper.agent_uid {
            return caller.uid == uid;
        }
        let unit = ProcessBackend::new(self.wrapper.paths.pid1_socket(), []).unit_of(caller.pid).await.ok().flatten();
        unit.is_some_and(|unit| {
            unit.main_pid == caller.pid && unit.subject == SubjectName::agent(&self.wrapper.persona)
        })
    }

    async fn published(&self, digest: &str) -> Option<Question> {
        let paths = self.wrapper.paths.clone();
        let persona = self.wrapper.persona.to_string();
        let status = tokio::task::spawn_blocking(move || zeta_bft_status::runbooks::read(&paths)).await.ok()??;
        let calls = status.calls.into_iter().filter(|call| call.asked.contains(&persona));
        calls.filter_map(|call| call.question).find(|question| question.digest() == digest)
    }

    fn start(&self, digest: String, question: Question) -> Asked {
        let wrapper = self.wrapper.clone();
        let stopped = self.stopped.clone();
        let (sender, answer) = watch::channel(None);
        let task = async move {
            tracing::info!(persona = %wrapper.persona, subject = question.subject, "asking the model to choose a runbook");
            let (runbook, why) = match model::ask(&wrapper, &question, &stopped).await {
                Ok(choice) => (Some(choice.runbook), choice.why),
                // Report no failure if the wrapper is shutting down. The agent will repeat the question to the
                // restarted wrapper.
                Err(_) if *stopped.borrow() => return,
                Err(why) => (None, why),
            };
            sender.send_replace(Some(Answer { runbook, why: untrusted::line(&why) }));
        };
        Asked { digest, answer, _task: JoinSet::from_iter([task]) }
    }
}

#[tonic::async_trait]
impl QuestionService for Questions {
    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskResponse>, Status> {
        if !self.is_own_agent(server::peer(&request)?).await {
            return Err(Status::permission_denied("only this persona's agent may call this service"));
        }
        let digest = request.into_inner().question;
        let question =
            self.published(&digest).await.ok_or_else(|| Status::not_found("the warden asks no such question"))?;
        let mut all = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|subject, asked| *subject != question.subject || asked.digest == digest);
        let asked = all.entry(question.subject.clone()).or_insert_with(|| self.start(digest, question));
        let answer = asked.answer.borrow().clone();
        Ok(Response::new(AskResponse { answer }))
    }
}
