//! A TLS client that connects to vera's agent from the router's network namespace. It uses a persona's key and any
//! certificate that the test supplies.

use crate::committee::Committee;
use crate::net;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{ClusterId, NodeId, PersonaId};
use zeta_bft_net::grpc::tls::issue::{CertificateAuthority, Validity};
use zeta_bft_net::grpc::tls::{ExpectedServer, TlsIdentity, TlsPaths};
use zeta_bft_net::v1::peer_message::Message as Kind;
use zeta_bft_net::v1::peer_service_client::PeerServiceClient;
use zeta_bft_net::{keys, v1};

/// The agent to connect to. An agent accepts connections only from peers whose names sort before its own, so vera,
/// whose name sorts last, accepts every peer.
const CALLED: &str = "vera";

pub struct Caller<'a> {
    committee: &'a Committee,
    pub persona: PersonaId,
    key: SigningKey,
}

impl<'a> Caller<'a> {
    pub fn of(committee: &'a Committee, persona: &str) -> Self {
        let persona = PersonaId::new(persona).unwrap();
        let key = keys::load(&committee.paths.persona_key(&persona)).unwrap();
        Self { committee, persona, key }
    }

    /// Issues a certificate for the caller's key, signed by `ca`.
    pub fn certificate(&self, ca: &SigningKey, validity: Validity) -> String {
        let cluster = ClusterId::new("test").unwrap();
        let node = NodeId::new("test").unwrap();
        CertificateAuthority::new(ca, &cluster, &node).agent(&self.persona, self.key.public(), validity).unwrap()
    }

    /// Connects with `certificate` and claims to be `as_whom`. Returns the persona that answers, or the error.
    pub fn greet(&self, certificate: &str, as_whom: &str) -> Result<String, String> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("inspector.crt"), certificate).unwrap();
        for (from, to) in [(self.committee.paths.tls_ca(), "ca.crt"), (self.committee.paths.roster(), "roster")] {
            std::fs::copy(from, directory.path().join(to)).unwrap();
        }
        let identity = TlsIdentity::new(TlsPaths::for_inspector(directory.path()), &self.key).unwrap();
        let greeting = async {
            let wanted = ExpectedServer::Agent(PersonaId::new(CALLED).unwrap());
            let (channel, _) = identity.connect(net::found(CALLED), wanted).await.map_err(|error| error.to_string())?;
            let (say, said) = tokio::sync::mpsc::channel(1);
            let hello = Kind::Hello(v1::Hello { persona: as_whom.into() });
            say.send(v1::PeerMessage { message: Some(hello) }).await.unwrap();
            let answer = PeerServiceClient::new(channel).exchange(ReceiverStream::new(said)).await;
            let mut heard = answer.map_err(|status| status.message().to_owned())?.into_inner();
            match heard.message().await.map_err(|status| status.message().to_owned())?.and_then(|heard| heard.message) {
                Some(Kind::Hello(hello)) => Ok(hello.persona),
                other => Err(format!("no greeting but {other:?}")),
            }
        };
        let in_time = async { tokio::time::timeout(Duration::from_secs(20), greeting).await };
        self.committee.net.elsewhere(in_time).unwrap_or_else(|_| Err("it neither answers nor refuses".into()))
    }

    /// Asserts that the connection is refused with an error that contains `why`.
    pub fn is_refused(&self, what: &str, certificate: &str, as_whom: &str, why: &str) {
        let answer = self.greet(certificate, as_whom);
        assert!(answer.as_ref().is_err_and(|refusal| refusal.contains(why)), "{what}: {answer:?}");
    }
}
