//! Signs a roster for a configuration, and checks that a roster has the configured cluster, node, personas and vendors.

pub use zeta_bft_net::roster::{MAX_BYTES, RosterFileError, load, read_envelope, verify_envelope, write};

use super::settings::Settings;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::roster::{Member, Roster, RosterStatement};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::statement::{Codec, Envelope, Statement as _};
use zeta_bft_core::protocol::types::{Digest, PersonaId, PublicKey};

/// Checks that a roster is for the configured cluster and node.
pub fn check_cluster_and_node(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
    for (what, in_roster, configured) in [
        ("cluster", roster.cluster().as_str(), settings.cluster.as_str()),
        ("node", roster.node().as_str(), settings.node.as_str()),
    ] {
        if in_roster != configured {
            let roster = in_roster.to_owned();
            let configured = configured.to_owned();
            return Err(RosterFileError::Elsewhere { what, roster, configured });
        }
    }
    Ok(())
}

/// Checks that a roster has the configured cluster, node, personas and vendors, and reports the first difference.
pub fn check_matches_settings(roster: &Roster, settings: &Settings) -> Result<(), RosterFileError> {
    let absent = absent_voters(roster, settings)?;
    match absent.into_iter().next() {
        Some(persona) => Err(RosterFileError::MissingPersona(persona)),
        None => Ok(()),
    }
}

/// The roster's members that are not configured. The committee can run without them: they never vote, and the roster's
/// quorum still applies. Any other difference is an error, because it could change whose vote counts.
pub fn absent_voters(roster: &Roster, settings: &Settings) -> Result<Vec<PersonaId>, RosterFileError> {
    check_cluster_and_node(roster, settings)?;
    for (persona, configured) in &settings.personas {
        let member = roster.member(persona).ok_or_else(|| RosterFileError::MissingMember(persona.clone()))?;
        if member.vendor != configured.vendor {
            let roster = member.vendor.clone();
            let configured = configured.vendor.clone();
            return Err(RosterFileError::OtherVendor { persona: persona.clone(), roster, configured });
        }
    }

    let members = roster.members().map(|member| member.persona.clone());
    Ok(members.filter(|persona| !settings.personas.contains_key(persona)).collect())
}

#[derive(Debug)]
pub struct RosterKeys<'a> {
    /// The operator's key, which signs the roster.
    pub operator: &'a SigningKey,
    pub warden: PublicKey,
    pub personas: BTreeMap<PersonaId, PublicKey>,
}

/// Signs a roster of the configured personas, f and q. `epoch` is its version number, starting at 1. `previous` is the
/// digest of the roster that it replaces, or all zeros for the first.
pub fn sign(
    settings: &Settings,
    epoch: u64,
    previous: Digest,
    keys: &RosterKeys<'_>,
    codec: &impl Codec<RosterStatement>,
) -> Result<Envelope, RosterFileError> {
    let member = |(persona, configured): (&PersonaId, &zeta_bft_harness::settings::PersonaSettings)| {
        let key = keys.personas.get(persona).ok_or_else(|| RosterFileError::NoKey(persona.clone()))?;
        Ok(Member { persona: persona.clone(), vendor: configured.vendor.clone(), key: *key })
    };

    let statement = RosterStatement {
        cluster: settings.cluster.clone(),
        node: settings.node.clone(),
        epoch,
        previous,
        members: settings.personas.iter().map(member).collect::<Result<_, RosterFileError>>()?,
        f: settings.f,
        q: settings.q,
        warden: keys.warden,
        operator: keys.operator.public(),
    };

    let envelope = Envelope::seal(&statement, keys.operator, codec);
    debug_assert_eq!(envelope.domain, RosterStatement::DOMAIN);
    verify_envelope(&envelope, codec)?;
    Ok(envelope)
}
