//! The roster: the voting personas, their vendors, and the quorum size.
//!
//! * Each vendor has one vote, however many personas it has.
//! * A vendor cannot vote on its own agents.
//! * With f faulty vendors, 2f+1 vendors in all suffice, because only the warden counts votes. The quorum size q must
//!   be above f, and at most the number of vendors that may vote on a subject.
//! * The warden journals each roster before using it, so receipts signed with earlier keys stay verifiable.
//! * Each roster contains the digest of the previous one. The link does not depend on the signer, so root can replace a
//!   lost operator key.

use super::signing::{Domain, KeyError, VerifyingKey};
use super::statement::{Codec, Envelope, OpenError, Statement, Verified};
use super::types::{ClusterId, Digest, NodeId, PersonaId, PublicKey, VendorId};
use std::collections::{BTreeMap, BTreeSet};

/// A voting persona in the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub persona: PersonaId,
    pub vendor: VendorId,
    /// The key that signs the persona's session requests.
    pub key: PublicKey,
}

/// A roster as the operator signed it, not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterStatement {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Starts at 1 and increases by one with each new roster.
    pub epoch: u64,
    /// Digest of the previous roster; all zero for the first.
    pub previous: Digest,
    pub members: Vec<Member>,
    /// How many vendors may be faulty (Byzantine) at once.
    pub f: u32,
    /// The quorum size: how many vendors must agree.
    pub q: u32,
    pub warden: PublicKey,
    /// The operator's key, which signs this statement.
    pub operator: PublicKey,
}

impl Statement for RosterStatement {
    const DOMAIN: Domain = Domain::Roster;
}

/// Why a roster is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    #[error("persona {0} is listed twice")]
    DuplicatePersona(PersonaId),
    /// Two roster entries share a key, so either could impersonate the other.
    #[error("{first} and {second} share a key; each needs its own")]
    DuplicateKey { first: String, second: String },
    /// A key is invalid or weak.
    #[error("the key of {holder} cannot be used: {source}")]
    BadKey { holder: String, source: KeyError },
    /// The signature or the encoding is invalid.
    #[error("the roster's operator signature is invalid: {0}")]
    NotSigned(#[from] OpenError),
    #[error("the roster lists operator key {named}, but was signed by key {signer}")]
    WrongOperator {
        /// The operator's key in the roster.
        named: PublicKey,
        /// The key that signed.
        signer: PublicKey,
    },
    #[error("f must be at least 1: with f = 0 a single faulty vendor could trigger any repair")]
    NoFaultTolerated,
    #[error("f = {f} needs at least {needed} distinct vendors, but there are {vendors}")]
    TooFewVendors {
        vendors: u32,
        f: u32,
        /// The minimum number of vendors, 2f+1.
        needed: u32,
    },
    /// q is too small to outvote f faulty vendors, or too large to be reached.
    #[error(
        "q = {q} is invalid for {vendors} vendors and f = {f}: it must be from {least} (f+1) to {most} (the vendors \
         that can vote on an agent)"
    )]
    BadThreshold {
        q: u32,
        vendors: u32,
        f: u32,
        /// The smallest valid quorum, f+1.
        least: u32,
        /// The largest valid quorum: the number of vendors minus one, because a vendor cannot vote on its own agent.
        most: u32,
    },
}

/// Checks `f ≥ 1`, `n ≥ 2f+1` and `f+1 ≤ q ≤ n−1`. Here n is the number of vendors, `f` is how many may be faulty, and
/// `q` is how many must agree.
pub fn check_counts(vendors: u32, f: u32, q: u32) -> Result<(), RosterError> {
    if f == 0 {
        return Err(RosterError::NoFaultTolerated);
    }
    let needed = f.saturating_mul(2).saturating_add(1);
    if vendors < needed {
        return Err(RosterError::TooFewVendors { vendors, f, needed });
    }
    let least = f + 1;
    let most = vendors - 1;
    if q < least || q > most {
        return Err(RosterError::BadThreshold { q, vendors, f, least, most });
    }
    Ok(())
}

/// A validated roster.
#[derive(Clone, Debug)]
pub struct Roster {
    statement: RosterStatement,
    digest: Digest,
    members: BTreeMap<PersonaId, Member>,
    /// Every key in the roster, already parsed.
    keys: BTreeMap<PublicKey, VerifyingKey>,
    vendors: BTreeSet<VendorId>,
}

impl Roster {
    /// Validates a roster: every key must be usable and unique, every persona unique, and f and q must fit the number
    /// of vendors. `digest` is the digest of its signed payload.
    pub fn new(statement: RosterStatement, digest: Digest) -> Result<Self, RosterError> {
        let mut members = BTreeMap::new();
        let mut holder_by_key: BTreeMap<PublicKey, String> = BTreeMap::new();
        let mut keys = BTreeMap::new();

        let holders = [("the warden", statement.warden), ("the operator", statement.operator)]
            .map(|(holder, key)| (holder.to_owned(), key))
            .into_iter()
            .chain(statement.members.iter().map(|m| (m.persona.to_string(), m.key)));
        for (holder, key) in holders {
            let usable =
                VerifyingKey::new(key).map_err(|source| RosterError::BadKey { holder: holder.clone(), source })?;
            keys.insert(key, usable);
            if let Some(first) = holder_by_key.insert(key, holder.clone()) {
                return Err(RosterError::DuplicateKey { first, second: holder });
            }
        }

        for member in &statement.members {
            if members.insert(member.persona.clone(), member.clone()).is_some() {
                return Err(RosterError::DuplicatePersona(member.persona.clone()));
            }
        }

        let vendors: BTreeSet<_> = members.values().map(|m| m.vendor.clone()).collect();
        let count = u32::try_from(vendors.len()).unwrap_or(u32::MAX);
        check_counts(count, statement.f, statement.q)?;
        Ok(Self { statement, digest, members, keys, vendors })
    }

    /// Verifies that the roster is signed by the operator key it contains, then validates it.
    ///
    /// This does not show that the operator key is the right one. That trust comes from the file being owned by root,
    /// like the program itself.
    pub fn open(envelope: &Envelope, codec: &impl Codec<RosterStatement>) -> Result<Self, RosterError> {
        let signer = VerifyingKey::new(envelope.key)
            .map_err(|source| RosterError::BadKey { holder: "the operator".to_owned(), source })?;
        let statement: Verified<RosterStatement> = envelope.open(&signer, codec)?;
        if statement.operator != envelope.key {
            return Err(RosterError::WrongOperator { named: statement.operator, signer: envelope.key });
        }
        Self::new(statement.into_inner(), envelope.digest())
    }

    pub fn statement(&self) -> &RosterStatement {
        &self.statement
    }

    /// Digest of the signed payload.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn cluster(&self) -> &ClusterId {
        &self.statement.cluster
    }

    pub fn node(&self) -> &NodeId {
        &self.statement.node
    }

    /// The roster's version number, from 1.
    pub fn epoch(&self) -> u64 {
        self.statement.epoch
    }

    /// How many vendors may be faulty (Byzantine) at once.
    pub fn f(&self) -> usize {
        self.statement.f as usize
    }

    /// The quorum size: how many vendors must agree.
    pub fn q(&self) -> usize {
        self.statement.q as usize
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn member(&self, persona: &PersonaId) -> Option<&Member> {
        self.members.get(persona)
    }

    /// Parses `key`, or returns the cached result if the key is in the roster.
    pub fn verifying_key(&self, key: PublicKey) -> Result<VerifyingKey, KeyError> {
        match self.keys.get(&key) {
            Some(parsed) => Ok(parsed.clone()),
            None => VerifyingKey::new(key),
        }
    }

    pub fn vendors(&self) -> &BTreeSet<VendorId> {
        &self.vendors
    }

    /// The vendors that may vote on a subject: all except `excluded`, the vendor of a subject that is an agent.
    pub(crate) fn eligible_vendors<'a>(&'a self, excluded: Option<&'a VendorId>) -> impl Iterator<Item = &'a VendorId> {
        self.vendors.iter().filter(move |vendor| Some(*vendor) != excluded)
    }
}

#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(vendors: &[&str], f: u32, q: u32) -> RosterStatement {
        let names: Vec<_> = (0..vendors.len()).map(|n| format!("p{n}")).collect();
        let personas: Vec<_> = names.iter().map(String::as_str).zip(vendors.iter().copied()).collect();
        RosterStatement { f, q, ..fixture::statement(&personas) }
    }

    fn check(vendors: &[&str], f: u32, q: u32) -> Result<Roster, RosterError> {
        Roster::new(statement(vendors, f, q), Digest::default())
    }

    #[test]
    fn a_quorum_size_must_be_above_f_and_below_the_number_of_vendors() {
        for n in 3..=13u32 {
            let names: Vec<_> = (0..n).map(|i| format!("v{i}")).collect();
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            for f in 0..=n {
                for q in 0..=n + 1 {
                    // The f faulty vendors alone must not reach the quorum q, but the n-1 vendors that vote on an
                    // agent must be able to reach it.
                    let safe = f >= 1 && q > f;
                    let reachable = q < n;
                    let enough = n > 2 * f;
                    assert_eq!(check(&names, f, q).is_ok(), safe && reachable && enough, "n={n} f={f} q={q}");
                }
            }
        }
    }

    #[test]
    fn the_error_for_too_few_vendors_says_how_many_are_needed() {
        let error = check(&["a", "b", "c"], 2, 3).unwrap_err();
        assert_eq!(error, RosterError::TooFewVendors { vendors: 3, f: 2, needed: 5 });
        assert!(error.to_string().contains("needs at least 5 distinct vendors"));
    }

    #[test]
    fn two_personas_of_one_vendor_are_one_vote() {
        assert!(check(&["a", "a", "b"], 1, 2).is_err(), "three personas, but two vendors");
        let roster = check(&["a", "a", "b", "c"], 1, 2).unwrap();
        let own = VendorId::new("a").unwrap();
        assert_eq!((roster.vendors().len(), roster.eligible_vendors(Some(&own)).count()), (3, 2));
    }

    #[test]
    fn shared_and_weak_keys_are_refused() {
        let mut twice = statement(&["a", "b", "c"], 1, 2);
        twice.members[2].key = twice.members[0].key;
        let error = Roster::new(twice, Digest::default()).unwrap_err();
        assert_eq!(error, RosterError::DuplicateKey { first: "p0".into(), second: "p2".into() });
        let mut weak = statement(&["a", "b", "c"], 1, 2);
        weak.members[1].key = PublicKey([0; 32]);
        assert!(matches!(Roster::new(weak, Digest::default()), Err(RosterError::BadKey { .. })));
    }
}
