//! Signs the next roster, after personas or keys have changed.
//!
//! * The new roster has the next epoch (version number) and the previous roster's digest, so the warden can check it
//!   against its journal.
//! * The current operator key signs it. Using a different key, to replace a lost one, must be requested explicitly.
//! * The previous roster is kept as `roster.EPOCH`, to verify older receipts.
//! * A different cluster or node name needs a new set-up, not a new roster.

use std::path::PathBuf;
use std::sync::Arc;
use zeta_bft_config::roster::{self, RosterFileError, RosterKeys};
use zeta_bft_config::{Settings, ports};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{PersonaId, PublicKey};
use zeta_bft_core::wire::{Proto, encode_envelope};
use zeta_bft_host::files;
use zeta_bft_net::keys::{self, KeyFileError};

/// A change from one roster to the next.
#[derive(Debug)]
pub struct RosterSuccession {
    pub before: Arc<Roster>,
    /// The file in which the previous roster is kept.
    pub kept: PathBuf,
    pub after: Arc<Roster>,
}

impl RosterSuccession {
    /// The differences between the old and the new roster, one sentence each.
    pub fn differences(&self) -> Vec<String> {
        describe_roster_changes(&self.before, &self.after)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SuccessionError {
    #[error("the current roster was signed with operator key {named}, but the given key is {held}")]
    NotTheOperator {
        /// The operator key in the current roster.
        named: PublicKey,
        /// The operator key that was supplied for signing.
        held: PublicKey,
    },
    #[error("personas, keys, f and q are unchanged, so nothing was signed")]
    Nothing,
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error(transparent)]
    Roster(#[from] RosterFileError),
    #[error("cannot write {}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
}

/// Signs and installs the next roster, from the configuration and the key files. With `operator_is_new`, the operator
/// key may differ from the current roster's. On error the current roster stays in force.
pub fn sign_next(
    settings: &Settings,
    operator: &SigningKey,
    operator_is_new: bool,
) -> Result<RosterSuccession, SuccessionError> {
    let paths = &settings.paths;
    let current = roster::read_envelope(&paths.roster())?;
    let before = roster::verify_envelope(&current, &Proto)?;
    let key_in_roster = before.statement().operator;
    let given_key = operator.public();
    if key_in_roster != given_key && !operator_is_new {
        return Err(SuccessionError::NotTheOperator { named: key_in_roster, held: given_key });
    }
    roster::check_cluster_and_node(&before, settings)?;

    let personas = settings.personas.keys();
    let keys = RosterKeys {
        operator,
        warden: keys::load(&paths.warden_key())?.public(),
        personas: personas
            .map(|persona| Ok((persona.clone(), keys::load(&paths.persona_key(persona))?.public())))
            .collect::<Result<_, KeyFileError>>()?,
    };
    let next = roster::sign(settings, before.epoch().saturating_add(1), before.digest(), &keys, &Proto)?;
    let after = roster::verify_envelope(&next, &Proto)?;
    if describe_roster_changes(&before, &after).is_empty() {
        return Err(SuccessionError::Nothing);
    }

    let archive_path = paths.roster_of(before.epoch());
    let io = |path: PathBuf| move |source| SuccessionError::Io { path, source };
    // Save the metrics port offsets before replacing the roster. Without the offsets file, ports are derived from the
    // roster in force, so a new roster could change them.
    let offsets =
        ports::load_offsets(paths, settings.personas.keys().map(PersonaId::as_str)).map_err(std::io::Error::other);
    offsets.and_then(|offsets| ports::save_offsets(paths, &offsets)).map_err(io(ports::offsets_file(paths)))?;

    // Archive the current roster. It is safe to overwrite a copy that an interrupted attempt left.
    files::replace(&archive_path, &encode_envelope(&current), 0o644).map_err(io(archive_path.clone()))?;
    files::replace(&paths.roster(), &encode_envelope(&next), 0o644).map_err(io(paths.roster()))?;
    Ok(RosterSuccession { before, kept: archive_path, after })
}

/// Describes how the roster `after` differs from `before`, in one sentence for each difference.
pub fn describe_roster_changes(before: &Roster, after: &Roster) -> Vec<String> {
    let mut found = Vec::new();
    for member in after.members() {
        match before.member(&member.persona) {
            None => found.push(format!("{} ({}) was added", member.persona, member.vendor)),
            Some(old) if old.vendor != member.vendor => {
                found.push(format!("{} changed vendor from {} to {}", member.persona, old.vendor, member.vendor));
            }
            Some(old) if old.key != member.key => found.push(format!("{} has a new key", member.persona)),
            Some(_) => {}
        }
    }
    let removed = before.members().filter(|member| after.member(&member.persona).is_none());
    found.extend(removed.map(|member| format!("{} was removed", member.persona)));

    let old = before.statement();
    let new = after.statement();
    if old.warden != new.warden {
        found.push("the warden has a new key".into());
    }
    if old.operator != new.operator {
        found.push("the operator has a new key".into());
    }
    if (old.f, old.q) != (new.f, new.q) {
        found.push(format!("f = {}, q = {} instead of f = {}, q = {}", new.f, new.q, old.f, old.q));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::initialise;
    use zeta_bft_config::{self as config, default_up_toml};
    use zeta_bft_host::paths::Paths;

    fn node() -> (tempfile::TempDir, Paths, SigningKey) {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        initialise(&paths, &default_up_toml(false)).unwrap();
        let operator = keys::load(&paths.operator_key()).unwrap();
        (dir, paths, operator)
    }

    fn new_key(path: &std::path::Path) {
        let _ = std::fs::remove_file(path);
        keys::save(path, &keys::generate()).unwrap();
    }

    #[test]
    fn a_new_roster_has_the_previous_rosters_digest_and_the_previous_file_is_kept() {
        let (_dir, paths, operator) = node();
        let vera = PersonaId::new("vera").unwrap();
        let alexa = "\n[personas.alexa]\nvendor = \"alibaba-qwen\"\ncommand = [\"qwen\"]\n";
        let text = default_up_toml(false).replace("[personas.vera]", &format!("{alexa}\n[personas.vera]"));
        std::fs::write(paths.node_toml(), text).unwrap();
        new_key(&paths.persona_key(&vera));
        new_key(&paths.persona_key(&PersonaId::new("alexa").unwrap()));
        let settings = config::load(&paths).unwrap();
        let before = roster::load(&paths.roster(), &Proto).unwrap();
        let made = sign_next(&settings, &operator, false).unwrap();
        assert_eq!(made.differences(), ["alexa (alibaba-qwen) was added", "vera has a new key"]);
        let in_force = roster::load(&paths.roster(), &Proto).unwrap();
        assert_eq!((in_force.epoch(), in_force.statement().previous), (2, before.digest()));
        roster::check_matches_settings(&in_force, &settings).unwrap();
        assert_eq!(roster::load(&paths.roster_of(1), &Proto).unwrap().digest(), before.digest());

        let error = sign_next(&settings, &operator, false).unwrap_err();
        assert!(matches!(error, SuccessionError::Nothing), "{error}");
        assert_eq!(roster::load(&paths.roster(), &Proto).unwrap().epoch(), 2);
    }

    /// Configures these personas, each with its own vendor and a key, and returns their agents' metrics ports.
    fn ports_of(paths: &Paths, personas: &[&str]) -> Vec<u16> {
        let mut text = "cluster = 'local'\nnode = 'local'\nmode = 'act'\n".to_owned();
        for (name, vendor) in personas.iter().zip(["anthropic", "openai", "mistral", "cohere", "deepseek"]) {
            text += &format!("[personas.{name}]\nvendor = '{vendor}'\ncommand = ['true']\n");
            new_key(&paths.persona_key(&PersonaId::new(name).unwrap()));
        }
        std::fs::write(paths.node_toml(), text).unwrap();
        let settings = config::load(paths).unwrap();
        let own = personas.iter().map(|name| &settings.personas[&PersonaId::new(name).unwrap()]);
        own.inspect(|own| assert_eq!(own.wrapper_metrics.port(), own.agent_metrics.port() + 10))
            .map(|own| own.agent_metrics.port())
            .collect()
    }

    #[test]
    fn adding_or_removing_a_persona_moves_no_other_metrics_port() {
        let (_dir, paths, operator) = node();
        for (personas, ports) in [
            (&["lior", "otto", "vera", "alexa"][..], &[9465, 9466, 9467, 9468][..]),
            (&["otto", "vera", "alexa"], &[9466, 9467, 9468]),
            (&["otto", "vera", "alexa", "riven", "ada"], &[9466, 9467, 9468, 9469, 9465]),
        ] {
            assert_eq!(ports_of(&paths, personas), ports, "before signing");
            sign_next(&config::load(&paths).unwrap(), &operator, false).unwrap();
            assert_eq!(ports_of(&paths, personas), ports, "after signing");
        }
    }

    #[test]
    fn without_the_ports_file_metrics_ports_are_assigned_in_name_order() {
        let (_dir, paths, operator) = node();
        let personas = ["alexa", "lior", "otto", "vera"];
        ports_of(&paths, &personas);
        sign_next(&config::load(&paths).unwrap(), &operator, false).unwrap();
        std::fs::remove_file(ports::offsets_file(&paths)).unwrap();
        assert_eq!(ports_of(&paths, &personas), [9465, 9466, 9467, 9468]);
    }

    #[test]
    fn signing_a_roster_with_a_different_operator_key_must_be_requested_explicitly() {
        let (_dir, paths, _) = node();
        let settings = config::load(&paths).unwrap();
        let stranger = keys::generate();
        let error = sign_next(&settings, &stranger, false).unwrap_err();
        assert!(matches!(error, SuccessionError::NotTheOperator { .. }), "{error}");
        let made = sign_next(&settings, &stranger, true).unwrap();
        assert_eq!(made.differences(), ["the operator has a new key"]);
        assert_eq!(made.after.statement().operator, stranger.public());
    }

    #[test]
    fn a_missing_key_or_a_changed_node_name_leaves_the_roster_unchanged() {
        let (_dir, paths, operator) = node();
        let settings = config::load(&paths).unwrap();
        std::fs::remove_file(paths.warden_key()).unwrap();
        let error = sign_next(&settings, &operator, false).unwrap_err();
        assert!(matches!(error, SuccessionError::Key(KeyFileError::Missing { .. })), "{error}");
        let text = default_up_toml(false).replace("node = \"local\"", "node = \"clone\"");
        let clone = config::parse(&text, "node.toml", &paths).unwrap();
        let error = sign_next(&clone, &operator, false).unwrap_err();
        assert!(matches!(error, SuccessionError::Roster(RosterFileError::Elsewhere { .. })), "{error}");
        assert_eq!(roster::load(&paths.roster(), &Proto).unwrap().epoch(), 1);
        assert!(!paths.roster_of(1).exists());
    }
}
