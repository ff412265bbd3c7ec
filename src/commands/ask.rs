//! Queries the running daemons, with timeouts, and explains failures to the operator.

pub use zeta_bft_cli::output::{json_line, print, say};
pub(super) use zeta_bft_cli::output::{print_if_open, replace_controls};

use super::terminal::Terminal;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::client::{UnixConnectError, connect_with_keep_alive, connect_with_rare_pings};
use zeta_bft_net::grpc::sizes::MAX_VIEW;
use zeta_bft_net::grpc::tls::{self, ExpectedServer, KeyHolder, TlsIdentity, TlsMaterial, TlsMaterialError, TlsPaths};
use zeta_bft_net::keys;
use zeta_bft_net::v1;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;
use zeta_bft_net::v1::operator_service_client::OperatorServiceClient;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::slowness;

/// Timeout for a query to a daemon.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// How much longer a query waits for the warden while the agents report that the node is too slow.
const SLOW_NODE_EXTRA_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for an operator command, which is answered only after the journal is synced.
pub(super) const ORDER_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of the read-only `InspectService`.
pub(super) fn inspect_client(channel: Channel) -> InspectServiceClient<Channel> {
    InspectServiceClient::new(channel).max_decoding_message_size(MAX_VIEW)
}

pub(super) fn operator_client(channel: Channel) -> OperatorServiceClient<Channel> {
    OperatorServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

/// A subject, or all of them.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct Target {
    /// The subject or its unit, such as `otto`, `otto/agent` or `k3s.service`.
    #[arg(value_name = "SUBJECT")]
    subject: Option<String>,
    /// Apply to all subjects.
    #[arg(long)]
    all: bool,
}

impl Target {
    /// The subject for a request; `None` means all.
    pub fn into_wire(self) -> Option<String> {
        debug_assert!(self.all || self.subject.is_some(), "the parser demands one of them");
        self.subject
    }
}

/// Runs a query to completion on a single-threaded runtime.
pub fn block_on<T>(question: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(question)
}

/// Why a query got no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum Silence {
    #[error(transparent)]
    NoConnection(#[from] UnixConnectError),
    #[error(transparent)]
    NotThere(#[from] tls::TlsConnectError),
    #[error("{}", replace_controls(.0.message()))]
    Refused(Box<Status>),
    /// The daemon did not answer in time.
    #[error("no answer within {} s", .0.as_secs())]
    TimedOut(Duration),
}

impl Silence {
    /// Whether the daemon rejected the request itself, so that asking another daemon would not help.
    pub fn is_refusal(&self) -> bool {
        let codes = [Code::NotFound, Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition];
        matches!(self, Self::Refused(status) if codes.contains(&status.code()))
    }

    /// Converts to a failure with a hint and exit code 3.
    pub fn into_failure(self) -> Failure {
        let as_owner = "run this command as root, or as the user that started `zeta-bft up`";
        let hint = match &self {
            Self::NoConnection(UnixConnectError::Refused { source, .. })
                if source.kind() == std::io::ErrorKind::PermissionDenied =>
            {
                as_owner
            }
            Self::Refused(status) if status.code() == Code::PermissionDenied => as_owner,
            Self::NoConnection(UnixConnectError::Absent { .. }) => {
                "check `systemctl status zeta-bft-warden`, or start `zeta-bft up` (with the same --dir, if any)"
            }
            Self::NotThere(tls::TlsConnectError::NotTrusted { .. }) => {
                "check that this is an agent's address and that the --identity directory has the node's current roster"
            }
            Self::NotThere(tls::TlsConnectError::Unwelcome { .. }) => {
                "the certificate may be expired or revoked; renew it with `zeta-bft certify --inspector`"
            }
            _ => return Failure::new(self).code(3),
        };
        Failure::new(self).code(3).hint(hint)
    }
}

/// Queries the daemon that listens on `socket`. Waits longer for the warden while the node is reported to be slow.
pub(crate) async fn query<T, F>(socket: &Path, question: impl FnOnce(Channel) -> F) -> Result<T, Silence>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let is_warden = socket.ends_with("warden/inspect.sock");
    let is_slow = || is_warden && socket.ancestors().nth(2).is_some_and(slowness::is_slow_node_reported);
    let keep_alive = if is_slow() { SLOW_NODE_EXTRA_TIMEOUT } else { PATIENCE };

    let mut query = pin!(async {
        let channel = connect_with_keep_alive(socket, keep_alive).await?.channel;
        response_body(question(channel).await)
    });
    match with_timeout(PATIENCE, &mut query).await {
        Err(Silence::TimedOut(_)) if is_slow() => tokio::time::timeout(SLOW_NODE_EXTRA_TIMEOUT, query)
            .await
            .unwrap_or(Err(Silence::TimedOut(PATIENCE + SLOW_NODE_EXTRA_TIMEOUT))),
        answer => answer,
    }
}

/// Asks the warden for the committee's status and its list of problems.
pub(super) async fn ask_overview(paths: &Paths, request: v1::QuorumRequest) -> Result<NodeOverview, Silence> {
    let question = async |channel| {
        let response = inspect_client(channel).quorum(NodeOverview::grpc_request(request)).await?;
        Ok(Response::new(NodeOverview::from_grpc_response(response)))
    };
    query(&paths.inspect_socket(), question).await
}

/// Asks the warden or agent that listens on `socket` for the committee's status.
pub(super) async fn ask_quorum(socket: &Path, request: v1::QuorumRequest) -> Result<v1::QuorumView, Silence> {
    query(socket, async |channel| inspect_client(channel).quorum(request).await).await
}

/// Asks the warden for the status of all subjects.
pub(super) async fn ask_view(paths: &Paths) -> Result<v1::QuorumView, Silence> {
    ask_quorum(&paths.inspect_socket(), v1::QuorumRequest::default()).await
}

/// Asks the warden for the recent repairs that it keeps in memory, of one subject or of all.
pub(super) async fn ask_history(paths: &Paths, subject: Option<&str>) -> Result<Streaming<v1::HistoryEntry>, Silence> {
    let request = v1::HistoryRequest { subject: subject.map(str::to_owned) };
    query(&paths.inspect_socket(), async |channel| inspect_client(channel).history(request).await).await
}

pub(super) async fn read_all<T>(mut stream: Streaming<T>) -> Result<Vec<T>, Silence> {
    let mut all = Vec::new();
    while let Some(item) = stream.message().await.map_err(|status| Silence::Refused(Box::new(status)))? {
        all.push(item);
    }
    Ok(all)
}

/// The address of an agent on another machine, and the client identity to use.
#[derive(Debug)]
pub struct Remote {
    identity: TlsIdentity,
    address: SocketAddr,
}

impl Remote {
    /// Prepares to query a remote node at `address`, a host and port. `directory` holds the client's key and certificate,
    /// as created by `zeta-bft certify --inspector`.
    pub async fn new(address: &str, directory: &Path) -> Result<Self, Failure> {
        let mut found = tokio::net::lookup_host(address).await.map_err(|error| {
            Failure::new(format!("{address}: {error}")).hint("give a host and port, such as 10.0.0.1:9484").code(3)
        })?;
        let Some(address) = found.next() else {
            return Err(Failure::new(format!("{address} does not resolve to an IP address")).code(3));
        };

        let tls_paths = TlsPaths::for_inspector(directory);
        let invalid_identity = |error: TlsMaterialError| {
            Failure::new(error).hint("--identity must be a directory created by `zeta-bft certify --inspector`").code(3)
        };
        let key = keys::load(&directory.join("inspector.pem")).map_err(|error| Failure::new(error).code(3))?;
        TlsMaterial::read(&tls_paths)
            .and_then(|material| material.check_own(&key.public(), &tls_paths))
            .map_err(invalid_identity)?;
        Ok(Self { identity: TlsIdentity::new(tls_paths, &key)?, address })
    }

    /// Queries the agent. Also returns its identity, from its certificate.
    pub(crate) async fn query<T, F>(&self, question: impl FnOnce(Channel) -> F) -> Result<(T, KeyHolder), Silence>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        with_timeout(PATIENCE, async {
            let (channel, holder) = self.identity.connect(self.address, ExpectedServer::AnyAgent).await?;
            Ok((response_body(question(channel).await)?, holder))
        })
        .await
    }
}

/// Sends an operator command to the warden and prints its answer.
pub(crate) fn send_order_and_print<F>(paths: &Paths, order: impl FnOnce(Channel) -> F) -> Result<ExitCode, Failure>
where
    F: Future<Output = Result<Response<v1::OperatorResponse>, Status>>,
{
    let response = block_on(async {
        call_warden_as_operator(paths, order).await.map_err(|silence| silence.into_failure().code(1))
    })?;
    print(&Terminal::stdout().wrap_lines(&format!("{}\n", replace_controls(&response.text))))?;
    Ok(ExitCode::SUCCESS)
}

/// Makes one call on the warden's operator socket. After a timeout, the warden may still carry out the order.
/// `zeta-bft quorum` shows whether it did.
pub(super) async fn call_warden_as_operator<T, F>(paths: &Paths, order: impl FnOnce(Channel) -> F) -> Result<T, Silence>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    with_timeout(ORDER_TIMEOUT, async {
        let channel = connect_with_rare_pings(&paths.operator_socket()).await?.channel;
        response_body(order(channel).await)
    })
    .await
}

/// The message of a gRPC response. An error status counts as the daemon's refusal.
pub(super) fn response_body<T>(answer: Result<Response<T>, Status>) -> Result<T, Silence> {
    answer.map(Response::into_inner).map_err(|status| Silence::Refused(Box::new(status)))
}

pub(super) async fn with_timeout<T>(
    limit: Duration,
    query: impl Future<Output = Result<T, Silence>>,
) -> Result<T, Silence> {
    tokio::time::timeout(limit, query).await.unwrap_or(Err(Silence::TimedOut(limit)))
}
