//! The collector's socket, on which agents fetch evidence: one JSON [`QuestionId`] in, one JSON result out.
//!
//! * Only root and the agents' users are served. Nothing is read from any other caller.
//! * The question must be one that the warden has published, and the subject is taken from there.
//! * Each question's document is collected once, so that every model sees the same text.

use crate::collect::{Evidence, collect};
use crate::{document, limit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::{OnceCell, Semaphore};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_diagnosis::request::{self, DiagnosisRequest};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::socket::listen;

/// Longer than a collection in which every source times out.
const FETCH_LIMIT: Duration = Duration::from_secs(40);
/// The collector restarts with the warden, so an agent tries again for a few seconds.
const ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const LISTEN_RETRY: Duration = Duration::from_secs(60);
/// JSON takes up to six bytes for one, and the document's main error is shorter than the document.
const MAX_MESSAGE: u64 = 2 * 6 * document::MAX_BYTES as u64;
const CONNECTIONS_PER_USER: usize = 16;
const ROOT_UID: u32 = 0;

/// What the evidence is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum QuestionId {
    Diagnosis { id: u64 },
    Runbook { digest: String },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OpenQuestion {
    question: QuestionId,
    subject: String,
    workload: Option<String>,
}

/// Gets the evidence for a diagnosis. The error holds no evidence.
pub async fn fetch(settings: &Settings, request: &DiagnosisRequest) -> Result<Evidence, String> {
    fetch_or_collect(settings, &QuestionId::Diagnosis { id: request.id }, &request.subject, request.workload.as_deref())
        .await
}

/// Gets the evidence for the runbook question that has this digest.
pub async fn fetch_for_runbook(settings: &Settings, subject: &str, digest: String) -> Result<Evidence, String> {
    fetch_or_collect(settings, &QuestionId::Runbook { digest }, subject, None).await
}

/// Asks the collector for the evidence, with retries. Under `up` there is no collector, so this process collects it.
async fn fetch_or_collect(
    settings: &Settings,
    question: &QuestionId,
    subject: &str,
    workload: Option<&str>,
) -> Result<Evidence, String> {
    if ServiceManager::for_paths(&settings.paths) == ServiceManager::Up {
        return collect(settings, subject, workload).await;
    }

    let asking = async {
        for _ in 1..ATTEMPTS {
            if let Ok(reply) = ask_collector(&settings.paths, question).await {
                return Ok(reply);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        ask_collector(&settings.paths, question).await
    };
    let reply = tokio::time::timeout(FETCH_LIMIT, asking).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    reply.map_err(|error| format!("the collector does not answer ({error}); see `systemctl status zeta-bft-checks`"))?
}

/// Makes one request on the collector's socket. The outer error is the connection's; the inner one is the collector's
/// answer.
async fn ask_collector(paths: &Paths, question: &QuestionId) -> io::Result<Result<Evidence, String>> {
    let mut stream = UnixStream::connect(socket_path(paths)).await?;
    send(&mut stream, question).await?;
    receive(&mut stream).await
}

async fn send(stream: &mut UnixStream, message: &(impl Serialize + Sync)) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

async fn receive<T: serde::de::DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.take(MAX_MESSAGE).read_to_end(&mut bytes).await?;
    // The parser's message could quote the document.
    serde_json::from_slice(&bytes).map_err(|_| io::ErrorKind::InvalidData.into())
}

fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("checks/evidence.sock")
}

/// Serves evidence to the agents and root on the collector's socket. Nothing is collected until one of them asks.
pub async fn serve(settings: Arc<Settings>) -> ! {
    let listener = loop {
        match listen(&socket_path(&settings.paths), 0o666) {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::error!(%error, "cannot create the evidence socket, so no model can diagnose a fault")
            }
        }
        tokio::time::sleep(LISTEN_RETRY).await;
    };

    let agents = settings.policy.subjects.values().filter(|subject| matches!(subject.kind, SubjectKind::Agent(_)));
    let users = agents.filter_map(|agent| agent.uid).chain([ROOT_UID]);
    // Each allowed user may have a limited number of connections. Other users' connections are dropped.
    let slots: BTreeMap<_, _> = users.map(|uid| (uid, Arc::new(Semaphore::new(CONNECTIONS_PER_USER)))).collect();
    let server = Arc::new(EvidenceServer { settings, documents: Mutex::default() });

    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let Ok(peer) = stream.peer_cred() else { continue };
        let Some(user_slots) = slots.get(&peer.uid()) else { continue };
        let Ok(slot) = Arc::clone(user_slots).try_acquire_owned() else { continue };

        let server = Arc::clone(&server);
        tokio::spawn(async move {
            let _ = tokio::time::timeout(FETCH_LIMIT, server.answer(stream)).await;
            drop(slot);
        });
    }
}

struct EvidenceServer {
    settings: Arc<Settings>,
    documents: Mutex<BTreeMap<OpenQuestion, Arc<OnceCell<Evidence>>>>,
}

impl EvidenceServer {
    async fn answer(&self, mut stream: UnixStream) -> io::Result<()> {
        let question = receive(&mut stream).await?;
        send(&mut stream, &self.collect_once(&question).await).await
    }

    /// The evidence for an open question. It is collected on the first request, and kept while the question is open.
    async fn collect_once(&self, question: &QuestionId) -> Result<Evidence, String> {
        let paths = self.settings.paths.clone();
        let open = limit::read_on_thread("open questions", move || Ok(open_questions(&paths))).await?;
        let asked =
            open.iter().find(|open| open.question == *question).ok_or("the warden has no such open question")?;

        let document = {
            let mut documents = self.documents.lock().unwrap_or_else(PoisonError::into_inner);
            documents.retain(|known, _| open.contains(known));
            Arc::clone(documents.entry(asked.clone()).or_default())
        };
        let collecting = || {
            tracing::info!(subject = asked.subject, "collecting evidence for the models");
            collect(&self.settings, &asked.subject, asked.workload.as_deref())
        };
        document.get_or_try_init(collecting).await.cloned()
    }
}

/// Reads the diagnoses and runbook questions that the warden has published.
fn open_questions(paths: &Paths) -> Vec<OpenQuestion> {
    let diagnoses = request::read(paths).into_iter().map(|DiagnosisRequest { id, subject, workload, .. }| {
        OpenQuestion { question: QuestionId::Diagnosis { id }, subject, workload }
    });

    let calls = zeta_bft_published::runbooks::read(paths).unwrap_or_default().calls;
    let runbooks = calls.into_iter().filter_map(|call| {
        let question = QuestionId::Runbook { digest: call.question?.digest() };
        Some(OpenQuestion { question, subject: call.subject.to_string(), workload: None })
    });
    diagnoses.chain(runbooks).collect()
}
