//! The simulated node's personas, subject names and long-lived keys.
//!
//! These are the same for every seed. They are cached because keys are slow to derive, and per thread to avoid
//! contention on reference counts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use zeta_bft_core::protocol::roster::{Member, Roster, RosterStatement};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::statement::Codec;
use zeta_bft_core::protocol::types::{ClusterId, Digest, NodeId, PersonaId, SubjectName, VendorId};
use zeta_bft_core::wire::Proto;

/// The personas and their vendors. A committee uses the first three or all five.
pub const PERSONAS: [(&str, &str); 5] = [
    ("otto", "anthropic"),
    ("lior", "google-gemini"),
    ("vera", "openai"),
    ("alexa", "alibaba-qwen"),
    ("riven", "xai-grok"),
];

/// Index of the first faulty persona. If there are several, they have consecutive indices.
pub const LIAR: usize = 1;

/// A plain unit that belongs to no persona.
pub const FOREIGN: &str = "registry";

/// Names that every simulation step needs, cached for speed.
struct Names {
    personas: [PersonaId; PERSONAS.len()],
    wrappers: [SubjectName; PERSONAS.len()],
    agents: [SubjectName; PERSONAS.len()],
    k3s: SubjectName,
}

thread_local! {
    static NAMES: Names = {
        let personas = PERSONAS.map(|(name, _)| PersonaId::new(name).expect("a valid name"));
        Names {
            wrappers: personas.each_ref().map(SubjectName::wrapper),
            agents: personas.each_ref().map(SubjectName::agent),
            personas,
            k3s: SubjectName::new("k3s").expect("a valid name"),
        }
    };
    static ROSTERS: RefCell<BTreeMap<(usize, u32, u32), Arc<Roster>>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn persona(index: usize) -> PersonaId {
    NAMES.with(|names| names.personas[index].clone())
}

/// The wrapper unit of a persona.
pub fn wrapper(index: usize) -> SubjectName {
    NAMES.with(|names| names.wrappers[index].clone())
}

/// The agent unit of a persona.
pub fn agent(index: usize) -> SubjectName {
    NAMES.with(|names| names.agents[index].clone())
}

pub fn k3s() -> SubjectName {
    NAMES.with(|names| names.k3s.clone())
}

pub fn foreign() -> SubjectName {
    SubjectName::new(FOREIGN).expect("a valid name")
}

pub fn vendor(index: usize) -> VendorId {
    VendorId::new(PERSONAS[index].1).expect("a valid name")
}

/// The long-lived key of a persona.
pub fn persona_key(index: usize) -> SigningKey {
    SigningKey::from_seed(&[u8::try_from(index).expect("few personas"); 32])
}

pub fn warden_key() -> SigningKey {
    SigningKey::from_seed(&[0x77; 32])
}

/// The roster of the first `personas` personas, with the given `f` and `q`.
pub fn roster(personas: usize, f: u32, q: u32) -> Arc<Roster> {
    let make = || {
        let member =
            |index| Member { persona: persona(index), vendor: vendor(index), key: persona_key(index).public() };
        let statement = RosterStatement {
            cluster: ClusterId::new("sim").expect("a valid name"),
            node: NodeId::new("node-1").expect("a valid name"),
            epoch: 1,
            previous: Digest::default(),
            members: (0..personas).map(member).collect(),
            f,
            q,
            warden: warden_key().public(),
            operator: SigningKey::from_seed(&[0x6f; 32]).public(),
        };
        let digest = Digest::sha256(&Codec::<RosterStatement>::encode(&Proto, &statement));
        Arc::new(Roster::new(statement, digest).expect("the plan's roster is sound"))
    };
    ROSTERS.with_borrow_mut(|rosters| rosters.entry((personas, f, q)).or_insert_with(make).clone())
}
