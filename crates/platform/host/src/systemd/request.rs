//! The protocol between the warden and the executor: one JSON line per message.
//!
//! A request names a repair step and the unit invocation that the agents voted to repair. The executor looks the step's
//! action up in root's configuration (rule S7 in docs/protocol.md). A request expires if it is not started promptly
//! after its time of issue, or if the warden disconnects.
//!
//! The executor sends `begun` before it changes anything, and that line arrives even if the executor then dies. If the
//! connection closes without `begun`, nothing was changed. If it closes after `begun`, the result is unknown.

use crate::socket::{self, LineError};
use crate::systemd::{ActReport, BackendError};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use zeta_bft_policy::evidence::FaultClass;
use zeta_bft_policy::steps::StepId;
use zeta_bft_policy::types::{BootId, Digest, Incarnation, InvocationId, SubjectName, Timestamp};

/// Longest line in either direction, in bytes. A step's output is at most 4 KiB before JSON escaping.
const MAX_LINE: u64 = 64 * 1024;

/// The executor refuses a request that it cannot start within this time. This is shorter than the time that the warden
/// allows for the whole action (`act_timeout`).
const MAX_REQUEST_AGE: Duration = Duration::from_secs(5);

/// The error message for a request that is older than [`MAX_REQUEST_AGE`].
pub const EXPIRED: &str = "the action request expired before it could start";

/// The executor's refusal message when the configuration files say `mode = "observe"` but are otherwise invalid. The
/// warden does not load invalid files, so it may still be in act mode and request repairs.
pub const OBSERVING: &str = "the configuration is invalid and says mode = \"observe\"";

/// A request to perform one repair step on a subject's unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionRequest {
    pub subject: SubjectName,
    pub step: StepId,
    /// The unit invocation that the agents voted to repair.
    pub run: Incarnation,
    /// The fault that a quorum of agents confirmed. For a hang, the process is killed first.
    pub class: FaultClass,
    /// The digest of the warden's policy. The executor refuses the request if its own policy differs.
    pub policy: Digest,
    pub ordered_at: Timestamp,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestLine {
    subject: String,
    rung: usize,
    boot: String,
    invocation: String,
    class: String,
    policy: String,
    ordered_at_ns: u64,
}

/// A message from the executor.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ExecutorReply {
    Begun {},
    Done {
        output: String,
    },
    /// The executor refuses all requests until the operator fixes its configuration.
    Unwilling {
        why: String,
    },
    Untouched {
        why: String,
    },
    Failed {
        why: String,
    },
    /// The action began, but its result is unknown. A warden before 0.3.0 cannot parse this and records a failure.
    Lost {
        why: String,
    },
}

impl ActionRequest {
    /// Whether the request may still start at `now`. A request that is dated in the future is refused.
    pub fn is_timely(&self, now: Timestamp) -> bool {
        self.ordered_at.age_at(now).is_some_and(|age| age <= MAX_REQUEST_AGE)
    }

    /// Encodes the request as a JSON line.
    pub fn to_line(&self) -> String {
        let line = RequestLine {
            subject: self.subject.to_string(),
            rung: self.step.encode(),
            boot: HEXLOWER.encode(&self.run.boot.0),
            invocation: HEXLOWER.encode(&self.run.invocation.0),
            class: self.class.as_str().to_owned(),
            policy: HEXLOWER.encode(&self.policy.0),
            ordered_at_ns: self.ordered_at.as_nanos(),
        };
        serde_json::to_string(&line).expect("texts and numbers are JSON") + "\n"
    }

    /// Parses the fields of a request. Returns `None` if one is malformed, or if a step that is not a runbook's names a
    /// fault class on which agents cannot vote.
    fn from_line(line: &RequestLine) -> Option<Self> {
        let step = StepId::decode(line.rung);
        let is_runbook = step.runbook_step().is_some();
        let bytes = |hex: &str| HEXLOWER.decode(hex.as_bytes()).ok();

        Some(Self {
            subject: SubjectName::new(&line.subject).ok()?,
            step,
            run: Incarnation {
                boot: BootId::from_slice(&bytes(&line.boot)?)?,
                invocation: InvocationId::from_slice(&bytes(&line.invocation)?)?,
            },
            class: FaultClass::from_word(&line.class).filter(|class| class.is_votable() || is_runbook)?,
            policy: Digest::from_slice(&bytes(&line.policy)?)?,
            ordered_at: Timestamp::from_nanos(line.ordered_at_ns),
        })
    }
}

/// Sends a request to the executor and waits for the result. There is no timeout: the warden's core has its own
/// deadline.
///
/// # Errors
/// As [`read_result`].
pub async fn ask_executor(socket: &Path, request: &ActionRequest) -> Result<ActReport, BackendError> {
    let not_asked = |error: io::Error| {
        let place = socket.display();
        BackendError::NotAsked(format!("{place}: {error}. See `systemctl status zeta-bft-hand`"))
    };
    let mut stream = BufReader::new(UnixStream::connect(socket).await.map_err(not_asked)?);
    stream.get_mut().write_all(request.to_line().as_bytes()).await.map_err(not_asked)?;
    read_result(&mut stream).await
}

/// Reads the executor's replies up to the final result.
///
/// # Errors
/// [`BackendError::Untouched`] if nothing was changed. [`BackendError::NotAsked`] if the executor is unreachable or
/// refuses all requests. [`BackendError::Nonsense`] if the result is unknown.
pub async fn read_result(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<ActReport, BackendError> {
    let mut reply = read_reply(stream).await;
    if reply.is_none() {
        let why = "it disconnected before starting the action. See `journalctl -u zeta-bft-hand`";
        return Err(BackendError::NotAsked(why.into()));
    }
    if matches!(reply, Some(ExecutorReply::Begun {})) {
        reply = read_reply(stream).await;
    }
    match reply {
        Some(ExecutorReply::Done { output }) => Ok(ActReport { output }),
        Some(ExecutorReply::Unwilling { why }) => Err(BackendError::NotAsked(why)),
        Some(ExecutorReply::Untouched { why }) => Err(BackendError::Untouched(why)),
        Some(ExecutorReply::Failed { why }) => Err(BackendError::Refused(why)),
        Some(ExecutorReply::Lost { why }) => Err(BackendError::Nonsense(why)),
        Some(ExecutorReply::Begun {}) | None => {
            Err(BackendError::Nonsense("the executor started the action but reported no result".into()))
        }
    }
}

/// Reads one message from the executor. Returns `None` if the connection is closed or the message is malformed.
async fn read_reply(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<ExecutorReply> {
    socket::read_line(&mut stream.take(MAX_LINE)).await.ok()?
}

/// Reads one request. Fails with `InvalidData` if it is malformed.
pub async fn read_request(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<ActionRequest> {
    let line = socket::read_line(&mut stream.take(MAX_LINE)).await.map_err(into_io_error)?;
    let Some(line) = line else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    ActionRequest::from_line(&line).ok_or_else(malformed_request_error)
}

/// Tells the warden that the action is starting. Returns false if the warden has disconnected, which cancels the
/// request.
pub async fn announce_start(warden: &mut BufReader<UnixStream>) -> bool {
    // The warden sends nothing after its request, so anything readable means that it disconnected.
    let read = warden.get_ref().try_read(&mut [0]);
    let is_connected = warden.buffer().is_empty() && read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    is_connected && socket::write_line(warden, &ExecutorReply::Begun {}).await.is_ok()
}

/// Sends the action's result.
pub async fn send_result(
    stream: &mut (impl AsyncWrite + Unpin),
    result: Result<ActReport, BackendError>,
) -> io::Result<()> {
    let reply = match result {
        Ok(ActReport { output }) => ExecutorReply::Done { output },
        Err(BackendError::NotAsked(why)) => ExecutorReply::Unwilling { why },
        Err(BackendError::Untouched(why)) => ExecutorReply::Untouched { why },
        Err(BackendError::Refused(why)) => ExecutorReply::Failed { why },
        Err(BackendError::Nonsense(why)) => ExecutorReply::Lost { why },
        Err(error @ BackendError::Unreachable { .. }) => ExecutorReply::Lost { why: error.to_string() },
    };
    socket::write_line(stream, &reply).await.map_err(into_io_error)
}

/// Passes an I/O error on, and reports any other error as a malformed request.
fn into_io_error(error: LineError) -> io::Error {
    if let LineError::Io(error) = error { error } else { malformed_request_error() }
}

fn malformed_request_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed action request")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systemd::{connection_lost_error, is_outcome_unknown};

    fn request() -> ActionRequest {
        ActionRequest {
            subject: SubjectName::new("otto/agent").unwrap(),
            step: StepId::Ladder(1),
            run: Incarnation { boot: BootId([1; 16]), invocation: InvocationId([2; 16]) },
            class: FaultClass::Hang,
            policy: Digest([3; 32]),
            ordered_at: Timestamp::from_nanos(7),
        }
    }

    #[tokio::test]
    async fn a_request_round_trips_and_rejects_extra_or_invalid_fields() {
        let request = request();
        assert_eq!(read_request(&mut request.to_line().as_bytes()).await.unwrap(), request);
        let line = request.to_line();
        for bad in [
            line.replace("HANG", "ENVIRONMENT"),
            line.replace("otto/agent", "../../etc"),
            line.replace("\"rung\":1", "\"rung\":-1"),
            line.replace("0202", "02"),
            line.replace("\"rung\"", "\"argv\":[\"/bin/sh\"],\"rung\""),
            "\n".to_owned(),
        ] {
            assert_eq!(
                read_request(&mut bad.as_bytes()).await.unwrap_err().to_string(),
                "malformed action request",
                "{bad}"
            );
        }
        let after = |wait: Duration| request.ordered_at + wait;
        assert!(request.is_timely(after(MAX_REQUEST_AGE)));
        assert!(!request.is_timely(after(MAX_REQUEST_AGE + Duration::from_nanos(1))), "it has expired");
        assert!(!request.is_timely(Timestamp::ZERO), "it was ordered in the future");
    }

    #[tokio::test]
    async fn a_request_is_read_only_up_to_the_size_limit() {
        let line = request().to_line();
        let padded = |length: u64| " ".repeat(length as usize - line.len()) + &line;

        assert_eq!(read_request(&mut padded(MAX_LINE).as_bytes()).await.unwrap(), request());
        assert_eq!(
            read_request(&mut padded(MAX_LINE + 1).as_bytes()).await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }

    #[tokio::test]
    async fn a_repair_request_is_cancelled_if_the_warden_disconnects() {
        let (caller, hand) = UnixStream::pair().unwrap();
        let mut hand = BufReader::new(hand);
        assert!(announce_start(&mut hand).await);
        drop(caller);
        hand.get_ref().readable().await.unwrap();
        assert!(!announce_start(&mut hand).await);
    }

    #[tokio::test]
    async fn the_warden_can_tell_a_lost_result_from_a_failure() {
        for sent in [
            connection_lost_error(),
            BackendError::Nonsense("cancelled".into()),
            BackendError::Refused("status 1".into()),
        ] {
            let was_lost = is_outcome_unknown(&sent);
            let mut lines = Vec::new();
            socket::write_line(&mut lines, &ExecutorReply::Begun {}).await.unwrap();
            send_result(&mut lines, Err(sent)).await.unwrap();

            let received = read_result(&mut lines.as_slice()).await.unwrap_err();
            assert_eq!(is_outcome_unknown(&received), was_lost, "{received}");
        }
    }

    /// Returns the error that the warden gets when the executor sends `lines` and then disconnects.
    async fn reply(lines: &'static str) -> BackendError {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("hand.sock");
        let listener = tokio::net::UnixListener::bind(&place).unwrap();
        let hand = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            read_request(&mut stream).await.unwrap();
            stream.get_mut().write_all(lines.as_bytes()).await.unwrap();
        };
        let request = request();
        tokio::join!(ask_executor(&place, &request), hand).0.unwrap_err()
    }

    #[tokio::test]
    async fn an_executor_that_refuses_or_exits_before_starting_is_reported_as_having_changed_nothing() {
        assert!(matches!(reply("").await, BackendError::NotAsked(_)));
        assert!(matches!(reply("{\"unwilling\":{\"why\":\"x\"}}\n").await, BackendError::NotAsked(_)));
        assert!(matches!(reply("{\"begun\":{}}\n").await, BackendError::Nonsense(_)));
        assert!(matches!(reply("{\"begun\":{}}\n{\"untouched\":{\"why\":\"x\"}}\n").await, BackendError::Untouched(_)));
        let nobody = ask_executor(Path::new("/nonexistent/hand.sock"), &request()).await.unwrap_err();
        assert!(matches!(nobody, BackendError::NotAsked(_)));
    }
}
