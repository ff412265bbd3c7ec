//! The agent's listeners: its Unix socket, its optional TCP port, and the HTTP port for metrics and the status page.

use crate::inspect::{self, AgentInspector};
use crate::observers::Observers;
use crate::peers::{self, AgentContext};
use crate::{AgentError, status_page};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::info;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_net::grpc::limits::unit_uids;
use zeta_bft_net::grpc::server::{self, UnixServer};
use zeta_bft_net::grpc::tls::TcpServer;
use zeta_bft_net::http;
use zeta_bft_net::v1::inspect_service_server::SERVICE_NAME as INSPECT;
use zeta_bft_net::v1::peer_service_server::SERVICE_NAME as PEER;
use zeta_bft_published::own_text::OwnTextReaders;

/// The mode of the agent's socket. Any local user may connect, because peers are identified by their process, and
/// statements by their signatures.
const SOCKET_MODE: u32 = 0o666;

pub(super) struct AgentServers {
    socket: UnixServer,
    tcp: Option<TcpServer>,
    web: http::HttpServer,
    /// Dropping this makes the HTTP server finish its requests and end.
    drain: oneshot::Sender<()>,
}

impl AgentServers {
    pub async fn start(
        settings: &Settings,
        web_address: SocketAddr,
        agent: &Arc<AgentContext>,
        observers: &Observers,
        health: &http::DaemonHealth,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, AgentError> {
        let paths = &settings.paths;
        let inspector = AgentInspector {
            me: agent.me.clone(),
            roster: Arc::clone(&agent.roster),
            policy: Arc::clone(&agent.policy),
            has_isolated_users: settings.isolation,
            readers: OwnTextReaders::new(&settings.paths, []),
            sender: agent.sender.clone(),
            probe_results: observers.probe_results.clone(),
        };
        let routes = || peers::routes(Arc::clone(agent)).add_service(inspect::service(inspector.clone()));

        let path = paths.agent_socket(&agent.me);
        let known_uids = unit_uids(&agent.policy);
        let socket =
            server::serve(&path, SOCKET_MODE, known_uids, &[PEER, INSPECT], routes(), server::QUIET_KEEP_ALIVE)?;

        let mut tcp = None;
        if let Some(configured) = agent.tcp.clone() {
            tcp = configured.serve(routes(), agent.metrics.clone())?;
            tasks.spawn(configured.watch_certificates(agent.metrics.clone()));
        }

        let (drain, draining) = oneshot::channel();
        let drained = async {
            let _ = draining.await;
        };
        let address_file = paths.metrics_address(&format!("agent-{}", agent.me));
        let page = status_page::routes(settings, inspector.clone(), observers.tick_log.clone());
        let router = http::routes(agent.metrics.exposition(), health.clone()).merge(page);
        let web =
            http::serve(web_address, ServiceManager::for_paths(paths).into(), address_file, router, drained).await?;

        info!(persona = %agent.me, socket = %socket.path().display(), metrics = %web.addr, "agent started");
        Ok(Self { socket, tcp, web, drain })
    }

    pub async fn stop(self) {
        drop(self.drain);
        if let Some(tcp) = self.tcp {
            tcp.stop().await;
        }
        self.socket.stop().await;
        let _ = self.web.task.await;
    }
}
