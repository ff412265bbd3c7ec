//! A stub warden for a real fleet process. `up` has no k3s, so the test decides when k3s fails and recovers.

use std::sync::{Arc, Mutex, MutexGuard};
use testkit::local::Node;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::server::{KEEP_ALIVE, serve};
use zeta_bft_net::v1;
use zeta_bft_net::v1::fleet_gate_service_server::{FleetGateService, FleetGateServiceServer};
use zeta_bft_net::v1::inspect_service_server::{InspectService, InspectServiceServer};

#[derive(Debug, Default)]
pub struct State {
    pub failing: bool,
    pub wants_slot: bool,
    /// How many times this stub warden has used a repair slot to restart k3s. The simulated k3s keeps failing after a
    /// restart, until the test clears `failing`.
    pub restarts: u64,
    pub blocker: String,
    pub alerts: Vec<v1::FleetAlert>,
    /// The alerts that the fleet process's last report marked as cleared.
    pub cleared: Vec<String>,
}

#[derive(Clone, Default)]
struct Warden(Arc<Mutex<State>>);

/// A node with a k3s subject, a real fleet process and the stub warden.
pub struct K3sNode {
    pub node: Node,
    warden: Warden,
}

impl K3sNode {
    pub fn start(name: &str, role: &str, fleet: &str) -> Self {
        let mut new = Self::new(name, role, fleet);
        new.node.start(&["fleet", "serve"]);
        new
    }

    /// Creates the node without starting its fleet process.
    pub fn new(name: &str, role: &str, fleet: &str) -> Self {
        let node = Node::new(name, &format!("[subjects.k3s]\nkind = \"k3s\"\nrole = \"{role}\"\n{fleet}"));
        let warden = Warden::default();
        let sockets = [node.file("run/warden/fleet.sock"), node.paths.inspect_socket()];
        let routes = Routes::new(FleetGateServiceServer::new(warden.clone()));
        let routes = routes.add_service(InspectServiceServer::new(warden.clone()));
        std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let _servers =
                    sockets.map(|socket| serve(&socket, 0o600, [], &[], routes.clone(), KEEP_ALIVE).unwrap());
                std::future::pending::<()>().await;
            });
        });
        Self { node, warden }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.warden.0.lock().unwrap()
    }

    pub fn set(&self, failing: bool, wants_slot: bool) {
        let mut state = self.state();
        state.failing = failing;
        state.wants_slot = wants_slot;
    }

    pub fn restarts(&self) -> u64 {
        self.state().restarts
    }

    pub fn is_blocked_by(&self, words: &str) -> bool {
        self.state().blocker.contains(words)
    }

    pub fn has_cleared(&self, cause: &str) -> bool {
        self.state().cleared.iter().any(|cleared| cleared == cause)
    }

    pub fn has_paged(&self, cause: &str, words: &str) -> bool {
        self.state().alerts.iter().any(|alert| alert.cause == cause && alert.text.contains(words))
    }
}

#[tonic::async_trait]
impl FleetGateService for Warden {
    async fn report(&self, request: Request<v1::FleetReport>) -> Result<Response<v1::FleetGate>, Status> {
        let report = request.into_inner();
        let at_ns = clock::now().as_nanos();
        let mut state = self.0.lock().unwrap();
        if state.wants_slot && report.grant.is_some_and(|grant| at_ns < grant.until_ns) {
            state.wants_slot = false;
            state.restarts += 1;
        }
        state.blocker = report.blocker.unwrap_or_default();
        state.alerts.extend(report.alerts);
        state.cleared = report.cleared;
        Ok(Response::new(v1::FleetGate {
            at_ns,
            episode: 1 << 32 | 7,
            wants_slot: state.wants_slot,
            acting: false,
            last_restart: state.restarts,
            healthy: !state.failing,
            hold_serial: report.hold.map_or(0, |hold| hold.serial),
        }))
    }

    async fn r#override(&self, _: Request<v1::FleetOverrideRequest>) -> Result<Response<v1::OperatorResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

#[tonic::async_trait]
impl InspectService for Warden {
    type WatchStream = tokio_stream::Empty<Result<v1::QuorumView, Status>>;
    type HistoryStream = tokio_stream::Empty<Result<v1::HistoryEntry, Status>>;

    async fn quorum(&self, _: Request<v1::QuorumRequest>) -> Result<Response<v1::QuorumView>, Status> {
        let failing = self.0.lock().unwrap().failing;
        let (verdict, health, status) = if failing { ("DOWN", "failing", "degraded") } else { ("UP", "ok", "healthy") };
        let verdicts = vec![v1::VerdictView { verdict: verdict.into(), ..Default::default() }];
        Ok(Response::new(v1::QuorumView {
            status: status.into(),
            threshold: 1,
            personas: vec![v1::PersonaView { live: true, ..Default::default() }],
            subjects: vec![v1::SubjectView {
                name: "k3s".into(),
                pid: Some(1),
                health: Some(health.into()),
                verdicts,
                ..Default::default()
            }],
            ..Default::default()
        }))
    }

    async fn watch(&self, _: Request<v1::QuorumRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn subject(&self, _: Request<v1::SubjectRequest>) -> Result<Response<v1::SubjectView>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn explain(&self, _: Request<v1::ExplainRequest>) -> Result<Response<v1::Explanation>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn history(&self, _: Request<v1::HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        Err(Status::unimplemented(""))
    }
}
