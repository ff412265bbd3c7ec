//! Keeps the public API `zeta_bft::grpc` of earlier releases working.

pub use zeta_bft_net::grpc::{MAX_MESSAGE, MAX_SOCKET_PATH, PeerProcess as Peer};

released! {
    client = zeta_bft_net::grpc::client::{JitteredBackoff as Backoff, CONNECT_LIMIT, UnixConnectError as ConnectError, UnixConnection as Connection, connect};
    limits = zeta_bft_net::grpc::limits::{CallPermit as Call, ClientLimits as Guests, Inbox, InboxSender, InboxLane as Lane, UnixSocketLimits as Neighbours, ConnectionSlot as Place, InboxError as Refused, QueryPermit as Visit,
        QueryLimiter as Visitors, inbox_channel as inbox, has_spare_descriptors as leaves_files};
}

pub mod server {
    pub use zeta_bft_net::grpc::server::{ServeError, SocketFile, UnixServer as Server, calling_process as peer};

    /// Serves `routes` on a Unix socket, with `grpc.health.v1` and server reflection for `services`.
    pub fn serve(
        path: &std::path::Path,
        mode: u32,
        users: impl IntoIterator<Item = u32>,
        services: &[&'static str],
        routes: tonic::service::Routes,
    ) -> Result<Server, ServeError> {
        use zeta_bft_net::grpc::server::{KEEP_ALIVE, serve};
        serve(path, mode, users, services, routes, KEEP_ALIVE)
    }
}
pub mod tls {
    pub use zeta_bft_net::grpc::tls::{
        ExpectedServer as Wanted, HANDSHAKE_LIMIT, HandshakeOutcome as Outcome, InspectorName, KeyHolder as Holder,
        MAX_HANDSHAKES as HANDSHAKES, TcpServer, TlsConnectError as ConnectError, TlsIdentity as Identity,
        TlsKeyError as BadKey, TlsMaterial as Material, TlsMaterialError as MaterialError, TlsPaths as Place,
        calling_key_holder as holder, serve,
    };
    pub mod issue {
        pub use zeta_bft_net::grpc::tls::issue::{
            CA_LIFE, CertificateAuthority as Authority, IssueError, LEAF_LIFE, RENEW_BEFORE, Validity,
        };
    }
}
