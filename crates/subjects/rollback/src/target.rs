//! The configuration of one persona's CLI, as rollback needs it.

use super::error::{AtPath as _, RollbackError};
use super::tree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::settings::PersonaFootprint;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::PasswdEntry;

/// The directory in the home that holds the personas' stores. It is outside `~/.local`, so that one `rm -rf` does not
/// remove both a CLI and its copy.
const STORES: &str = ".zeta-bft-rollback";
/// Where zeta-bft 0.8.0 and earlier kept the stores.
const OLD_STORES: &str = ".local/state/zeta-bft-rollback";

/// All personas of the node. A rollback must know the other personas, so that it does not touch their files.
#[derive(Clone, Debug)]
pub struct NodePersonas<'a> {
    pub paths: &'a Paths,
    pub personas: BTreeMap<PersonaId, PersonaFootprint>,
}

/// Where a persona's CLI is, according to the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CliLocation {
    /// A path, or a name in `PATH`.
    pub program: PathBuf,
    pub install_paths: Vec<PathBuf>,
}

/// The CLI to copy or restore, and the paths that must not be touched.
#[derive(Clone, Debug)]
pub struct RollbackTarget {
    pub(super) cli: CliLocation,
    /// The user who owns the installed CLI and its last-known-good copy.
    pub uid: u32,
    pub(super) home: Option<PathBuf>,
    /// The directory that holds the CLI's last-known-good copy.
    pub(super) store: PathBuf,
    pub(super) search_path: Vec<PathBuf>,
    /// Directories that a restore must never replace, such as the home and working directories.
    pub(super) protected_dirs: Vec<PathBuf>,
    /// The other personas' CLIs.
    pub(super) peer_clis: Vec<(PersonaId, CliLocation)>,
    /// The personas that run as another user, with another `PATH`.
    pub(super) personas_of_other_users: Vec<PersonaId>,
}

impl RollbackTarget {
    /// Works out where a persona's CLI is installed and where its copy for rollback is kept. The CLI is looked up in
    /// `search_path`.
    pub fn new(node: NodePersonas<'_>, persona: &PersonaId, search_path: &OsStr) -> Result<Self, RollbackError> {
        let uid_of = |id: &PersonaId| node.personas[id].uid;
        let cli_of = |id: &PersonaId| {
            let configured = &node.personas[id];
            let program = match (&configured.program, &configured.working_dir) {
                (program, Some(dir)) if program.contains('/') => dir.join(program),
                (program, _) => program.into(),
            };
            CliLocation { program, install_paths: configured.install_paths.clone() }
        };

        let uid = uid_of(persona).unwrap_or_else(|| rustix::process::geteuid().as_raw());
        let home = match node.paths.dir() {
            Some(_) => std::env::home_dir(),
            None => PasswdEntry::for_uid(uid).map(|login| login.home),
        };
        let stores = match (node.paths.dir(), &home) {
            (Some(_), _) => node.paths.state().join("rollback"),
            (None, Some(home)) => stores_dir(home, persona),
            (None, None) => return Err(RollbackError::NoHome(uid)),
        };

        let others = node.personas.keys().filter(|id| *id != persona);
        // Skip another user's CLI unless its path is absolute, because that user's PATH may resolve the same name to a
        // different file.
        let peers = others.filter(|id| uid_of(id) == uid_of(persona) || cli_of(id).program.is_absolute());
        let working_dirs = node.personas.values().filter_map(|persona| persona.working_dir.clone());
        Ok(Self {
            cli: cli_of(persona),
            uid,
            home: home.clone(),
            store: stores.join(persona.as_str()),
            search_path: std::env::split_paths(search_path).filter(|dir| dir.is_absolute()).collect(),
            protected_dirs: working_dirs.chain(home).chain([stores, node.paths.keys()]).collect(),
            personas_of_other_users: node.personas.keys().filter(|id| uid_of(id) != uid_of(persona)).cloned().collect(),
            peer_clis: peers.map(|id| (id.clone(), cli_of(id))).collect(),
        })
    }

    /// Moves a store of 0.8.0 or earlier to today's place. Only a wrapper may do that, because an older wrapper that
    /// still runs would lose its store.
    pub(super) fn move_old_store(&mut self, persona: &PersonaId) -> Result<(), RollbackError> {
        let Some(home) = &self.home else { return Ok(()) };
        let old_stores = home.join(OLD_STORES);
        if self.store != old_stores.join(persona.as_str()) {
            return Ok(());
        }

        let stores = home.join(STORES);
        let store = stores.join(persona.as_str());
        // A restore that holds the lock is using the old place.
        let _lock = tree::try_lock(&self.store)?;
        zeta_bft_host::files::create_directories(&stores, 0o700).at(&stores)?;
        fs::rename(&self.store, &store).at(&store)?;
        // Another persona of this user may still have its store there.
        let _ = fs::remove_dir(old_stores);

        self.store = store;
        self.protected_dirs.push(stores);
        Ok(())
    }

    /// A copy of this target whose `store` is the `replaced` subdirectory. That subdirectory keeps the update that the
    /// last rollback removed.
    pub(super) fn with_replaced_store(&self) -> Self {
        Self { store: self.store.join("replaced"), ..self.clone() }
    }
}

/// The directory that has, or will get, the persona's store. That is the old one if only it has a store.
pub(super) fn stores_dir(home: &Path, persona: &PersonaId) -> PathBuf {
    let has_store = |stores| home.join(stores).join(persona.as_str()).exists();
    home.join(if has_store(OLD_STORES) && !has_store(STORES) { OLD_STORES } else { STORES })
}

/// Who has asked for a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreRequester {
    /// A ladder's `rollback` step requested the restore. The newer CLI version is saved, so that it can be put back if
    /// the old one fails too.
    RepairStep,
    /// The operator. A version that the operator restored is never replaced automatically.
    Operator,
}
