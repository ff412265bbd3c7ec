//! The protocol between the warden and the executor: one JSON line per message.
//!
//! A request names a rung and the run that was voted on. The executor looks the rung's action up in root's configuration
//! (S7). A request carries its time of issue and expires if it is not started promptly, or if the warden disconnects.
//!
//! The executor sends `begun` before it changes anything. That line reaches the warden even if the executor then dies, so a
//! connection that closes without it means that nothing was changed.

pub use ActionRequest as Deed; // released path

use crate::backend::{ActReport, BackendError};
use crate::protocol::evidence::FaultClass;
use crate::protocol::types::{BootId, Digest, Incarnation, InvocationId, SubjectName, Timestamp};
use crate::protocol::warden::ActionPermit;
use crate::sys::clock;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

/// Longest line in either direction, in bytes: a rung's output is at most 4 KiB before JSON escapes it.
const MAX_LINE: u64 = 64 * 1024;

/// How long an order may wait until it is begun: much less than the `act_timeout` after which it counts as failed.
const BEGUN_WITHIN: Duration = Duration::from_secs(5);

/// Why a request older than [`BEGUN_WITHIN`] is refused.
pub(super) const EXPIRED: &str = "the action request expired before it could start";

/// An action request: one rung of one subject, on one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionRequest {
    /// Whose.
    pub subject: SubjectName,
    /// Which rung of its ladder, from 0.
    pub rung: usize,
    /// The run that was voted on.
    pub run: Incarnation,
    /// The certified fault: a HANG is killed first.
    pub class: FaultClass,
    /// The policy by which it was decided: a hand that reads another configuration does nothing.
    pub policy: Digest,
    /// When it was ordered.
    pub ordered_at: Timestamp,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    subject: String,
    rung: usize,
    boot: String,
    invocation: String,
    class: String,
    policy: String,
    ordered_at_ns: u64,
}

/// How it went, as the hand says it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Told {
    Begun {},
    Done {
        output: String,
    },
    /// It does nothing for this warden until a human has seen to it.
    Unwilling {
        why: String,
    },
    Untouched {
        why: String,
    },
    Failed {
        why: String,
    },
}

impl ActionRequest {
    /// What a permit allows, decided by the policy with this digest, ordered now.
    pub fn new(permit: &ActionPermit, policy: Digest) -> Self {
        Self {
            policy,
            subject: permit.subject().clone(),
            rung: permit.attempt().rung.0 as usize,
            run: permit.incarnation(),
            class: permit.class(),
            ordered_at: clock::now(),
        }
    }

    /// Whether it may still be begun at `now`. An order from the future is none.
    pub fn is_timely(&self, now: Timestamp) -> bool {
        self.ordered_at.age_at(now).is_some_and(|age| age <= BEGUN_WITHIN)
    }

    /// The line that asks for it.
    pub fn to_line(&self) -> String {
        let line = Line {
            subject: self.subject.to_string(),
            rung: self.rung,
            boot: HEXLOWER.encode(&self.run.boot.0),
            invocation: HEXLOWER.encode(&self.run.invocation.0),
            class: self.class.as_str().to_owned(),
            policy: HEXLOWER.encode(&self.policy.0),
            ordered_at_ns: self.ordered_at.as_nanos(),
        };
        serde_json::to_string(&line).expect("texts and numbers are JSON") + "\n"
    }

    fn from_line(text: &str) -> Option<Self> {
        let line: Line = serde_json::from_str(text).ok()?;
        let bytes = |hex: &str| HEXLOWER.decode(hex.as_bytes()).ok();
        Some(Self {
            subject: SubjectName::new(&line.subject).ok()?,
            rung: line.rung,
            run: Incarnation {
                boot: BootId::from_slice(&bytes(&line.boot)?)?,
                invocation: InvocationId::from_slice(&bytes(&line.invocation)?)?,
            },
            class: FaultClass::from_word(&line.class).filter(|class| class.is_votable())?,
            policy: Digest::from_slice(&bytes(&line.policy)?)?,
            ordered_at: Timestamp::from_nanos(line.ordered_at_ns),
        })
    }
}

/// Has the hand at `socket` do it. It may take as long as its rung; the core's own deadline does not wait for it.
///
/// # Errors
/// [`BackendError::NotAsked`] when the hand could not be asked, [`BackendError::Untouched`] when it touched nothing.
pub async fn ask(socket: &Path, request: &ActionRequest) -> Result<ActReport, BackendError> {
    let not_asked = |error: io::Error| {
        let place = socket.display();
        BackendError::NotAsked(format!("{place}: {error}. See `systemctl status zeta-bft-hand`"))
    };
    let mut stream = BufReader::new(UnixStream::connect(socket).await.map_err(not_asked)?);
    stream.get_mut().write_all(request.to_line().as_bytes()).await.map_err(not_asked)?;
    answer(&mut stream).await
}

/// What the hand says of a deed, to its last word.
///
/// # Errors
/// [`BackendError::Untouched`] when it touched nothing, [`BackendError::NotAsked`] when it cannot be had to.
pub async fn answer(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<ActReport, BackendError> {
    let mut told = hear(stream).await;
    if told.is_none() {
        let why = "it disconnected before starting the action. See `journalctl -u zeta-bft-hand`";
        return Err(BackendError::NotAsked(why.into()));
    }
    if matches!(told, Some(Told::Begun {})) {
        told = hear(stream).await;
    }
    match told {
        Some(Told::Done { output }) => Ok(ActReport { output }),
        Some(Told::Unwilling { why }) => Err(BackendError::NotAsked(why)),
        Some(Told::Untouched { why }) => Err(BackendError::Untouched(why)),
        Some(Told::Failed { why }) => Err(BackendError::Refused(why)),
        Some(Told::Begun {}) | None => {
            Err(BackendError::Nonsense("the executor started the action but reported no result".into()))
        }
    }
}

async fn hear(stream: &mut (impl AsyncBufRead + Unpin)) -> Option<Told> {
    line(stream).await.ok().and_then(|line| serde_json::from_str(&line).ok())
}

/// Takes one deed from a connection.
///
/// # Errors
/// What the system says; `InvalidData` when it is none.
pub async fn take(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<ActionRequest> {
    let line = line(stream).await?;
    ActionRequest::from_line(&line)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "malformed action request"))
}

/// Says that it begins now. False when the caller no longer waits: then it does not want it done.
pub async fn begin(stream: &mut BufReader<UnixStream>) -> bool {
    // It has said all it had to say, so nothing but the end can be read.
    let read = stream.get_ref().try_read(&mut [0]);
    let waits = stream.buffer().is_empty() && read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    waits && say(stream, &Told::Begun {}).await.is_ok()
}

/// Says how a deed went.
///
/// # Errors
/// What the system says.
pub async fn tell(stream: &mut (impl AsyncWrite + Unpin), went: Result<ActReport, BackendError>) -> io::Result<()> {
    let told = match went {
        Ok(ActReport { output }) => Told::Done { output },
        Err(BackendError::NotAsked(why)) => Told::Unwilling { why },
        Err(BackendError::Untouched(why)) => Told::Untouched { why },
        Err(BackendError::Refused(why)) => Told::Failed { why },
        Err(error) => Told::Failed { why: error.to_string() },
    };
    say(stream, &told).await
}

async fn say(stream: &mut (impl AsyncWrite + Unpin), told: &Told) -> io::Result<()> {
    let line = serde_json::to_string(told).expect("texts are JSON") + "\n";
    stream.write_all(line.as_bytes()).await
}

async fn line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    stream.take(MAX_LINE).read_line(&mut line).await?;
    if line.ends_with('\n') { Ok(line) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> ActionRequest {
        ActionRequest {
            subject: SubjectName::new("otto/agent").unwrap(),
            rung: 1,
            run: Incarnation { boot: BootId([1; 16]), invocation: InvocationId([2; 16]) },
            class: FaultClass::Hang,
            policy: Digest([3; 32]),
            ordered_at: Timestamp::from_nanos(7),
        }
    }

    #[test]
    fn a_deed_names_a_rung_and_a_run_and_nothing_else() {
        let request = request();
        assert_eq!(ActionRequest::from_line(&request.to_line()), Some(request.clone()));
        let line = request.to_line();
        for bad in [
            line.replace("HANG", "ENVIRONMENT"),
            line.replace("otto/agent", "../../etc"),
            line.replace("\"rung\":1", "\"rung\":-1"),
            line.replace("0202", "02"),
            line.replace("\"rung\"", "\"argv\":[\"/bin/sh\"],\"rung\""),
            String::new(),
        ] {
            assert_eq!(ActionRequest::from_line(&bad), None, "{bad}");
        }
        let after = |wait: Duration| request.ordered_at + wait;
        assert!(request.is_timely(after(BEGUN_WITHIN)));
        assert!(!request.is_timely(after(BEGUN_WITHIN + Duration::from_nanos(1))), "it is late");
        assert!(!request.is_timely(Timestamp::ZERO), "it was ordered in the future");
    }

    #[tokio::test]
    async fn a_caller_that_hung_up_no_longer_wants_it_done() {
        let (caller, hand) = UnixStream::pair().unwrap();
        let mut hand = BufReader::new(hand);
        assert!(begin(&mut hand).await);
        drop(caller);
        hand.get_ref().readable().await.unwrap();
        assert!(!begin(&mut hand).await);
    }

    /// What the warden makes of a hand that says these lines and ends.
    async fn told(lines: &'static str) -> BackendError {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("hand.sock");
        let listener = tokio::net::UnixListener::bind(&place).unwrap();
        let hand = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            take(&mut stream).await.unwrap();
            stream.get_mut().write_all(lines.as_bytes()).await.unwrap();
        };
        let request = request();
        tokio::join!(ask(&place, &request), hand).0.unwrap_err()
    }

    #[tokio::test]
    async fn a_hand_that_ended_before_it_began_or_is_unwilling_has_touched_nothing_and_is_told_of() {
        assert!(matches!(told("").await, BackendError::NotAsked(_)));
        assert!(matches!(told("{\"unwilling\":{\"why\":\"x\"}}\n").await, BackendError::NotAsked(_)));
        assert!(matches!(told("{\"begun\":{}}\n").await, BackendError::Nonsense(_)));
        assert!(matches!(told("{\"begun\":{}}\n{\"untouched\":{\"why\":\"x\"}}\n").await, BackendError::Untouched(_)));
        let nobody = ask(Path::new("/nonexistent/hand.sock"), &request()).await.unwrap_err();
        assert!(matches!(nobody, BackendError::NotAsked(_)));
    }
}
