//! gRPC over TCP with mutual TLS 1.3, for agents that are configured for it and for inspectors (remote users with
//! read-only access).
//!
//! * A certificate is accepted only if the node's CA signed it and its key is pinned. An agent's pinned key is its
//!   persona's key in the roster. An inspector's key is pinned when root places its certificate in `tls/inspectors`.
//!   Neither the CA's signature nor a pinned key is enough alone.
//! * Reusing the persona's key for TLS is safe, because a TLS signature cannot pass for a protocol signature: signed
//!   TLS data starts with 64 spaces, and protocol data starts with a length and a tag.
//! * Both certificates are verified during the handshake, before any gRPC data is read. Older TLS versions, session
//!   resumption and early data are disabled.
//! * A client names the peer that it expects and rejects the certificate of any other roster member.
//! * Files are reloaded when they change ([`TlsIdentity::follow`]). A connection is closed once its certificate is
//!   expired or no longer accepted.
//! * An invalid inspector file is ignored. While any other file is invalid, no connection is accepted or opened, and
//!   open ones are checked against the last valid files.
//! * Concurrent handshakes are limited. At the limit, the server aborts the oldest handshake from the busiest source
//!   network. Loopback counts as one network, as does each IPv6 /64.
//! * A certificate does not identify a process, so sessions with the warden always use its Unix socket and peer
//!   credentials.

mod client;
mod files;
mod identity;
pub mod issue;
mod judge;
pub mod server;

pub use client::TlsConnectError;
pub use files::{TlsMaterial, TlsMaterialError, TlsPaths};
pub use identity::{TlsIdentity, TlsKeyError};
pub use judge::crypto_provider;
pub use server::{TcpServer, calling_key_holder, serve};

use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_core::protocol::types::PersonaId;

/// The ALPN name of HTTP/2.
const ALPN: &[u8] = b"h2";
pub(crate) const HANDSHAKE_LIMIT: Duration = Duration::from_secs(3);
/// Maximum concurrent handshakes.
pub const MAX_HANDSHAKES: usize = 64;
/// How often the TLS files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The owner of a pinned key: a public key that this node explicitly accepts for TLS connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyHolder {
    /// A persona's agent.
    Agent(PersonaId),
    /// A remote user with read-only access.
    Inspector(InspectorName),
}

impl fmt::Display for KeyHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(persona) => write!(f, "the agent of {persona}"),
            Self::Inspector(name) => write!(f, "inspector {name}"),
        }
    }
}

/// The name of a remote user with read-only access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InspectorName(Arc<str>);

impl InspectorName {
    /// Validates an inspector's name. It is used as a file name, so it must follow the same rules as a persona's name.
    /// The error is a message for the user.
    pub fn new(name: &str) -> Result<Self, String> {
        match PersonaId::new(name) {
            Ok(_) => Ok(Self(name.into())),
            Err(_) => Err(format!(
                "invalid inspector name `{}`: use 1 to 64 characters from a-z 0-9 - . _, starting with a letter or \
                 digit",
                name.chars().take(64).filter(|c| !c.is_control()).collect::<String>()
            )),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for InspectorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The server identity that a client accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedServer {
    /// Only this persona's agent.
    Agent(PersonaId),
    /// The agent of any member of the roster.
    AnyAgent,
}

impl ExpectedServer {
    fn accepts(&self, holder: &KeyHolder) -> bool {
        match (self, holder) {
            (Self::Agent(wanted), KeyHolder::Agent(persona)) => wanted == persona,
            (Self::AnyAgent, KeyHolder::Agent(_)) => true,
            (_, KeyHolder::Inspector(_)) => false,
        }
    }
}

closed_set!(
    /// The result of an incoming handshake. Also used as a label of `zeta_bft_tls_handshakes_total`.
    HandshakeOutcome {
        Welcome = "welcome",
        /// The client sent no certificate.
        NoCertificate = "no_certificate",
        /// The certificate has expired or is not yet valid.
        OutOfTime = "out_of_time",
        /// The certificate is from another CA or for another use, or the client lacks its private key.
        NotVouched = "not_vouched",
        /// The node's CA signed the certificate, but its key belongs to no roster member or configured inspector.
        NotPinned = "not_pinned",
        /// The client offered only an older TLS version.
        OldVersion = "old_version",
        /// The client did not speak TLS.
        NotTls = "not_tls",
        /// The handshake timed out, or was dropped at the concurrency limit.
        Slow = "slow",
        /// The client has too many connections.
        Crowded = "crowded",
        /// The local TLS files are unusable, so all clients are refused.
        Unable = "unable",
        /// The client disconnected, or another error occurred.
        Broken = "broken",
    }
);

impl HandshakeOutcome {
    /// Classifies the error of a failed handshake.
    fn from_error(error: &std::io::Error) -> Self {
        use rustls::{CertificateError as Bad, Error, PeerIncompatible};
        let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else { return Self::Broken };
        match error {
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::InvalidCertificate(
                Bad::Expired | Bad::ExpiredContext { .. } | Bad::NotValidYet | Bad::NotValidYetContext { .. },
            ) => Self::OutOfTime,
            Error::InvalidCertificate(Bad::ApplicationVerificationFailure) => Self::NotPinned,
            Error::InvalidCertificate(_) => Self::NotVouched,
            Error::PeerIncompatible(
                PeerIncompatible::Tls12NotOfferedOrEnabled | PeerIncompatible::SupportedVersionsExtensionRequired,
            ) => Self::OldVersion,
            Error::InvalidMessage(_) => Self::NotTls,
            _ => Self::Broken,
        }
    }
}
