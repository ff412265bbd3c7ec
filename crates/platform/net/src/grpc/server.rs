//! gRPC servers on Unix sockets. They identify each caller, enforce limits, and offer the health and reflection
//! services.
//!
//! * A stale socket file is replaced. A socket that a running process listens on is never taken over.
//! * The connecting process is identified ([`calling_process`]) before anything is read. If that fails, the connection
//!   is closed.
//! * Connections and calls (per user and in total), message sizes and the time to the first response are limited
//!   (`calls`). Streams have no time limit; HTTP/2 pings detect dead ones.

use super::calls::ConnectedClient;
pub use super::error::ServeError;
use super::limits::{UnixSocketLimits, has_spare_descriptors};
use super::low_wakeup_stream::LowWakeupStream;
use super::refusals::RefusedProcesses;
use super::running::{ClosableStream, RunningServer, ServerPhase, wait_for_phase};
use super::{MAX_SOCKET_PATH, PeerProcess};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};
use tonic::Status;
use tonic::service::Routes;
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_host::clock;
use zeta_bft_host::rate::LogThrottle;

/// Pause after a failed accept, for example when file descriptors run out.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Interval of keep-alive pings on an idle connection. An unanswered ping ends the client's calls.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// A longer keep-alive interval, for sockets where a hung client blocks no work. A client that exits is still noticed
/// at once, because the kernel closes its connections.
pub const QUIET_KEEP_ALIVE: Duration = Duration::from_secs(60);

/// A running server. Stops when dropped, without waiting.
#[derive(Debug)]
pub struct UnixServer {
    running: RunningServer,
    file: SocketFile,
    refusals: RefusedProcesses,
}

/// Identifies the socket file that this server created.
#[derive(Clone, Debug)]
pub struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl SocketFile {
    /// Whether the socket file still exists and has not been replaced. If false, no new client can reach this server.
    pub fn is_there(&self) -> bool {
        std::fs::symlink_metadata(&self.path).is_ok_and(|file| file.ino() == self.inode)
    }
}

impl UnixServer {
    /// Stops accepting, gives open calls one second to finish, closes the rest and removes the socket.
    pub async fn stop(mut self) {
        self.running.stop().await;
    }

    pub fn path(&self) -> &Path {
        &self.file.path
    }

    pub fn file(&self) -> &SocketFile {
        &self.file
    }

    /// Completes if the server task exits, which happens only after a serious error.
    pub async fn ended(&mut self) {
        self.running.wait_for_exit().await;
    }
}

/// The committee's processes whose requests `server` recently refused.
pub fn refused_processes(server: &UnixServer) -> RefusedProcesses {
    server.refusals.clone()
}

impl Drop for UnixServer {
    fn drop(&mut self) {
        self.running.close_connections();
        // Remove only this server's own socket file. A newer process may have bound the same path.
        if self.file.is_there() {
            let _ = std::fs::remove_file(&self.file.path);
        }
    }
}

/// Serves `routes` on a Unix socket, with `grpc.health.v1` and server reflection for `services` (the generated
/// `SERVICE_NAME`s). Must be called inside a Tokio runtime.
///
/// An idle connection is pinged every `keep_alive`.
/// Parent directories are created with mode 0755, and the socket gets `mode`. Users not in `users` share a few
/// connection slots.
pub fn serve(
    path: &Path,
    mode: u32,
    users: impl IntoIterator<Item = u32>,
    services: &[&'static str],
    routes: Routes,
    keep_alive: Duration,
) -> Result<UnixServer, ServeError> {
    let (listener, file) = listen(path, mode)?;
    let (accepted, incoming) = mpsc::channel(1);
    let running = RunningServer::start(services, routes, incoming, path.display().to_string(), keep_alive);
    let refusals = RefusedProcesses::default();
    tokio::spawn(accept_connections(
        listener,
        UnixSocketLimits::new(users),
        refusals.clone(),
        accepted,
        running.subscribe_to_phase(),
    ));
    Ok(UnixServer { running, file, refusals })
}

/// The process that sent a request. Fails with `UNAUTHENTICATED` if it did not come over a Unix socket.
pub fn calling_process<T>(request: &tonic::Request<T>) -> Result<PeerProcess, Status> {
    let client = request.extensions().get::<ConnectedClient<u32>>();
    client.and_then(|client| client.peer).ok_or_else(|| Status::unauthenticated("cannot identify the caller"))
}

/// The user to record for an order: the one behind `sudo`, if root names one. It must never decide on access.
pub fn ordering_user<T>(request: &tonic::Request<T>, sudo_uid: Option<u32>) -> Result<u32, Status> {
    let caller = calling_process(request)?.uid;
    Ok(sudo_uid.filter(|uid| caller == 0 && HoldOwner::decode(*uid) != HoldOwner::Fleet).unwrap_or(caller))
}

/// Binds a socket with permissions `mode`, after creating its directory and removing a stale socket. Also returns the
/// identity of the new socket file.
fn listen(path: &Path, mode: u32) -> Result<(UnixListener, SocketFile), ServeError> {
    let len = path.as_os_str().as_bytes().len();
    if len > MAX_SOCKET_PATH {
        return Err(ServeError::PathTooLong { path: path.to_owned(), len });
    }

    let io = |what| move |source| ServeError::Io { what, path: path.to_owned(), source };
    if let Some(parent) = path.parent() {
        zeta_bft_host::files::create_directories(parent, 0o755).map_err(io("create the directory of"))?;
    }
    remove_stale_socket(path)?;

    let listener = std::os::unix::net::UnixListener::bind(path).map_err(|source| match source.kind() {
        ErrorKind::AddrInUse => ServeError::InUse { path: path.to_owned(), pid: None },
        _ => io("listen on")(source),
    })?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).map_err(io("set the mode of"))?;

    let inode = std::fs::symlink_metadata(path).map_err(io("inspect"))?.ino();
    listener.set_nonblocking(true).map_err(io("listen on"))?;
    let file = SocketFile { path: path.to_owned(), inode };
    Ok((UnixListener::from_std(listener).map_err(io("listen on"))?, file))
}

/// Removes a socket file that no process listens on. Fails if `path` is in use or is not a socket.
fn remove_stale_socket(path: &Path) -> Result<(), ServeError> {
    let io = |what| move |source| ServeError::Io { what, path: path.to_owned(), source };
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io("inspect")(error)),
        Ok(file) if !file.file_type().is_socket() => return Err(ServeError::NotASocket { path: path.to_owned() }),
        Ok(_) => {}
    }

    match std::os::unix::net::UnixStream::connect(path) {
        Ok(stream) => {
            let owner = rustix::net::sockopt::socket_peercred(&stream).ok();
            let pid = owner.and_then(|owner| u32::try_from(owner.pid.as_raw_nonzero().get()).ok());
            Err(ServeError::InUse { path: path.to_owned(), pid })
        }
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path).map_err(io("remove the stale socket"))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        // The backlog is full, so a process is listening.
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(ServeError::InUse { path: path.to_owned(), pid: None })
        }
        Err(error) => Err(io("probe the existing socket")(error)),
    }
}

/// Identifies each new connection and, if the limits allow it, passes it to `accepted`. Ends when the server drains.
async fn accept_connections(
    listener: UnixListener,
    limits: UnixSocketLimits,
    refusals: RefusedProcesses,
    accepted: mpsc::Sender<std::io::Result<ClosableStream<LowWakeupStream, ConnectedClient<u32>>>>,
    phases: watch::Receiver<ServerPhase>,
) {
    let mut stopped = std::pin::pin!(wait_for_phase(phases.clone(), ServerPhase::Draining));
    let mut failure_log = LogThrottle::default();
    let mut over_limit_log = LogThrottle::default();
    let mut unidentified_log = LogThrottle::default();

    loop {
        let next = tokio::select! {
            () = &mut stopped => return,
            next = listener.accept() => next,
        };
        let stream = match next {
            Ok((stream, _)) => stream,
            Err(error) => {
                if let Some(unsaid) = failure_log.say(clock::now()) {
                    tracing::warn!(%error, unsaid, "accept failed");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let has_descriptors = has_spare_descriptors(&stream);
        let (peer, stream) =
            match PeerProcess::from_stream(&stream).and_then(|peer| Ok((peer, LowWakeupStream::new(stream)?))) {
                Ok(identified) => identified,
                Err(error) => {
                    if let Some(unsaid) = unidentified_log.say(clock::now()) {
                        tracing::warn!(%error, unsaid, "connection rejected");
                    }
                    continue;
                }
            };

        let refusals = limits.is_committee_user(peer.uid).then(|| refusals.clone());
        let admitted = if has_descriptors { limits.admit(peer.uid) } else { None };
        let Some(slot) = admitted else {
            if let Some(refusals) = refusals {
                refusals.record(peer.pid, clock::now());
            }
            if let Some(unsaid) = over_limit_log.say(clock::now()) {
                let why = if has_descriptors { "too many connections" } else { "too few file descriptors left" };
                tracing::warn!(uid = peer.uid, pid = peer.pid, unsaid, "connection rejected: {why}");
            }
            continue;
        };

        let client = ConnectedClient { connection_slot: Arc::new(slot), peer: Some(peer), refusals };
        if accepted
            .send(Ok(ClosableStream::new(stream, client, wait_for_phase(phases.clone(), ServerPhase::Closing))))
            .await
            .is_err()
        {
            return;
        }
    }
}
