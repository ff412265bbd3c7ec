//! Tests which TLS clients are accepted or refused, and how file changes take effect. Uses real TCP on loopback.

mod crowds;

use crate::{self as setup, succession};
use rustls::ClientConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};
use zeta_bft_config::default_up_toml;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{ClusterId, NodeId, PersonaId};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::tls::TlsMaterial;
use zeta_bft_net::grpc::tls::crypto_provider;
use zeta_bft_net::grpc::tls::issue::{CA_LIFE, CertificateAuthority, LEAF_LIFE, Validity};
use zeta_bft_net::grpc::tls::{
    ExpectedServer, HandshakeOutcome, InspectorName, KeyHolder, TcpServer, TlsConnectError, TlsIdentity, TlsPaths,
    calling_key_holder, serve,
};
use zeta_bft_net::keys;
use zeta_bft_net::v1;
use zeta_bft_net::v1::wrapper_service_client::WrapperServiceClient;
use zeta_bft_net::v1::wrapper_service_server::{SERVICE_NAME, WrapperService, WrapperServiceServer};

const TIMEOUT: Duration = Duration::from_secs(20);

fn persona(name: &str) -> PersonaId {
    PersonaId::new(name).unwrap()
}

fn inspector(name: &str) -> KeyHolder {
    KeyHolder::Inspector(InspectorName::new(name).unwrap())
}

/// A node with a CA, in a temporary directory.
struct Node {
    _dir: tempfile::TempDir,
    paths: Paths,
    ca: SigningKey,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        setup::initialise(&paths, &default_up_toml(false)).unwrap();
        let node = Self { _dir: dir, paths, ca: keys::generate() };
        std::fs::create_dir_all(node.paths.tls_inspectors()).unwrap();
        let authority =
            node.signed_by(&node.ca, |authority| authority.certificate(Validity::lasting(CA_LIFE)).unwrap());
        std::fs::write(node.paths.tls_ca(), authority).unwrap();
        for name in ["lior", "otto", "vera"] {
            node.certify(name, &node.ca, Validity::lasting(LEAF_LIFE));
        }
        node
    }

    fn signed_by<T>(&self, ca: &SigningKey, make: impl FnOnce(&CertificateAuthority<'_>) -> T) -> T {
        // The cluster and node names match `default_up_toml`.
        make(&CertificateAuthority::new(ca, &ClusterId::new("local").unwrap(), &NodeId::new("local").unwrap()))
    }

    fn key(&self, name: &str) -> SigningKey {
        keys::load(&self.paths.persona_key(&persona(name))).unwrap()
    }

    fn certificate(&self, name: &str, ca: &SigningKey, validity: Validity) -> String {
        let key = self.key(name).public();
        self.signed_by(ca, |authority| authority.agent(&persona(name), key, validity).unwrap())
    }

    fn certify(&self, name: &str, ca: &SigningKey, validity: Validity) {
        replace(&self.paths.tls_certificate(name), &self.certificate(name, ca, validity));
    }

    /// Creates the key and certificate of an inspector (a read-only remote client). If `pinned`, also registers the
    /// certificate on this node.
    fn inspector(&self, name: &str, pinned: bool) -> (SigningKey, String) {
        let key = keys::generate();
        let name = InspectorName::new(name).unwrap();
        let validity = Validity::lasting(LEAF_LIFE);
        let pem = self.signed_by(&self.ca, |authority| authority.inspector(&name, key.public(), validity).unwrap());
        if pinned {
            replace(&self.paths.tls_inspectors().join(format!("{name}.crt")), &pem);
        }
        (key, pem)
    }

    fn identity(&self, name: &str) -> TlsIdentity {
        let identity = TlsIdentity::new(TlsPaths::for_agent(&self.paths, &persona(name)), &self.key(name)).unwrap();
        tokio::spawn(identity.clone().follow(|_| {}));
        identity
    }

    async fn serve(&self, name: &str) -> Served {
        let (seen, outcomes) = mpsc::unbounded_channel();
        let calls = Arc::new(AtomicU32::new(0));
        let routes = Routes::new(WrapperServiceServer::new(Counter(Arc::clone(&calls))));
        let tell = move |outcome| {
            let _ = seen.send(outcome);
        };
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let identity = self.identity(name);
        let server = serve(any, &[SERVICE_NAME], routes, identity.clone(), tell).unwrap();
        let address = server.address().await.unwrap();
        Served { server, identity, address, outcomes, calls }
    }
}

fn replace(path: &Path, text: &str) {
    zeta_bft_host::files::replace(path, text.as_bytes(), 0o644).unwrap();
}

const fn past() -> Validity {
    let hour = 3600;
    Validity { from: Duration::from_secs(hour), to: Duration::from_secs(2 * hour) }
}

/// A test service that counts calls. To show who called, it answers 1 to lior's agent and 2 to any other client.
struct Counter(Arc<AtomicU32>);

#[tonic::async_trait]
impl WrapperService for Counter {
    type PingStream = tokio_stream::Pending<Result<v1::PingResponse, Status>>;

    async fn ping(&self, _: Request<Streaming<v1::PingRequest>>) -> Result<Response<Self::PingStream>, Status> {
        Err(Status::unimplemented("nobody pings here"))
    }

    async fn ticks(&self, request: Request<v1::TicksRequest>) -> Result<Response<v1::TicksResponse>, Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let from = calling_key_holder(&request).ok_or_else(|| Status::unauthenticated("nobody"))?;
        assert!(zeta_bft_net::grpc::server::calling_process(&request).is_err(), "a TLS client has no peer credentials");
        let begun = if *from == KeyHolder::Agent(persona("lior")) { 1 } else { 2 };
        Ok(Response::new(v1::TicksResponse { begun, ..Default::default() }))
    }
}

struct Served {
    server: TcpServer,
    identity: TlsIdentity,
    address: SocketAddr,
    outcomes: mpsc::UnboundedReceiver<HandshakeOutcome>,
    calls: Arc<AtomicU32>,
}

impl Served {
    /// The expiry of the server's certificate in Unix seconds; `None` while its files are unusable.
    fn certificate_end(&self) -> Option<u64> {
        // `follow` reports the current files at its first poll, before it reloads them.
        let mut end = None;
        let following = self.identity.clone().follow(|material| end = material.map(TlsMaterial::own_end));
        let _ = Box::pin(following).as_mut().poll(&mut Context::from_waker(Waker::noop()));
        end
    }

    async fn outcome(&mut self) -> HandshakeOutcome {
        tokio::time::timeout(TIMEOUT, self.outcomes.recv()).await.expect("a handshake ends").unwrap()
    }

    /// Asserts that a client is refused with the `wanted` outcome and reaches no service.
    async fn refuses(&mut self, config: ClientConfig, wanted: HandshakeOutcome) {
        let heard = self.calls.load(Ordering::Relaxed);
        let tcp = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        if let Ok(mut stream) = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await {
            // The server may still refuse the client after `connect` succeeds, because in TLS 1.3 the client finishes
            // its handshake first. Send a request and check that no answer comes.
            let _ = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
            let mut answer = Vec::new();
            let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("it hangs up");
            assert!(read.is_err() || answer.is_empty(), "a refused client received {answer:?}");
        }
        assert_eq!(self.outcome().await, wanted);
        assert_eq!(self.calls.load(Ordering::Relaxed), heard);
    }
}

async fn call(channel: &Channel) -> Result<u64, Status> {
    let mut client = WrapperServiceClient::new(channel.clone());
    client.ticks(v1::TicksRequest::default()).await.map(|answer| answer.into_inner().begun)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

/// A certificate verifier that accepts any server, for tests of how the server verifies its clients.
#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// A client that presents the given key and certificate, or none.
fn client(shown: Option<(&SigningKey, &str)>, versions: &[&'static rustls::SupportedProtocolVersion]) -> ClientConfig {
    let provider = crypto_provider();
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions).unwrap();
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyServer));
    let mut config = match shown {
        None => builder.with_no_client_auth(),
        Some((key, pem)) => {
            let chain = vec![CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
            let pkcs8 =
                [&data_encoding::HEXLOWER.decode(b"302e020100300506032b657004220420").unwrap()[..], &*key.seed()];
            let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8.concat()));
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

const ONLY_13: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];

#[tokio::test]
async fn two_agents_identify_each_other_by_certificate() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let (channel, who) =
        node.identity("lior").connect(otto.address, ExpectedServer::Agent(persona("otto"))).await.unwrap();
    assert_eq!(who, KeyHolder::Agent(persona("otto")));
    assert_eq!(call(&channel).await.unwrap(), 1);
    assert_eq!(otto.outcome().await, HandshakeOutcome::Welcome);
    otto.server.stop().await;
    assert!(call(&channel).await.is_err(), "a stopped server does not answer");
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused_in_the_handshake() {
    let node = Node::new();
    node.serve("otto").await.refuses(client(None, ONLY_13), HandshakeOutcome::NoCertificate).await;
}

#[tokio::test]
async fn an_expired_certificate_is_refused_in_the_handshake() {
    let node = Node::new();
    let pem = node.certificate("lior", &node.ca, past());
    let shown = client(Some((&node.key("lior"), &pem)), ONLY_13);
    node.serve("otto").await.refuses(shown, HandshakeOutcome::OutOfTime).await;
}

#[tokio::test]
async fn a_certificate_from_another_ca_is_refused_even_if_its_key_is_in_the_roster() {
    let node = Node::new();
    let pem = node.certificate("lior", &keys::generate(), Validity::lasting(LEAF_LIFE));
    let shown = client(Some((&node.key("lior"), &pem)), ONLY_13);
    node.serve("otto").await.refuses(shown, HandshakeOutcome::NotVouched).await;
}

#[tokio::test]
async fn a_certificate_from_the_ca_is_refused_without_a_pinned_key() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let key = keys::generate();
    let forged = node.signed_by(&node.ca, |authority| {
        authority.agent(&persona("lior"), key.public(), Validity::lasting(LEAF_LIFE)).unwrap()
    });
    otto.refuses(client(Some((&key, &forged)), ONLY_13), HandshakeOutcome::NotPinned).await;
    let (key, unpinned) = node.inspector("laptop", false);
    otto.refuses(client(Some((&key, &unpinned)), ONLY_13), HandshakeOutcome::NotPinned).await;
}

#[tokio::test]
async fn a_certificate_without_its_private_key_is_refused() {
    let node = Node::new();
    let liors = node.certificate("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    let ottos_key = node.key("otto");
    // Use a custom resolver, because rustls otherwise refuses to present a key that does not match the certificate.
    let shown = {
        let pkcs8 =
            [&data_encoding::HEXLOWER.decode(b"302e020100300506032b657004220420").unwrap()[..], &*ottos_key.seed()];
        let key = rustls::crypto::ring::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8.concat())).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(liors.as_bytes()).unwrap()];
        let pair = rustls::sign::SingleCertAndKey::from(rustls::sign::CertifiedKey::new(chain, key));
        let provider = crypto_provider();
        ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(ONLY_13)
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
            .with_client_cert_resolver(Arc::new(pair))
    };
    node.serve("vera").await.refuses(shown, HandshakeOutcome::NotVouched).await;
}

#[tokio::test]
async fn older_tls_versions_and_plain_text_are_refused() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let pem = node.certificate("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    otto.refuses(client(Some((&node.key("lior"), &pem)), &[&rustls::version::TLS12]), HandshakeOutcome::OldVersion)
        .await;

    let mut plain = TcpStream::connect(otto.address).await.unwrap();
    plain.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    assert_eq!(otto.outcome().await, HandshakeOutcome::NotTls);
    let mut answer = Vec::new();
    let _ = plain.read_to_end(&mut answer).await;
    assert!(answer.len() < 16 && !answer.starts_with(b"HTTP"), "no more than an alert: {answer:?}");
    assert_eq!(otto.calls.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_client_accepts_only_the_expected_server() {
    let node = Node::new();
    let vera = node.serve("vera").await;
    let lior = node.identity("lior");
    let error = lior.connect(vera.address, ExpectedServer::Agent(persona("otto"))).await.unwrap_err();
    assert!(matches!(error, TlsConnectError::NotTrusted { .. }), "{error}");
    lior.connect(vera.address, ExpectedServer::AnyAgent).await.unwrap();

    // An agent of the same name on another node is refused too.
    let other = Node::new().serve("otto").await;
    let error = lior.connect(other.address, ExpectedServer::Agent(persona("otto"))).await.unwrap_err();
    assert!(matches!(error, TlsConnectError::NotTrusted { .. }), "{error}");
}

#[tokio::test]
async fn certificate_expiry_closes_connections_and_renewal_needs_no_restart() {
    let node = Node::new();
    let otto = node.serve("otto").await;
    let lior = node.identity("lior");
    let wanted = || ExpectedServer::Agent(persona("otto"));
    let now = clock::since_unix_epoch();
    let brief = Validity { from: now - Duration::from_secs(60), to: now + Duration::from_secs(8) };
    node.certify("otto", &node.ca, brief);
    until("otto's certificate is about to end", async || {
        otto.certificate_end().is_some_and(|end| end <= brief.to.as_secs())
    })
    .await;
    let (channel, _) = lior.connect(otto.address, wanted()).await.unwrap();
    call(&channel).await.unwrap();
    until("it ends", async || lior.connect(otto.address, wanted()).await.is_err()).await;
    until("the open connection is closed", async || call(&channel).await.is_err()).await;
    node.certify("otto", &node.ca, Validity::lasting(LEAF_LIFE));
    until("the renewed one is accepted", async || match lior.connect(otto.address, wanted()).await {
        Ok((channel, _)) => call(&channel).await.is_ok(),
        Err(_) => false,
    })
    .await;
}

#[tokio::test]
async fn a_removed_inspector_is_disconnected_and_refused_without_a_restart() {
    let node = Node::new();
    let directory = tempfile::tempdir().unwrap();
    let laptop = inspector_identity(&node, directory.path(), &node.inspector("laptop", true));
    let mut otto = node.serve("otto").await;
    let (channel, who) = laptop.connect(otto.address, ExpectedServer::AnyAgent).await.unwrap();
    assert_eq!((who, call(&channel).await.unwrap()), (KeyHolder::Agent(persona("otto")), 2));
    assert_eq!(otto.outcome().await, HandshakeOutcome::Welcome);
    std::fs::remove_file(node.paths.tls_inspectors().join("laptop.crt")).unwrap();
    until("the open connection is cut", async || call(&channel).await.is_err()).await;
    let error = laptop.connect(otto.address, ExpectedServer::AnyAgent).await.unwrap_err();
    assert!(
        matches!(error, TlsConnectError::Unwelcome { alert: rustls::AlertDescription::AccessDenied, .. }),
        "{error}"
    );
    assert_eq!(otto.outcome().await, HandshakeOutcome::NotPinned);
}

#[tokio::test]
async fn a_key_removed_from_the_roster_is_disconnected_and_refused_without_a_restart() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let lior = node.identity("lior");
    let (channel, _) = lior.connect(otto.address, ExpectedServer::Agent(persona("otto"))).await.unwrap();
    call(&channel).await.unwrap();
    assert_eq!(otto.outcome().await, HandshakeOutcome::Welcome);
    // Lior's key is stolen, so the operator signs a roster with a new one.
    let stolen = node.key("lior");
    let pem = node.certificate("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    std::fs::remove_file(node.paths.persona_key(&persona("lior"))).unwrap();
    keys::save(&node.paths.persona_key(&persona("lior")), &keys::generate()).unwrap();
    let settings = zeta_bft_config::load(&node.paths).unwrap();
    succession::sign_next(&settings, &keys::load(&node.paths.operator_key()).unwrap(), false).unwrap();
    until("the open connection is cut", async || call(&channel).await.is_err()).await;
    otto.refuses(client(Some((&stolen, &pem)), ONLY_13), HandshakeOutcome::NotPinned).await;
    // With the new key and a certificate for it, lior is accepted again.
    node.certify("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    let lior = node.identity("lior");
    let (channel, _) = lior.connect(otto.address, ExpectedServer::Agent(persona("otto"))).await.unwrap();
    call(&channel).await.unwrap();
}

#[tokio::test]
async fn invalid_tls_files_block_incoming_and_outgoing_connections() {
    let node = Node::new();
    let pem = node.certificate("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    let mut otto = node.serve("otto").await;
    let good = std::fs::read_to_string(node.paths.tls_certificate("otto")).unwrap();
    for bad in ["", "nonsense", &node.certificate("vera", &node.ca, Validity::lasting(LEAF_LIFE))] {
        replace(&node.paths.tls_certificate("otto"), bad);
        let identity = node.identity("otto");
        let error = identity.connect(otto.address, ExpectedServer::AnyAgent).await.unwrap_err();
        assert!(matches!(error, TlsConnectError::Unable), "{error}");
        until("it is noticed", async || otto.certificate_end().is_none()).await;
        otto.refuses(client(Some((&node.key("lior"), &pem)), ONLY_13), HandshakeOutcome::Unable).await;
        replace(&node.paths.tls_certificate("otto"), &good);
        until("the fix is noticed", async || otto.certificate_end().is_some()).await;
    }
    node.identity("lior").connect(otto.address, ExpectedServer::AnyAgent).await.unwrap();
}

fn inspector_identity(node: &Node, directory: &Path, (key, pem): &(SigningKey, String)) -> TlsIdentity {
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(directory.join("inspector.crt"), pem).unwrap();
    for (from, to) in [(node.paths.tls_ca(), "ca.crt"), (node.paths.roster(), "roster")] {
        std::fs::copy(from, directory.join(to)).unwrap();
    }
    TlsIdentity::new(TlsPaths::for_inspector(directory), key).unwrap()
}

#[tokio::test]
async fn emptying_a_pinned_certificate_file_disconnects_only_that_inspector() {
    let node = Node::new();
    let pins = node.paths.tls_inspectors();
    let directory = tempfile::tempdir().unwrap();
    let [alice, bob] = ["alice", "bob"]
        .map(|name| inspector_identity(&node, &directory.path().join(name), &node.inspector(name, true)));
    let otto = node.serve("otto").await;
    let lior = node.identity("lior");

    let connect = async |from: &TlsIdentity| {
        from.connect(otto.address, ExpectedServer::AnyAgent).await.map(|(channel, _)| channel)
    };
    let of_alice = connect(&alice).await.unwrap();
    let of_bob = connect(&bob).await.unwrap();
    let of_lior = connect(&lior).await.unwrap();

    std::fs::write(pins.join("bob.crt"), "").unwrap();
    until("bob is cut", async || call(&of_bob).await.is_err()).await;
    assert!(matches!(connect(&bob).await, Err(TlsConnectError::Unwelcome { .. })), "bob is refused");
    call(&of_alice).await.unwrap();
    call(&of_lior).await.unwrap();
    call(&connect(&lior).await.unwrap()).await.unwrap();
    call(&connect(&alice).await.unwrap()).await.unwrap();

    // Put invalid entries among the inspectors' pinned certificates: an agent's certificate, an invalid file name and a
    // directory. They must neither lock out lior nor prevent revoking alice.
    std::fs::copy(node.paths.tls_certificate("lior"), pins.join("eve.crt")).unwrap();
    std::fs::write(pins.join("A B.crt"), node.inspector("mallory", false).1).unwrap();
    std::fs::create_dir(pins.join("folder.crt")).unwrap();
    std::fs::remove_file(pins.join("alice.crt")).unwrap();
    until("alice is cut", async || call(&of_alice).await.is_err()).await;
    assert!(matches!(connect(&alice).await, Err(TlsConnectError::Unwelcome { .. })), "alice is refused");
    call(&of_lior).await.unwrap();
    assert_eq!(call(&connect(&lior).await.unwrap()).await.unwrap(), 1, "its key still names lior");
}

#[tokio::test]
async fn an_expired_certificate_is_disconnected_even_while_a_file_is_invalid() {
    let node = Node::new();
    let otto = node.serve("otto").await;
    let now = clock::since_unix_epoch();
    node.certify("lior", &node.ca, Validity { from: now - Duration::from_secs(60), to: now + Duration::from_secs(5) });
    let (channel, _) = node.identity("lior").connect(otto.address, ExpectedServer::AnyAgent).await.unwrap();
    replace(&node.paths.tls_certificate("otto"), "nonsense");
    until("it is noticed", async || otto.certificate_end().is_none()).await;
    call(&channel).await.unwrap();
    until("the expired connection is closed", async || call(&channel).await.is_err()).await;
}

#[test]
fn an_inspector_name_must_be_a_safe_file_name() {
    for bad in ["", "../otto", "a/b", "A", ".x", &"x".repeat(65)] {
        assert!(InspectorName::new(bad).is_err(), "{bad:?}");
    }
    assert_eq!(inspector("laptop").to_string(), "inspector laptop");
}
