//! Prepares the next roster, with its new keys and TLS certificates, when a configuration change or key rotation
//! requires it.

use super::transaction::{FileWrite, previous_warden_key_path};
use super::{ChangeOptions, Failure, refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeta_bft_config::roster::{self, RosterKeys};
use zeta_bft_config::{Settings, ports};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{NameError, PersonaId, PublicKey};
use zeta_bft_core::wire::{Proto, encode_envelope};
use zeta_bft_host::paths::{Paths, tracked_persona_marker};
use zeta_bft_net::grpc::tls::TlsMaterial;
use zeta_bft_net::grpc::tls::issue::{CertificateAuthority, LEAF_LIFE, Validity};
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_setup::succession::describe_roster_changes;

/// The owner of the key to replace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOwner {
    Persona(PersonaId),
    Warden,
    Operator,
}

impl KeyOwner {
    /// Parses `warden`, `operator` or a persona's name, ignoring case.
    pub fn parse(name: &str) -> Result<Self, NameError> {
        match &*name.to_lowercase() {
            "warden" => Ok(Self::Warden),
            "operator" => Ok(Self::Operator),
            name => PersonaId::new(name).map(Self::Persona),
        }
    }
}

impl fmt::Display for KeyOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Persona(persona) => persona.fmt(f),
            Self::Warden => f.write_str("warden"),
            Self::Operator => f.write_str("operator"),
        }
    }
}

/// The next roster, and the file writes that install it.
pub(super) struct NextRoster {
    pub(super) roster: Arc<Roster>,
    pub(super) writes: Vec<FileWrite>,
    pub(super) notes: Vec<String>,
    pub(super) new_operator_key: Option<(PathBuf, SigningKey)>,
}

pub(super) fn unknown_member_error(persona: &PersonaId, roster: &Roster) -> Failure {
    let members: Vec<_> = roster.members().map(|member| member.persona.as_str()).collect();
    let hint = match zeta_bft_settings::toml_source::closest_candidate(persona.as_str(), members.iter().copied()) {
        Some(name) => format!("did you mean `{name}`?"),
        None => format!("the members are {}", members.join(", ")),
    };
    refusal(format!("`{persona}` is not a member"), hint)
}

/// The personas that an earlier roster lists but `roster` does not.
pub(super) fn former_members(paths: &Paths, roster: &Roster) -> BTreeSet<PersonaId> {
    // In a dry run, `roster` has not been written. Its predecessor is then still in the current roster file instead of
    // the archive, so read that file too.
    let files = (1..roster.epoch()).map(|epoch| paths.roster_of(epoch)).chain([paths.roster()]);
    let earlier: Vec<_> = files.filter_map(|file| roster::load(&file, &Proto).ok()).collect();
    let names = earlier.iter().flat_map(|roster| roster.members()).map(|member| member.persona.clone());
    names.filter(|name| roster.member(name).is_none()).collect()
}

/// Prepares the roster that `settings` need, with a new key for `rotated_owner` if that is given. Keeps the `current`
/// roster if nothing in it changes.
pub(super) fn prepare_next_roster(
    settings: &Settings,
    current: &Arc<Roster>,
    rotated_owner: Option<&KeyOwner>,
    options: &ChangeOptions,
) -> Result<NextRoster, Failure> {
    let paths = &settings.paths;
    roster::check_cluster_and_node(current, settings)?;
    if let Some(KeyOwner::Persona(persona)) = rotated_owner
        && !settings.personas.contains_key(persona)
    {
        return Err(unknown_member_error(persona, current));
    }

    let mut next =
        NextRoster { roster: Arc::clone(current), writes: Vec::new(), notes: Vec::new(), new_operator_key: None };
    let backup_path = previous_warden_key_path(paths);
    if rotated_owner == Some(&KeyOwner::Warden)
        && !backup_path.exists()
        && let Ok(key) = keys::load(&paths.warden_key())
    {
        let description =
            format!("keep the old key as {} until the warden runs with the new one", backup_path.display());
        next.writes.push(FileWrite::new(&backup_path, keys::encode(&key)?.as_bytes(), 0o600, description)?);
    }

    let key_in_roster = Some(current.statement().warden);
    let warden = next.load_or_generate_key(&KeyOwner::Warden, &paths.warden_key(), key_in_roster, rotated_owner)?;
    let mut personas = BTreeMap::new();
    for persona in settings.personas.keys() {
        let owner = KeyOwner::Persona(persona.clone());
        let key_in_roster = current.member(persona).map(|member| member.key);
        if key_in_roster.is_none() && !paths.persona_key(persona).exists() {
            let description = format!("record that {persona} is new");
            next.writes.push(FileWrite::new(&tracked_persona_marker(paths, persona), b"", 0o644, description)?);
        }
        personas.insert(
            persona.clone(),
            next.load_or_generate_key(&owner, &paths.persona_key(persona), key_in_roster, rotated_owner)?,
        );
    }

    let statement = current.statement();
    let is_same = roster::check_matches_settings(current, settings).is_ok()
        && (settings.f, settings.q, warden) == (statement.f, statement.q, statement.warden)
        && current.members().all(|member| personas.get(&member.persona) == Some(&member.key));
    if !is_same || rotated_owner.is_some() {
        let operator =
            next.load_or_generate_operator_key(paths, current, rotated_owner == Some(&KeyOwner::Operator), options)?;
        next.sign_and_plan_writes(settings, current, &RosterKeys { operator: &operator, warden, personas })?;
    }

    next.issue_certificates(settings, current, options)?;
    Ok(next)
}

impl NextRoster {
    /// Returns the public key of `owner`, from the key file at `path`. Generates a new key instead if `owner`'s key is
    /// being rotated, or if `owner` has neither a key file nor a key in the roster (`key_in_roster`).
    fn load_or_generate_key(
        &mut self,
        owner: &KeyOwner,
        path: &Path,
        key_in_roster: Option<PublicKey>,
        rotated_owner: Option<&KeyOwner>,
    ) -> Result<PublicKey, Failure> {
        if rotated_owner != Some(owner) {
            match keys::load(path) {
                Ok(key) => return Ok(key.public()),
                Err(KeyFileError::Missing { .. }) if key_in_roster.is_none() => {}
                Err(error) if key_in_roster.is_none() => return Err(error.into()),
                Err(error) => {
                    let hint = format!("restore the file, or replace the key with `zeta-bft rotate-key {owner}`");
                    return Err(refusal(error, hint));
                }
            }
        }
        let key = keys::generate();
        let description = format!("write a new key to {}", path.display());
        self.writes.push(FileWrite::new(path, keys::encode(&key)?.as_bytes(), 0o600, description)?);
        Ok(key.public())
    }

    /// Returns the operator key that signs the next roster. It must be the current roster's key, unless `is_rotated` is
    /// set. Then it must be a different key, which is generated if its file does not exist.
    fn load_or_generate_operator_key(
        &mut self,
        paths: &Paths,
        current: &Roster,
        is_rotated: bool,
        options: &ChangeOptions,
    ) -> Result<SigningKey, Failure> {
        let file = options.operator_key.clone().unwrap_or_else(|| paths.operator_key());
        let key_in_roster = current.statement().operator;
        let hint =
            "pass the operator key with `--operator-key FILE`. If it is lost, run `zeta-bft rotate-key operator`";

        match (keys::load(&file), is_rotated) {
            (Ok(key), false) if key.public() == key_in_roster => Ok(key),
            (Ok(_), false) => {
                let problem = format!("{} is not the operator key that signed the current roster", file.display());
                Err(refusal(problem, hint))
            }
            (Err(error), false) => Err(refusal(format!("this change needs a new roster, but: {error}"), hint)),
            (Ok(key), true) if key.public() == key_in_roster => Err(refusal(
                format!("{} is the current operator key", file.display()),
                "name a file for the new key with `--new-key FILE`",
            )),
            (Err(KeyFileError::Missing { .. }), true) => {
                let key = keys::generate();
                self.new_operator_key = Some((file.clone(), SigningKey::from_seed(&key.seed())));
                self.notes
                    .push(format!("keep {} off this node. The old operator key no longer counts", file.display()));
                Ok(key)
            }
            (loaded, true) => Ok(loaded?),
        }
    }

    /// Signs the next roster. Plans the writes that save the metrics ports, archive `current` and install the new one.
    fn sign_and_plan_writes(
        &mut self,
        settings: &Settings,
        current: &Roster,
        keys: &RosterKeys<'_>,
    ) -> Result<(), Failure> {
        let paths = &settings.paths;
        let envelope = roster::sign(settings, current.epoch().saturating_add(1), current.digest(), keys, &Proto)?;
        self.roster = roster::verify_envelope(&envelope, &Proto)?;

        let offsets = ports::load_offsets(paths, settings.personas.keys().map(PersonaId::as_str))?;
        let ports = ports::offsets_file(paths);
        let archive_path = paths.roster_of(current.epoch());
        let signed = format!(
            "sign roster {}: {}",
            self.roster.epoch(),
            describe_roster_changes(current, &self.roster).join("; ")
        );
        for (path, bytes, description) in [
            (
                &ports,
                ports::offsets_toml(&offsets)?.into_bytes(),
                format!("save the metrics ports in {}", ports.display()),
            ),
            (
                &archive_path,
                encode_envelope(&roster::read_envelope(&paths.roster())?),
                format!("keep roster {} as {}, to verify old receipts", current.epoch(), archive_path.display()),
            ),
            (&paths.roster(), encode_envelope(&envelope), signed),
        ] {
            self.writes.push(FileWrite::new(path, &bytes, 0o644, description)?);
        }
        Ok(())
    }

    /// If agents use TCP, issues a certificate for each new agent key.
    fn issue_certificates(
        &mut self,
        settings: &Settings,
        current: &Roster,
        options: &ChangeOptions,
    ) -> Result<(), Failure> {
        let paths = &settings.paths;
        let roster = Arc::clone(&self.roster);
        if settings.tcp.is_empty() {
            return Ok(());
        }
        if !paths.tls_ca().exists() {
            return Err(refusal("[tcp] needs TLS certificates", "run `zeta-bft certify` first"));
        }

        for member in roster.members() {
            if current.member(&member.persona).is_some_and(|old| old.key == member.key) {
                continue;
            }

            let file = options.ca_key.clone().unwrap_or_else(|| paths.ca_key());
            let hint = "pass the CA's key with `--ca-key FILE`";
            let ca = keys::load(&file).map_err(|error| {
                refusal(format!("{} needs a new TLS certificate, but: {error}", member.persona), hint)
            })?;
            if !TlsMaterial::is_for(&paths.tls_ca(), &ca.public())? {
                return Err(refusal(format!("{} is not the key of this node's CA", file.display()), hint));
            }

            let authority = CertificateAuthority::new(&ca, roster.cluster(), roster.node());
            let pem = authority.agent(&member.persona, member.key, Validity::lasting(LEAF_LIFE))?;
            let path = paths.tls_certificate(member.persona.as_str());
            self.writes.push(FileWrite::new(&path, pem.as_bytes(), 0o644, format!("issue {}", path.display()))?);
        }

        let has_inspectors = std::fs::read_dir(paths.tls_inspectors()).is_ok_and(|mut all| all.next().is_some());
        if has_inspectors && roster.epoch() != current.epoch() {
            self.notes.push(format!("copy {} to each inspector's directory", paths.roster().display()));
        }
        Ok(())
    }
}
