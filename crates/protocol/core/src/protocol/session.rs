//! Verifies sessions. A session binds a signing key to one process of a persona's agent.
//!
//! * The warden signs the session, which embeds a request signed by the persona. Neither can create a session alone.
//! * The request and the session must agree on cluster, node, persona and session key, and match the roster.
//! * The session key must be a valid Ed25519 key that is not weak.
//!
//! An ended session still verifies, so that it can be used to prove an earlier equivocation. The warden and the peers
//! decide separately whether a session is current.

use super::rejection::{Rejection, check_fields};
use super::roster::Roster;
use super::signing::{KeyError, VerifyingKey};
use super::statement::{Codec, Envelope, OpenError, Session, SessionRequest, Verified};
use super::types::PersonaId;

/// Why a session, or the request for one, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("the session is not validly signed by the warden: {0}")]
    Session(OpenError),
    #[error("the session request is not validly signed by the persona: {0}")]
    Request(OpenError),
    #[error("persona {0} is not in the roster")]
    UnknownPersona(PersonaId),
    #[error("the session's key cannot be used: {0}")]
    BadKey(#[from] KeyError),
    #[error("`{0}` does not match the roster or the request")]
    Inconsistent(&'static str),
}

impl SessionError {
    /// The reason label for this error in the metric `zeta_bft_statements_rejected_total`.
    pub const fn rejection(&self) -> Rejection {
        match self {
            Self::Session(error) | Self::Request(error) => error.rejection(),
            Self::UnknownPersona(_) => Rejection::UnknownPersona,
            Self::BadKey(_) => Rejection::BadKey,
            Self::Inconsistent(_) => Rejection::BadSession,
        }
    }
}

/// A verified session, with its parsed key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedSession {
    session: Verified<Session>,
    key: VerifyingKey,
}

impl VerifiedSession {
    /// The key that signs this session's statements.
    pub fn key(&self) -> &VerifyingKey {
        &self.key
    }

    /// The session as signed.
    pub fn envelope(&self) -> &Envelope {
        self.session.envelope()
    }
}

impl std::ops::Deref for VerifiedSession {
    type Target = Session;
    fn deref(&self) -> &Session {
        &self.session
    }
}

/// Verifies that a session request is signed by `persona`'s roster key and names this cluster and node. Returns the
/// request and its parsed session key.
pub fn verify_request(
    envelope: &Envelope,
    persona: &PersonaId,
    roster: &Roster,
    codec: &impl Codec<SessionRequest>,
) -> Result<(Verified<SessionRequest>, VerifyingKey), SessionError> {
    let member = roster.member(persona).ok_or_else(|| SessionError::UnknownPersona(persona.clone()))?;
    let request = envelope.open(&roster.verifying_key(member.key)?, codec).map_err(SessionError::Request)?;
    let field_checks = [
        (request.persona == *persona, "persona"),
        (request.cluster == *roster.cluster(), "cluster"),
        (request.node == *roster.node(), "node"),
    ];
    check_fields(&field_checks).map_err(SessionError::Inconsistent)?;
    let key = VerifyingKey::new(request.session_key)?;
    Ok((request, key))
}

/// Verifies a session's signature and fields, and the agent's signed request that the session contains.
pub fn verify_session<C: Codec<Session> + Codec<SessionRequest>>(
    envelope: &Envelope,
    roster: &Roster,
    codec: &C,
) -> Result<VerifiedSession, SessionError> {
    let warden = roster.verifying_key(roster.statement().warden)?;
    let session: Verified<Session> = envelope.open(&warden, codec).map_err(SessionError::Session)?;
    let (request, key) = verify_request(&session.request, &session.persona, roster, codec)?;
    let field_checks = [
        (session.cluster == *roster.cluster(), "cluster"),
        (session.node == *roster.node(), "node"),
        (session.session_key == request.session_key, "session_key"),
    ];
    check_fields(&field_checks).map_err(SessionError::Inconsistent)?;
    Ok(VerifiedSession { session, key })
}
