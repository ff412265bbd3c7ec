//! Tests fetching statements from peers, one of which never answers.

use super::super::mailbox::{self, LoopMessage};
use super::super::peers::{AgentContext, FetchLimits, fetch_statement};
use super::super::units::KnownUnitsWriter;
use super::*;
use crate::metrics::AgentMetrics;
use v1::peer_service_server::{PeerService, PeerServiceServer, SERVICE_NAME as PEER};
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::types::PublicKey;

struct FakePeer {
    /// If set, this peer counts the fetch requests here and never answers them.
    waiting: Option<Arc<AtomicU32>>,
}

fn statement(domain: Domain) -> v1::Envelope {
    let envelope = Envelope { domain, payload: vec![1].into(), signature: [0; 64], key: PublicKey::default() };
    (&envelope).into()
}

#[tonic::async_trait]
impl PeerService for FakePeer {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<v1::PeerMessage, Status>> + Send>>;

    async fn exchange(&self, _: Request<Streaming<v1::PeerMessage>>) -> Result<Response<Self::ExchangeStream>, Status> {
        Err(Status::unimplemented("it is fetched from alone"))
    }

    async fn fetch(&self, _: Request<v1::FetchRequest>) -> Result<Response<v1::FetchResponse>, Status> {
        if let Some(waiting) = &self.waiting {
            waiting.fetch_add(1, Ordering::SeqCst);
            std::future::pending::<()>().await;
        }
        let session = Some(statement(Domain::Session));
        let statement = Some(statement(Domain::Heartbeat));
        Ok(Response::new(v1::FetchResponse { session, statement }))
    }
}

#[tokio::test]
async fn an_unresponsive_peer_does_not_block_fetches_from_another() {
    let node = Node::new();
    let waiting = Arc::new(AtomicU32::new(0));
    let serve_peer = |name: &str, waiting| {
        let routes = Routes::new(PeerServiceServer::new(FakePeer { waiting }));
        serve(&node.settings.paths.agent_socket(&persona(name)), 0o600, [], &[PEER], routes, KEEP_ALIVE).unwrap()
    };
    let servers = [serve_peer("lior", Some(Arc::clone(&waiting))), serve_peer("otto", None)];

    let (sender, mut receiver) = mailbox::event_channel();
    let (units, known) = KnownUnitsWriter::new();
    for peer in ["lior", "otto"] {
        units.set(SubjectName::agent(&persona(peer)), Some(running()), Default::default());
    }
    let personas: Vec<_> = PERSONAS.map(persona).into();
    let gossip = Arc::new(AgentContext {
        me: persona("vera"),
        roster: Arc::clone(&node.roster),
        policy: Arc::clone(&node.settings.policy),
        paths: node.settings.paths.clone(),
        tcp: None,
        units: known,
        sender,
        metrics: AgentMetrics::new(&node.settings.policy, &personas, false),
        fetch_limits: FetchLimits::for_peers(&personas),
        rate_limits: std::sync::Mutex::default(),
    });

    // Ask lior, which never answers, for 16 statements. One forged heartbeat can trigger that many fetches.
    let asked: Vec<_> = (1..=16)
        .map(|seq| {
            tokio::spawn(fetch_statement(
                Arc::clone(&gossip),
                persona("lior"),
                v1::FetchRequest { seq, ..v1::FetchRequest::default() },
            ))
        })
        .collect();
    while waiting.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }

    fetch_statement(Arc::clone(&gossip), persona("otto"), v1::FetchRequest::default()).await;
    let heard = receiver.next(tokio::time::sleep(Duration::from_secs(1))).await;
    assert!(matches!(heard, Some(LoopMessage::Input(AgentInput::Fetched { .. }))), "{heard:?}");
    assert!(waiting.load(Ordering::SeqCst) < 4, "fetches per peer are limited");

    for fetch in asked {
        fetch.abort();
    }
    for server in servers {
        server.stop().await;
    }
}
