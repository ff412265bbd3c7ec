//! First set-up of a node or a `--dir` directory: configuration, keys, journal and, last, the signed roster.
//!
//! * Nothing is overwritten: an existing `node.toml` and existing keys are used.
//! * The roster marks completion. An interrupted set-up resumes. A finished set-up is never repeated, because that
//!   could silently replace a lost journal with an empty one and reset every budget.
//! * On a node the users must already exist. The journal and its directory belong to the warden's user.

pub mod activation;
pub mod agent_sandbox;
pub mod certificates;
pub mod guard;
pub mod guardable;
pub mod outside;
pub mod root_policy;
pub mod succession;
pub mod systemctl;
#[cfg(test)]
mod tests;

use std::io;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeta_bft_config::roster::{self, RosterFileError, RosterKeys};
use zeta_bft_config::{self as config, ConfigError, Settings};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager, tracked_persona_marker};
use zeta_bft_host::users::{Account, Users, WARDEN};
use zeta_bft_journal::{Journal, JournalDamage, JournalError, Salt};
use zeta_bft_net::keys::{self, KeyFileError};

/// The result of setting up a node.
#[derive(Debug)]
pub struct InitialisedNode {
    pub settings: Settings,
    /// The node's first roster, whose epoch (version number) is 1.
    pub roster: Arc<Roster>,
    /// The files that did not exist before.
    pub written: Vec<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("this node is already set up: the roster {} exists", roster.display())]
    Finished { roster: PathBuf },
    #[error("the journal {} has {records} records from an earlier setup, but its roster is missing", path.display())]
    EarlierJournal { path: PathBuf, records: usize },
    #[error("the journal {} is damaged {damage}; it may hold records from an earlier setup", path.display())]
    DamagedJournal { path: PathBuf, damage: JournalDamage },
    #[error("user `{name}` does not exist")]
    NoUser { name: &'static str },
    #[error("cannot create {}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error(transparent)]
    Roster(#[from] RosterFileError),
    #[error(transparent)]
    Journal(#[from] JournalError),
}

impl SetupError {
    /// Returns a function that wraps an I/O error on `path`, for use with `map_err`.
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}

/// Whether the set-up was finished.
pub fn is_initialised(paths: &Paths) -> bool {
    paths.roster().exists()
}

/// Sets up a node or a `--dir` directory: creates its directories, keys and journal, and signs its first roster. A
/// missing `node.toml` is created with the text `node_toml`.
///
/// # Errors
/// Nothing is written if the configuration is invalid. After any other error the call can be repeated.
pub fn initialise(paths: &Paths, node_toml: &str) -> Result<InitialisedNode, SetupError> {
    if is_initialised(paths) {
        return Err(SetupError::Finished { roster: paths.roster() });
    }
    let users = Users::OfThisMachine;
    let owner = match paths.dir() {
        Some(_) => None,
        None => Some(users.find(WARDEN).ok_or(SetupError::NoUser { name: WARDEN })?),
    };

    let mut written = Vec::new();
    let file = paths.node_toml();
    if !file.exists() {
        config::parse(node_toml, &file.display().to_string(), paths)?;
        create_directory(paths.config(), 0o755)?;
        files::create(&file, node_toml.as_bytes(), 0o644).map_err(SetupError::io(&file))?;
        written.push(file);
    }

    let settings = config::load(paths)?;
    for path in [paths.config(), paths.state(), paths.run()] {
        create_directory(path, 0o755)?;
    }
    let journal = paths.journal();
    let journal_directory = journal.parent().map(Path::to_owned);
    if let Some(directory) = &journal_directory {
        create_directory(directory, 0o700)?;
    }

    create_directory(&paths.keys(), 0o700)?;
    for persona in settings.personas.keys().filter(|persona| !paths.persona_key(persona).exists()) {
        let marker = tracked_persona_marker(paths, persona);
        files::replace(&marker, b"", 0o644).map_err(SetupError::io(&marker))?;
    }

    let mut key_at = |path: PathBuf| load_or_generate_key(&path, &mut written);
    let operator = key_at(paths.operator_key())?;
    let warden = key_at(paths.warden_key())?.public();
    let personas = settings
        .personas
        .keys()
        .map(|persona| Ok((persona.clone(), key_at(paths.persona_key(persona))?.public())))
        .collect::<Result<_, SetupError>>()?;

    let created = Journal::create(&journal, Salt::random()?);
    // Change the owner even if `create` failed, because it still leaves a lock file that the warden must be able to
    // open.
    if let (Some(account), Some(directory)) = (owner, journal_directory.as_deref()) {
        chown_directory_and_entries(directory, account)?;
    }
    match created {
        Ok(_) => written.push(journal),
        Err(JournalError::Exists { .. }) => {
            let opened = Journal::open(&journal)?;
            let records = opened.records.len();
            if records > 0 {
                return Err(SetupError::EarlierJournal { path: journal, records });
            }
            if let Some(damage) = opened.damage {
                return Err(SetupError::DamagedJournal { path: journal, damage });
            }
        }
        Err(error) => return Err(error.into()),
    }

    let keys = RosterKeys { operator: &operator, warden, personas };
    let envelope = roster::sign(&settings, 1, Digest::default(), &keys, &Proto)?;
    let roster = roster::verify_envelope(&envelope, &Proto)?;
    roster::write(&paths.roster(), &envelope)?;
    written.push(paths.roster());
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        // Save a fallback copy of this valid configuration before any daemon runs. An error can be ignored here,
        // because the executor tries again and reports it.
        let _ = config::fallback::save_last_valid_copy(paths);
    }
    Ok(InitialisedNode { settings, roster, written })
}

/// Loads the key in `path`. A missing key is generated and saved, and its path is added to `written`.
fn load_or_generate_key(path: &Path, written: &mut Vec<PathBuf>) -> Result<SigningKey, KeyFileError> {
    if path.exists() {
        return keys::load(path);
    }
    let key = keys::generate();
    keys::save(path, &key)?;
    written.push(path.to_owned());
    Ok(key)
}

fn create_directory(path: &Path, mode: u32) -> Result<(), SetupError> {
    files::create_directories(path, mode).map_err(SetupError::io(path))
}

/// Gives `directory`, and the entries directly in it, to an account. Does not follow symbolic links.
fn chown_directory_and_entries(directory: &Path, Account { uid, gid }: Account) -> Result<(), SetupError> {
    for entry in std::fs::read_dir(directory).map_err(SetupError::io(directory))? {
        let path = entry.map_err(SetupError::io(directory))?.path();
        lchown(&path, Some(uid), Some(gid)).map_err(SetupError::io(&path))?;
    }
    lchown(directory, Some(uid), Some(gid)).map_err(SetupError::io(directory))
}
