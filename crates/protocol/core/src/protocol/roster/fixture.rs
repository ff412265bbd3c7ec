//! A test roster: three personas of three vendors, with deterministic keys.

use super::{Member, Roster, RosterStatement};
use crate::protocol::signing::SigningKey;
use crate::protocol::types::{ClusterId, Digest, NodeId, PersonaId, SubjectName, VendorId};

/// Each persona with its vendor, in name order, as a roster lists them.
pub const PERSONAS: [(&str, &str); 3] = [("lior", "google-gemini"), ("otto", "anthropic"), ("vera", "openai")];
/// Digest of [`roster`].
pub(crate) const DIGEST: Digest = Digest([42; 32]);

pub fn cluster() -> ClusterId {
    ClusterId::new("home").unwrap()
}

pub fn node() -> NodeId {
    NodeId::new("node1").unwrap()
}

pub fn persona(name: &str) -> PersonaId {
    PersonaId::new(name).unwrap()
}

pub fn subject(name: &str) -> SubjectName {
    SubjectName::new(name).unwrap()
}

pub fn vendor(name: &str) -> VendorId {
    VendorId::new(name).unwrap()
}

/// A deterministic key for any name, such as a persona, `warden` or `operator`.
pub fn key(of: &str) -> SigningKey {
    SigningKey::from_seed(&Digest::sha256(of.as_bytes()).0)
}

/// The session key of a persona.
pub fn session_key(of: &str) -> SigningKey {
    key(&format!("{of}'s session"))
}

/// The first roster of these personas, with f = 1 and q = 2.
pub fn statement(personas: &[(&str, &str)]) -> RosterStatement {
    let member =
        |(name, of): &(&str, &str)| Member { persona: persona(name), vendor: vendor(of), key: key(name).public() };
    RosterStatement {
        cluster: cluster(),
        node: node(),
        epoch: 1,
        previous: Digest::default(),
        members: personas.iter().map(member).collect(),
        f: 1,
        q: 2,
        warden: key("warden").public(),
        operator: key("operator").public(),
    }
}

/// The roster of [`PERSONAS`].
pub fn roster() -> Roster {
    Roster::new(statement(&PERSONAS), DIGEST).unwrap()
}
