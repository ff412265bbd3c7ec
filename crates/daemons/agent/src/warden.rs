//! The agent's connection to the warden: session, episode updates, submitted statements and challenges.

use super::connections::EventLoopGone;
use super::mailbox::{EventSender, LoopMessage};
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
use zeta_bft_net::grpc::client::{JitteredBackoff, UnixConnectError, connect_with_keep_alive};
use zeta_bft_net::v1;
use zeta_bft_net::v1::warden_service_client::WardenServiceClient;

/// Longest wait for the answer to a call or a keep-alive ping. It exceeds the warden's own limit for a call, because
/// reconnecting makes more work for a warden that is already late.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
/// The capacity of the queue of statements for the warden. Dropping the excess is safe, because the next heartbeat
/// repeats the verdicts.
const SUBMISSION_CAPACITY: usize = 256;
/// A connection that lasted this long resets the reconnect backoff.
const STABLE_CONNECTION: Duration = Duration::from_secs(5);

/// Why the connection to the warden ended.
#[derive(Debug, thiserror::Error)]
enum WardenConnectionError {
    #[error(transparent)]
    Connect(#[from] UnixConnectError),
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
    Gone(#[from] EventLoopGone),
}

/// Connects to the warden and reconnects with backoff. Gives up if the warden refuses the session and `is_outdated`
/// returns true: this agent then has an old roster, and cannot vote until it restarts.
pub(super) async fn keep_connected(socket: PathBuf, sender: EventSender, is_outdated: impl Fn() -> bool) {
    let mut backoff = JitteredBackoff::new();
    let mut logged_cause = None;
    loop {
        let began = clock::now();
        let mut was_connected = false;
        let Err(error) = run_connection(&socket, &sender, &mut was_connected, &is_outdated).await;
        if matches!(error, WardenConnectionError::Outdated) {
            warn!("{error}");
            return;
        }
        if matches!(error, WardenConnectionError::Gone(_)) || sender.send_local(LoopMessage::WardenDown).await.is_err()
        {
            return;
        }

        if clock::now().saturating_since(began) >= STABLE_CONNECTION {
            backoff.reset();
        }

        // Do not log the same cause again on every failed retry.
        let cause = error.to_string();
        if was_connected || logged_cause.as_ref() != Some(&cause) {
            warn!(%cause, "not connected to the warden");
            logged_cause = Some(cause);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Connects to the warden, and relays its challenges, episodes and sessions until the connection fails. Sets
/// `was_connected` once the event loop has been told of the connection.
async fn run_connection(
    socket: &Path,
    sender: &EventSender,
    was_connected: &mut bool,
    is_outdated: &impl Fn() -> bool,
) -> Result<!, WardenConnectionError> {
    let connection = connect_with_keep_alive(socket, ANSWER_TIMEOUT).await?;
    let mut client = WardenServiceClient::new(connection.channel).max_decoding_message_size(MAX_MESSAGE);

    let (replies, outgoing) = mpsc::channel(16);
    // Send an empty reply first. It answers no challenge and only opens the stream.
    let _ = replies.try_send(v1::ChallengeReply { nonce: Vec::new() });
    let mut challenges = await_response("challenge", client.challenge(ReceiverStream::new(outgoing))).await?;
    let mut episodes = await_response("watch", client.watch_episodes(v1::WatchEpisodesRequest {})).await?;
    let answer = await_response("nonce", client.nonce(v1::NonceRequest {})).await?;
    let nonce = parse_nonce("nonce", &answer.nonce)?;
    sender.send_local(LoopMessage::Input(AgentInput::WardenExpects { interval_ms: answer.interval_ms })).await?;

    let (requests, mut session_requests) = mpsc::channel(2);
    let (submissions, outgoing) = mpsc::channel(SUBMISSION_CAPACITY);
    let mut submitting = {
        let mut client = client.clone();
        Box::pin(async move { client.submit(ReceiverStream::new(outgoing)).await })
    };
    let link = WardenConnection { session_requests: requests, submissions };
    sender.send_local(LoopMessage::WardenUp { nonce, connection: link.clone() }).await?;
    *was_connected = true;
    info!(pid = connection.peer.pid, "connected to the warden");

    let mut backoff = JitteredBackoff::new();
    let mut logged = None;
    let mut opening = Box::pin(open_session(client.clone(), None));
    loop {
        tokio::select! {
            biased;
            challenge = challenges.message() => {
                let challenge = require_stream_message("challenge", challenge)?;
                let nonce = parse_nonce("challenge", &challenge.nonce)?;
                sender.send_challenge(nonce, replies.clone()).await?;
            }
            Some(request) = session_requests.recv() => {
                opening = Box::pin(open_session(client.clone(), Some((request, backoff.next_delay()))));
            }
            answer = &mut opening => {
                match answer? {
                    SessionResponse::Session(session) => {
                        backoff.reset();
                        logged = None;
                        sender.send_local(LoopMessage::Input(AgentInput::SessionOpened(session))).await?;
                    }
                    SessionResponse::Refused { .. } if is_outdated() => return Err(WardenConnectionError::Outdated),
                    SessionResponse::Refused { why, nonce } => {
                        if logged.as_ref() != Some(&why) {
                            warn!(cause = why, "no session with the warden; this agent cannot vote");
                            logged = Some(why);
                        }
                        sender.send_local(LoopMessage::WardenUp { nonce, connection: link.clone() }).await?;
                    }
                }
                opening = Box::pin(open_session(client.clone(), None));
            }
            episode = episodes.message() => {
                let statement = require_stream_message("watch", episode)?.statement;
                let envelope = parse_envelope("watch", statement)?;
                sender.send_local(LoopMessage::Input(AgentInput::FromWarden(envelope))).await?;
            }
            ended = &mut submitting => {
                return Err(match ended {
                    Ok(_) => WardenConnectionError::Ended { what: "submit" },
                    Err(status) => WardenConnectionError::Refused { what: "submit", status: Box::new(status) },
                });
            }
        }
    }
}

/// The warden's response to a session request.
enum SessionResponse {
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
) -> Result<SessionResponse, WardenConnectionError> {
    let Some((request, wait)) = request else { return std::future::pending().await };
    let request = v1::OpenSessionRequest { request: Some((&request).into()) };
    match await_response("session", client.open_session(request)).await {
        Ok(answer) => Ok(SessionResponse::Session(parse_envelope("session", answer.session)?)),
        Err(WardenConnectionError::Refused { status, .. }) => {
            tokio::time::sleep(wait).await;
            let answer = await_response("nonce", client.nonce(v1::NonceRequest {})).await?;
            let nonce = parse_nonce("nonce", &answer.nonce)?;
            Ok(SessionResponse::Refused { why: status.message().to_owned(), nonce })
        }
        Err(broken) => Err(broken),
    }
}

async fn await_response<T>(
    call_name: &'static str,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, WardenConnectionError> {
    match tokio::time::timeout(ANSWER_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(WardenConnectionError::Refused { what: call_name, status: Box::new(status) }),
        Err(_) => Err(WardenConnectionError::TimedOut { what: call_name }),
    }
}

fn require_stream_message<T>(
    call_name: &'static str,
    message: Result<Option<T>, Status>,
) -> Result<T, WardenConnectionError> {
    match message {
        Ok(Some(message)) => Ok(message),
        Ok(None) => Err(WardenConnectionError::Ended { what: call_name }),
        Err(status) => Err(WardenConnectionError::Refused { what: call_name, status: Box::new(status) }),
    }
}

fn parse_envelope(call_name: &'static str, message: Option<v1::Envelope>) -> Result<Envelope, WardenConnectionError> {
    let message =
        message.ok_or(WardenConnectionError::Invalid { what: call_name, source: DecodeError::Missing("statement") })?;
    Envelope::try_from(message).map_err(|source| WardenConnectionError::Invalid { what: call_name, source })
}

fn parse_nonce(call_name: &'static str, bytes: &[u8]) -> Result<Nonce, WardenConnectionError> {
    Nonce::from_slice(bytes)
        .ok_or(WardenConnectionError::Invalid { what: call_name, source: DecodeError::OutOfRange("nonce") })
}
