//! A webhook receiver on loopback, with or without TLS.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::Value;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

#[derive(Clone, Debug)]
pub struct Request {
    /// The request line and the headers.
    pub head: String,
    /// The JSON body; null if it is not JSON.
    pub body: Value,
    pub text: String,
    pub at: Timestamp,
    /// The HTTP status of the response.
    pub status: u16,
}

impl Request {
    /// The title of a message for ntfy, followed by its body.
    pub fn ntfy_text(&self) -> String {
        let encoded = self.head.lines().find_map(|line| line.strip_prefix("Title: =?UTF-8?B?")?.strip_suffix("?="));
        let title = data_encoding::BASE64.decode(encoded.unwrap_or_default().as_bytes()).unwrap();
        format!("{}\n{}", String::from_utf8(title).unwrap(), self.text)
    }
}

#[derive(Default)]
struct State {
    status: u16,
    /// A one-time response (status, header lines and body) for the next request.
    once: Option<(u16, &'static str, &'static str)>,
    requests: Vec<Request>,
}

pub struct Webhook {
    pub port: u16,
    state: Arc<Mutex<State>>,
}

impl Webhook {
    pub fn new(tls: Option<rustls::ServerConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let webhook = Self {
            port: listener.local_addr().unwrap().port(),
            state: Arc::new(Mutex::new(State { status: 200, ..State::default() })),
        };
        let state = Arc::clone(&webhook.state);
        let tls = tls.map(Arc::new);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Ignore errors, because a client that distrusts the certificate hangs up.
                let _ = match &tls {
                    Some(tls) => serve(
                        rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(tls)).unwrap(), stream),
                        &state,
                    ),
                    None => serve(stream, &state),
                };
            }
        });
        webhook
    }

    /// Starts a TLS receiver with a certificate for `127.0.0.1`. Also returns the CA certificate in PEM.
    pub fn with_tls() -> (Self, String) {
        let ca_key = rcgen::KeyPair::generate().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let mut ca = rcgen::CertificateParams::default();
        ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        ca.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
        let pem = ca.self_signed(&ca_key).unwrap().pem();
        let leaf = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let leaf = leaf.signed_by(&key, &rcgen::Issuer::new(ca, ca_key)).unwrap();
        (Self::with_certificate(leaf.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()), pem)
    }

    #[expect(deprecated, reason = "the product uses ring too")]
    pub fn with_certificate(certificate: CertificateDer<'static>, key: PrivateKeyDer<'static>) -> Self {
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        Self::new(Some(config.with_single_cert(vec![certificate], key).unwrap()))
    }

    pub fn answer(&self, status: u16) {
        self.state.lock().unwrap().status = status;
    }

    pub fn answer_once(&self, status: u16, headers: &'static str, body: &'static str) {
        self.state.lock().unwrap().once = Some((status, headers, body));
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().requests.clone()
    }

    /// The request bodies that were answered with a 2xx status.
    pub fn accepted(&self) -> Vec<Value> {
        self.requests().into_iter().filter(|request| request.status < 300).map(|request| request.body).collect()
    }
}

/// Records and answers one request. Unless the test has set a one-time response, the response echoes the request line
/// and headers, as some servers' error pages do.
fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body)?;
    let mut state = state.lock().unwrap();
    let once = state.once.take();
    let (status, headers, answer) = once.unwrap_or((state.status, "", head.as_str()));
    let text = String::from_utf8_lossy(&body).into_owned();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    state.requests.push(Request { head: head.clone(), body, text, at: clock::now(), status });
    write!(
        stream.get_mut(),
        "HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{answer}",
        answer.len()
    )?;
    stream.get_mut().flush()
}
