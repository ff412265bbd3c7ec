//! The agent's connection to the warden: session, episode updates, submitted statements and challenges.

use super::connections::Gone;
use super::mailbox::{EventSender, Message};
use super::outbox::WardenConnection;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::{info, warn};
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::statement::{DecodeError, Envelope};
use zeta_bft_core::protocol::types::Nonce;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::client::{Backoff, ConnectError, connect_with};
use zeta_bft_net::v1;
use zeta_bft_net::v1::warden_service_client::WardenServiceClient;

/// Longest wait for the answer to a call or a keep-alive ping. It exceeds the warden's own limit for a call, because
/// reconnecting makes more work for a warden that is already late.
const ANSWER_LIMIT: Duration = Duration::from_secs(12);
/// The capacity of the queue of statements for the warden. Dropping the excess is safe, because the next heartbeat
/// repeats the verdicts.
const SUBMISSIONS: usize = 256;
/// A connection that lasted this long resets the reconnect backoff.
const STABLE_CONNECTION: Duration = Duration::from_secs(5);

/// Why the connection to the warden ended.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{what}: {}", status.message())]
    Refused { what: &'static str, status: Box<Status> },
    #[error("{what}: timed out")]
    TimedOut { what: &'static str },
    #[error("{what}: stream closed")]
    Ended { what: &'static str },
    #[error("{what}: {source}")]
    Invalid { what: &'static str, source: DecodeError },
    #[error("the roster changed since this agent started; exiting so that it restarts with the new one")]
    Outdated,
    #[error(transparent)]
    Gone(#[from] Gone),
}

/// Connects to the warden and reconnects with backoff. Gives up if the warden refuses the session and `is_outdated`
/// returns true: this agent then has an old roster, and cannot vote until it restarts.
pub(super) async fn keep_connected(socket: PathBuf, sender: EventSender, is_outdated: impl Fn() -> bool) {
    let mut backoff = Backoff::new();
    let mut logged = None;
    loop {
        let began = clock::now();
        let mut was_connected = false;
        let Err(broken) = run_connection(&socket, &sender, &mut was_connected, &is_outdated).await;
        if matches!(broken, Broken::Outdated) {
            return warn!("{broken}");
        }
        if matches!(broken, Broken::Gone(_)) || sender.send(Message::WardenDown).await.is_err() {
            return;
        }
        if clock::now().saturating_since(began) >= STABLE_CONNECTION {
            backoff.reset();
        }
        // Do not log the same cause again on every failed retry.
        let cause = broken.to_string();
        if was_connected || logged.as_ref() != Some(&cause) {
            warn!(%cause, "not connected to the warden");
            logged = Some(cause);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn run_connection(
    socket: &Path,
    sender: &EventSender,
    was_connected: &mut bool,
    is_outdated: &impl Fn() -> bool,
) -> Result<std::convert::Infallible, Broken> {
    let connection = connect_with(socket, ANSWER_LIMIT).await?;
    let mut client = WardenServiceClient::new(connection.channel).max_decoding_message_size(MAX_MESSAGE);

    let (replies, outgoing) = mpsc::channel(16);
    // Send an empty reply first. It answers no challenge and only opens the stream.
    let _ = replies.try_send(v1::ChallengeReply { nonce: Vec::new() });
    let mut challenges = answered("challenge", client.challenge(ReceiverStream::new(outgoing))).await?;
    let mut episodes = answered("watch", client.watch_episodes(v1::WatchEpisodesRequest {})).await?;
    let answer = answered("nonce", client.nonce(v1::NonceRequest {})).await?;
    let nonce = challenge_nonce("nonce", &answer.nonce)?;

    let (requests, mut session_requests) = mpsc::channel(2);
    let (submissions, outgoing) = mpsc::channel(SUBMISSIONS);
    let mut submitting = {
        let mut client = client.clone();
        Box::pin(async move { client.submit(ReceiverStream::new(outgoing)).await })
    };
    let link = WardenConnection { requests, submissions };
    sender.send(Message::WardenUp { nonce, connection: link.clone() }).await?;
    *was_connected = true;
    info!(pid = connection.peer.pid, "connected to the warden");
    let mut backoff = Backoff::new();
    let mut logged = None;
    let mut opening = Box::pin(open_session(client.clone(), None));
    loop {
        tokio::select! {
            biased;
            challenge = challenges.message() => {
                let challenge = streamed("challenge", challenge)?;
                let nonce = challenge_nonce("challenge", &challenge.nonce)?;
                sender.challenge(nonce, replies.clone()).await?;
            }
            Some(request) = session_requests.recv() => {
                opening = Box::pin(open_session(client.clone(), Some((request, backoff.next_delay()))));
            }
            answer = &mut opening => {
                match answer? {
                    Answer::Session(session) => {
                        backoff.reset();
                        logged = None;
                        sender.send(Message::Input(AgentInput::SessionOpened(session))).await?;
                    }
                    Answer::Refused { .. } if is_outdated() => return Err(Broken::Outdated),
                    Answer::Refused { why, nonce } => {
                        if logged.as_ref() != Some(&why) {
                            warn!(cause = why, "no session with the warden; this agent cannot vote");
                            logged = Some(why);
                        }
                        sender.send(Message::WardenUp { nonce, connection: link.clone() }).await?;
                    }
                }
                opening = Box::pin(open_session(client.clone(), None));
            }
            episode = episodes.message() => {
                let statement = streamed("watch", episode)?.statement;
                let envelope = envelope("watch", statement)?;
                sender.send(Message::Input(AgentInput::FromWarden(envelope))).await?;
            }
            ended = &mut submitting => {
                return Err(match ended {
                    Ok(_) => Broken::Ended { what: "submit" },
                    Err(status) => Broken::Refused { what: "submit", status: Box::new(status) },
                });
            }
        }
    }
}

/// The warden's response to a session request.
enum Answer {
    Session(Envelope),
    /// The request was refused. Use `nonce` for the next one.
    Refused {
        why: String,
        nonce: Nonce,
    },
}

/// Requests a session with the warden. `request` holds the signed request and a retry delay; if it is `None`, this
/// never returns. After a refusal, such as for a roster mismatch, waits for the delay and fetches a nonce for the next
/// attempt. The connection stays open, so the agent can still answer challenges.
async fn open_session(
    mut client: WardenServiceClient<tonic::transport::Channel>,
    request: Option<(Envelope, Duration)>,
) -> Result<Answer, Broken> {
    let Some((request, wait)) = request else { return std::future::pending().await };
    let request = v1::OpenSessionRequest { request: Some((&request).into()) };
    match answered("session", client.open_session(request)).await {
        Ok(answer) => Ok(Answer::Session(envelope("session", answer.session)?)),
        Err(Broken::Refused { status, .. }) => {
            tokio::time::sleep(wait).await;
            let answer = answered("nonce", client.nonce(v1::NonceRequest {})).await?;
            let nonce = challenge_nonce("nonce", &answer.nonce)?;
            Ok(Answer::Refused { why: status.message().to_owned(), nonce })
        }
        Err(broken) => Err(broken),
    }
}

async fn answered<T>(
    what: &'static str,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Broken> {
    match tokio::time::timeout(ANSWER_LIMIT, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(Broken::Refused { what, status: Box::new(status) }),
        Err(_) => Err(Broken::TimedOut { what }),
    }
}

fn streamed<T>(what: &'static str, message: Result<Option<T>, Status>) -> Result<T, Broken> {
    match message {
        Ok(Some(message)) => Ok(message),
        Ok(None) => Err(Broken::Ended { what }),
        Err(status) => Err(Broken::Refused { what, status: Box::new(status) }),
    }
}

fn envelope(what: &'static str, message: Option<v1::Envelope>) -> Result<Envelope, Broken> {
    let message = message.ok_or(Broken::Invalid { what, source: DecodeError::Missing("statement") })?;
    Envelope::try_from(message).map_err(|source| Broken::Invalid { what, source })
}

fn challenge_nonce(what: &'static str, bytes: &[u8]) -> Result<Nonce, Broken> {
    Nonce::from_slice(bytes).ok_or(Broken::Invalid { what, source: DecodeError::OutOfRange("nonce") })
}
