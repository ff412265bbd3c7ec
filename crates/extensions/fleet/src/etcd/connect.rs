//! One connection to one etcd member, over mutual TLS or plain loopback.

use crate::settings::EtcdEndpoint;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use zeta_bft_host::files;
use zeta_bft_net::grpc::client::single_use_channel;
use zeta_bft_net::grpc::tls::crypto_provider;

/// A failed etcd call. The outcome of a failed write is unknown: the write may still commit.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    #[error("cannot use {}: {problem}", path.display())]
    Credential { path: PathBuf, problem: String },
    /// No etcd member could serve the request. Holds one error for each member that was tried.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Unavailable(Vec<MemberError>),
    /// etcd received the request and rejected it.
    #[error("{endpoint}: {message}")]
    Refused { endpoint: EtcdEndpoint, code: tonic::Code, message: String },
}

impl EtcdError {
    /// Whether the call failed because of etcd's NOSPACE alarm.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Unavailable(members) if members.iter().any(|member| member.is_out_of_space))
    }

    /// The error without the members' addresses.
    pub(super) fn text_without_endpoints(&self) -> String {
        let Self::Unavailable(members) = self else { return self.to_string() };
        members.iter().map(|member| member.problem.as_str()).collect::<Vec<_>>().join("; ")
    }
}

/// Why one member could not serve a request.
#[derive(Debug, thiserror::Error)]
#[error("{endpoint}: {problem}")]
pub struct MemberError {
    endpoint: EtcdEndpoint,
    problem: String,
    is_out_of_space: bool,
}

/// PEM files, read again for every connection so that a renewed certificate is picked up.
#[derive(Clone, Debug)]
pub struct EtcdCredential {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl EtcdCredential {
    fn load_tls_config(&self) -> Result<rustls::ClientConfig, EtcdError> {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in read_certificates(&self.ca)? {
            roots.add(certificate).map_err(|error| credential_error(&self.ca, error))?;
        }
        let chain = read_certificates(&self.certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&zeroize::Zeroizing::new(read_credential_file(&self.key)?))
            .map_err(|error| credential_error(&self.key, error))?;

        let mut config = rustls::ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_root_certificates(roots).with_client_auth_cert(chain, key))
            .map_err(|error| credential_error(&self.key, error))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, EtcdError> {
    let all = CertificateDer::pem_slice_iter(&read_credential_file(path)?).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|error| credential_error(path, error))?;
    if all.is_empty() { Err(credential_error(path, "it holds no PEM certificate")) } else { Ok(all) }
}

fn read_credential_file(path: &Path) -> Result<Vec<u8>, EtcdError> {
    files::read_regular(path, files::SMALL_FILE).map_err(|error| credential_error(path, error))
}

fn credential_error(path: &Path, problem: impl ToString) -> EtcdError {
    EtcdError::Credential { path: path.to_owned(), problem: problem.to_string() }
}

pub(super) fn unavailable_error(endpoint: &EtcdEndpoint, problem: impl std::fmt::Display) -> EtcdError {
    let problem = problem.to_string();
    EtcdError::Unavailable(vec![MemberError { endpoint: endpoint.clone(), problem, is_out_of_space: false }])
}

pub(super) fn out_of_space_error(endpoint: &EtcdEndpoint, message: &str) -> EtcdError {
    let problem = format!("{message} (alarm NOSPACE)");
    EtcdError::Unavailable(vec![MemberError { endpoint: endpoint.clone(), problem, is_out_of_space: true }])
}

/// Opens a channel that does not reconnect after an error.
pub(super) async fn connect(endpoint: &EtcdEndpoint, credential: &EtcdCredential) -> Result<Channel, EtcdError> {
    let config = if endpoint.uses_tls { Some(credential.load_tls_config()?) } else { None };
    let dial = async {
        let tcp = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        tcp.set_nodelay(true)?;
        let Some(config) = config else { return channel_over(tcp).await };

        let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other)?;
        let mut tls = BufReader::new(tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await?);
        // With TLS 1.3, the server rejects our certificate only after the handshake. Read that rejection here to get a
        // useful error message.
        if let Ok(Err(refusal)) = tokio::time::timeout(std::time::Duration::from_millis(20), tls.fill_buf()).await {
            return Err(refusal);
        }
        channel_over(tls).await
    };
    dial.await.map_err(|error| unavailable_error(endpoint, error))
}

/// Starts HTTP/2 on `stream`. Keep-alive pings stay off, because etcd closes connections that ping while idle.
async fn channel_over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> io::Result<Channel> {
    single_use_channel(stream, None).await.map_err(io::Error::other)
}
