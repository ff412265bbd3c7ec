//! Bounds the memory that gRPC calls can use. The limits apply to every caller, because the server reads a call's first
//! message before it checks the caller's key.
//!
//! * One client (a user or a certificate holder) can have `CALLS_PER_CLIENT` calls in progress per socket, and all
//!   clients together `CALLS_IN_TOTAL`, plus a few per configured unit. Further calls are refused. A call counts
//!   until its request and response are both dropped.
//! * Each method has a [`SizeLimit`] for its messages. Those that accept [`super::MAX_MESSAGE`] identify the caller
//!   before reading any message.
//! * For all other methods, messages are read at once and buffered here. The call ends if more than [`UNREAD_MESSAGES`]
//!   times its limit is buffered because the client reads no responses. It also ends if a started message is not
//!   complete within [`TIMEOUT`], even after the response began.
//! * A connection buffers at most [`STREAM_WINDOW`] bytes per call, [`CONNECTION_WINDOW`] in total, and
//!   [`MAX_HEADER_BYTES`] bytes of headers.
//!
//! Worst-case memory use per socket:
//!
//! * One client's requests use 10 MiB. That is 64 calls of 96 KiB (16 KiB buffered, 48 KiB for a partial message with
//!   its newest frame, tonic's buffer, headers) and 24 connections of 128 KiB (64 KiB unread, plus connection state).
//! * A committee's user can add 12 MiB by sending an evidence document on every call: 64 calls, each with three more
//!   copies of 64 KiB.
//! * One client's unread responses add 16 MiB: 64 responses of 256 KiB.
//! * All clients together can use five times as much as one client, and all users outside the committee together twice
//!   as much.
//! * Unread frames also keep their read buffers, so a connection can hold up to 3 MiB while the caller of an
//!   unbuffered method is being identified.

use super::PeerProcess;
use super::limits::{CallPermit, ConnectionSlot};
use super::refusals::RefusedProcesses;
use super::sizes::SizeLimit;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use zeta_bft_host::clock;

/// Maximum concurrent calls on one connection.
pub(super) const CALLS_PER_CONNECTION: u32 = 16;
/// The complete messages that are buffered for one call may take the space of this many of the largest size.
const UNREAD_MESSAGES: usize = 2;
/// Each buffered message counts as its length plus this many bytes.
const MESSAGE_OVERHEAD: usize = 64;
/// HTTP/2 flow-control window of one call, in bytes.
pub(super) const STREAM_WINDOW: u32 = 32 * 1024;
/// HTTP/2 flow-control window of one connection, in bytes. The protocol allows no smaller initial value.
pub(super) const CONNECTION_WINDOW: u32 = 65_535;
/// Maximum size of one call's headers, in bytes.
pub(super) const MAX_HEADER_BYTES: u32 = 8 * 1024;
/// Timeout for a response to begin, and for a started message to arrive completely.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The methods without a response timeout. `Submit` responds when its request stream ends, and a test when each
/// destination has answered or reached its own time limit.
const UNTIMED_METHODS: [&str; 3] =
    ["/zeta.bft.v1.WardenService/Submit", "/zeta.bft.v1.PageService/Test", "/zeta.bft.v1.PageService/TestDigest"];
const CHALLENGE_METHOD: &str = "/zeta.bft.v1.WardenService/Challenge";
/// Length of the gRPC message prefix: a compression flag and a 4-byte length.
const PREFIX_LEN: usize = 5;

/// The client at the other end of a connection. `K` is the key by which its calls are counted: a uid or a certificate
/// holder.
#[derive(Clone)]
pub(super) struct ConnectedClient<K: Ord> {
    /// The client's connection slot.
    pub(super) connection_slot: Arc<ConnectionSlot<K>>,
    /// The client's process; `None` over TCP.
    pub(super) peer: Option<PeerProcess>,
    /// The list in which refused calls are recorded. Set only if the client is one of the committee's processes.
    pub(super) refusals: Option<RefusedProcesses>,
}

/// Middleware that applies the limits on concurrent calls, message size and response time to one call. It records a
/// refusal of one of the committee's processes, so that its silence is not taken for a hang.
pub(super) async fn enforce_limits<K: Ord + Send + Sync + 'static>(request: Request, next: Next) -> Response {
    let Some(client) = request.extensions().get::<ConnectedClient<K>>() else {
        return Status::unauthenticated("cannot identify the caller").into_http();
    };

    let refusals = client.refusals.clone();
    let peer = client.peer;
    let record_refusal = || {
        if let Some(refusals) = &refusals
            && let Some(peer) = peer
        {
            refusals.record(peer.pid, clock::now());
        }
    };
    let Some(call) = client.connection_slot.begin_call().map(Arc::new) else {
        record_refusal();
        return Status::resource_exhausted("too many concurrent calls").into_http();
    };

    let path = request.uri().path();
    let is_committee = refusals.is_some();
    let size_limit = SizeLimit::for_path(path, is_committee);
    let has_timeout = !UNTIMED_METHODS.contains(&path);
    // The warden opens a challenge stream only after systemd has identified the caller, which can be slow or fail.
    // Count the caller as refused meanwhile, so that it is not restarted for ignoring a challenge that it could not
    // receive.
    let wants_challenges = path == CHALLENGE_METHOD;
    if wants_challenges {
        record_refusal();
    }

    let request = match size_limit {
        SizeLimit::Buffered(max_bytes) => request.map(|body| buffered_body(body, max_bytes)),
        SizeLimit::AfterCallerCheck => request,
    };
    let request = request.map(|body| counted_body(body, Arc::clone(&call)));
    let response = if has_timeout {
        tokio::time::timeout(TIMEOUT, next.run(request))
            .await
            .unwrap_or_else(|_| Status::deadline_exceeded("request timed out").into_http())
    } else {
        next.run(request).await
    };
    if wants_challenges {
        record_refusal();
    }

    response.map(|body| counted_body(body, call))
}

/// Wraps `body` so that `call` counts against the limits until the body is dropped.
fn counted_body<K: Ord + Send + Sync + 'static>(body: Body, call: Arc<CallPermit<K>>) -> Body {
    Body::new(body.map_err(move |error| {
        let _owned_by_the_body = &call;
        error
    }))
}

/// Reads a request body eagerly into a bounded buffer, so that unread data does not use up the connection's HTTP/2
/// flow-control window.
fn buffered_body(body: Body, max_bytes: usize) -> Body {
    // The channel is unbounded, but `buffered_bytes` limits the bytes in it.
    let (messages, receiver) = mpsc::unbounded_channel();
    let buffered_bytes = Arc::new(AtomicUsize::new(0));
    tokio::spawn(read_messages(body, max_bytes, messages, Arc::clone(&buffered_bytes)));
    Body::from_stream(UnboundedReceiverStream::new(receiver).map(move |message: Result<Bytes, Status>| {
        if let Ok(message) = &message {
            buffered_bytes.fetch_sub(message.len() + MESSAGE_OVERHEAD, Ordering::Relaxed);
        }
        message
    }))
}

/// Splits `body` into whole gRPC messages and sends them to `messages`, until the body ends or breaks a limit.
/// `buffered_bytes` counts the bytes that were sent and not yet received.
async fn read_messages(
    body: Body,
    max_bytes: usize,
    messages: mpsc::UnboundedSender<Result<Bytes, Status>>,
    buffered_bytes: Arc<AtomicUsize>,
) {
    let reading = async {
        let mut frames = body.into_data_stream();
        let mut partial = Vec::new();
        let mut deadline = clock::deadline(TIMEOUT);
        loop {
            let frame = if partial.is_empty() {
                frames.next().await
            } else {
                tokio::time::timeout_at(deadline, frames.next())
                    .await
                    .map_err(|_| Status::deadline_exceeded("timed out waiting for the rest of a message"))?
            };
            let Some(frame) = frame else { break };
            let frame = frame.map_err(|error| Status::cancelled(error.to_string()))?;

            if partial.is_empty() {
                deadline = clock::deadline(TIMEOUT);
            }
            // Copy the frame: keeping it would pin a larger part of the connection's buffer.
            partial.extend_from_slice(&frame);

            while let Some(len) = first_message_len(&partial, max_bytes)? {
                let message = Bytes::copy_from_slice(&partial[..len]);
                let cost = len + MESSAGE_OVERHEAD;
                if buffered_bytes.fetch_add(cost, Ordering::Relaxed) + cost > UNREAD_MESSAGES * max_bytes {
                    return Err(Status::resource_exhausted("too many requests with unread responses"));
                }
                if messages.send(Ok(message)).is_err() {
                    return Ok(());
                }
                partial.drain(..len);
                deadline = clock::deadline(TIMEOUT);
            }
        }
        if partial.is_empty() { Ok(()) } else { Err(Status::invalid_argument("the last message is truncated")) }
    };

    let result = tokio::select! {
        () = messages.closed() => return,
        result = reading => result,
    };
    if let Err(status) = result {
        // Ignore the error if the receiver is gone.
        let _ = messages.send(Err(status));
    }
}

/// The length of the first message including its prefix, or `None` while it is incomplete.
fn first_message_len(bytes: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    // The prefix is a compression flag and a big-endian length.
    let Some(&[_, a, b, c, d]) = bytes.first_chunk::<PREFIX_LEN>() else { return Ok(None) };
    let len = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
    if len > max_bytes {
        let why = format!("message too large: {len} bytes, limit {max_bytes}");
        return Err(Status::out_of_range(why));
    }

    let total_len = PREFIX_LEN + len;
    if bytes.len() >= total_len { Ok(Some(total_len)) } else { Ok(None) }
}
