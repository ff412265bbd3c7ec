//! Serves the socket through which the daemons reach `zeta-bft up`, their supervisor.
//! [`zeta_bft_backend::process::protocol`] defines the messages.

use super::pid1::{SupervisorEvent, UnitName, UnitSupervisor};
use super::{act, runbook};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::broadcast::error::RecvError;
use zeta_bft_backend::process::protocol::{self, LineError, OwnerReport, UnitReport, UpAnswer, UpRequest};
use zeta_bft_backend::process::runbook::{RunbookFailure, RunbookRequest};
use zeta_bft_host::rate::LogThrottle;
use zeta_bft_host::{clock, socket};

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The state shared by the request handlers.
#[derive(Clone)]
pub struct ServerState {
    pub pid1: UnitSupervisor,
    /// Repair steps may move or copy aside only the files below this directory.
    pub dir: PathBuf,
}

/// Binds the socket with mode 0600. It is safe to replace a stale socket, because the caller holds the directory's
/// lock.
pub fn bind(path: &Path) -> std::io::Result<UnixListener> {
    socket::listen(path, 0o600)
}

/// Accepts and serves connections until the future is dropped.
pub async fn serve(listener: UnixListener, server_state: ServerState) {
    let server_state = Arc::new(server_state);
    let mut accept_warnings = LogThrottle::default();
    let refusal_warnings = Arc::new(Mutex::new(LogThrottle::default()));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let server_state = Arc::clone(&server_state);
                let refusal_warnings = Arc::clone(&refusal_warnings);
                tokio::spawn(async move {
                    if let Err(error) = handle_connection(stream, &server_state, &refusal_warnings).await {
                        tracing::debug!(error = %error, "supervisor client disconnected");
                    }
                });
            }
            Err(error) => {
                if let Some(unsaid) = accept_warnings.say(clock::now()) {
                    tracing::warn!(error = %error, unsaid, "cannot accept a connection on the supervisor socket");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

enum ClientRequest {
    Request(UpRequest),
    Runbook(RunbookRequest),
}

/// Reads one JSON line, and tells the kind of request from its keys. `None` if the client has closed the connection.
async fn read_request(reader: &mut (impl tokio::io::AsyncBufRead + Unpin)) -> Result<Option<ClientRequest>, LineError> {
    let Some(line) = protocol::read_line::<serde_json::Value, _>(reader).await? else { return Ok(None) };
    let request = if line.get("runbook").is_some() {
        ClientRequest::Runbook(serde_json::from_value(line)?)
    } else {
        ClientRequest::Request(serde_json::from_value(line)?)
    };
    Ok(Some(request))
}

/// Reads one request from a client and answers it. Only the warden may request actions.
async fn handle_connection(
    stream: UnixStream,
    server_state: &Arc<ServerState>,
    refusal_warnings: &Mutex<LogThrottle>,
) -> Result<(), LineError> {
    let peer = stream.peer_cred()?.pid().and_then(|pid| u32::try_from(pid).ok());
    let is_from_warden = || peer.is_some_and(|pid| server_state.pid1.is_the_warden(pid));
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::new(reader);
    let received = tokio::time::timeout(REQUEST_TIMEOUT, read_request(&mut reader)).await;

    let request = match received {
        Ok(Ok(Some(ClientRequest::Request(request)))) => request,
        Ok(Ok(Some(ClientRequest::Runbook(request)))) => {
            let result = if is_from_warden() {
                runbook::run_step_or_undo(&server_state.pid1, &server_state.dir, &request).await
            } else {
                Err(RunbookFailure::Untouched("only the warden started by `up` may request actions".into()))
            };
            return protocol::write_line(&mut writer, &result).await;
        }
        Ok(Ok(None)) | Err(_) => return Ok(()),
        Ok(Err(error)) => {
            return protocol::write_line(&mut writer, &UpAnswer::Refused { why: error.to_string() }).await;
        }
    };

    let answer = match request {
        UpRequest::Watch => {
            // A watcher sends nothing more, so a completed read means that it has disconnected.
            let mut end = [0; 1];
            return tokio::select! {
                result = stream_changes(&mut writer, &server_state.pid1) => result,
                _ = reader.read(&mut end) => Ok(()),
            };
        }
        UpRequest::Read { subject } => unit_state_answer(&server_state.pid1, &subject)?,
        UpRequest::UnitOf { pid } => UpAnswer::Owner(server_state.pid1.unit_of(pid).as_ref().map(OwnerReport::from)),
        UpRequest::Act(_) if !is_from_warden() => {
            if let Some(unsaid) = refusal_warnings.lock().unwrap_or_else(PoisonError::into_inner).say(clock::now()) {
                tracing::warn!(?peer, unsaid, "refused an action request from a process other than the warden");
            }
            UpAnswer::Refused { why: "only the warden started by `up` may request actions".into() }
        }
        UpRequest::Act(permit) => {
            // Use a separate task, so that the action finishes even if the warden disconnects.
            let shared = Arc::clone(server_state);
            let acting = tokio::spawn(async move { act::run_action(&shared.pid1, &shared.dir, &permit).await });
            match acting.await {
                Ok(Ok(output)) => UpAnswer::Done { output },
                Ok(Err(_)) if server_state.pid1.is_stopping() => UpAnswer::Stopping,
                Ok(Err(error)) => refusal_answer(&error),
                // Close the connection without a reply, because the result is unknown.
                Err(_) => return Ok(()),
            }
        }
    };
    protocol::write_line(&mut writer, &answer).await
}

fn refusal_answer(error: &act::ActError) -> UpAnswer {
    UpAnswer::Refused { why: act::describe_error_chain(error) }
}

/// The answer to a query for a subject's unit: its state, or a refusal if there is no such unit.
fn unit_state_answer(supervisor: &UnitSupervisor, subject: &str) -> Result<UpAnswer, LineError> {
    let name = protocol::parse_subject(subject)?;
    match supervisor.state(&UnitName::Subject(name.clone())) {
        Some(state) => Ok(UpAnswer::Unit(UnitReport::new(&name, &state))),
        None => Ok(UpAnswer::Refused { why: format!("unknown unit `{name}`") }),
    }
}

/// Sends every subject's state, then each change. If the client falls behind, sends all states again.
async fn stream_changes(
    writer: &mut (impl tokio::io::AsyncWrite + Unpin),
    supervisor: &UnitSupervisor,
) -> Result<(), LineError> {
    loop {
        let (units, mut changes) = supervisor.watch();
        let reports = units.iter().map(|(subject, state)| UnitReport::new(subject, state)).collect();
        protocol::write_line(writer, &UpAnswer::Units(reports)).await?;
        if supervisor.is_stopping() {
            protocol::write_line(writer, &UpAnswer::Stopping).await?;
        }
        loop {
            match changes.recv().await {
                Ok(SupervisorEvent::Unit(UnitName::Subject(subject), state)) => {
                    protocol::write_line(writer, &UpAnswer::Unit(UnitReport::new(&subject, &state))).await?;
                }
                Ok(SupervisorEvent::Unit(UnitName::Warden | UnitName::Pager, _)) => {}
                Ok(SupervisorEvent::Stopping) => protocol::write_line(writer, &UpAnswer::Stopping).await?,
                Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return Ok(()),
            }
        }
    }
}
