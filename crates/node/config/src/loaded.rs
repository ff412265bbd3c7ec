//! Records which configuration and build each daemon started with, so that `apply` restarts only the outdated ones.
//!
//! A daemon writes `loaded.json` into its runtime directory before it loads the configuration. If the configuration is
//! edited between those two steps, the worst result is a needless restart, never a missed one. The file holds a digest
//! of the configuration's values, which ignores comments and layout.

use super::program::Program;
use super::{fallback, roster};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use toml::{Table, Value};
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::polled::PolledFile;
use zeta_bft_settings::toml_source::Source;

const MAX_BYTES: u64 = 16 * 1024;

/// A long-running process that reads the configuration once, at its start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    Warden,
    /// The executor has no runtime directory, so it writes no `loaded.json`.
    Executor,
    Agent(PersonaId),
    Wrapper(PersonaId),
    Post(u32),
    Fleet,
}

impl fmt::Display for Daemon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Warden => f.write_str("the warden"),
            Self::Executor => f.write_str("the executor"),
            Self::Agent(persona) => write!(f, "{persona}'s agent"),
            Self::Wrapper(persona) => write!(f, "{persona}'s wrapper"),
            Self::Post(number) => write!(f, "guard post {number}"),
            Self::Fleet => f.write_str("the fleet process"),
        }
    }
}

/// The content of `loaded.json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Loaded {
    pub pid: u32,
    digest: String,
    personas: BTreeSet<String>,
    /// `None` in the files of releases before 0.3.0.
    program: Option<Program>,
}

impl Loaded {
    /// Whether another build of zeta-bft was installed after the daemon started.
    pub fn is_old_version(&self, paths: &Paths) -> bool {
        let Some(running) = &self.program else { return true };
        Program::installed(paths).is_some_and(|installed| installed.replaces(running))
    }
}

/// The values in the configuration files, and the roster's digest.
#[derive(Debug)]
pub struct Snapshot {
    files: Vec<Table>,
    roster: Digest,
}

impl Snapshot {
    /// Takes a snapshot of `sources`. A file with invalid TOML counts as empty; loading the configuration reports the
    /// error.
    pub fn new(sources: &[Source], roster: Digest) -> Self {
        Self { files: sources.iter().map(|source| source.text.parse().unwrap_or_default()).collect(), roster }
    }

    /// Whether the daemon that wrote `loaded` must restart to use this snapshot's configuration.
    pub fn outdates(&self, loaded: &Loaded, daemon: &Daemon, paths: &Paths) -> bool {
        // Under systemd, each agent has its own user, and a wrapper reserves connections for each of those users.
        // Adding a persona adds a user, so every wrapper must restart. Under `zeta-bft up` all agents share one user.
        let reserves = matches!(daemon, Daemon::Wrapper(_)) && Manager::of(paths) == Manager::Systemd;
        loaded.digest != self.digest(daemon) || (reserves && !self.personas().is_subset(&loaded.personas))
    }

    fn personas(&self) -> BTreeSet<String> {
        let tables = self.files.iter().filter_map(|file| file.get("personas")?.as_table());
        tables.flat_map(|personas| personas.keys().cloned()).collect()
    }

    fn digest(&self, daemon: &Daemon) -> String {
        let has_posts = self.files.iter().any(|file| file.contains_key("posts"));
        let parts = self.files.iter().map(|file| part_read_by(daemon, file, has_posts));
        let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
        let roster = (!matches!(daemon, Daemon::Wrapper(_) | Daemon::Post(_))).then_some(self.roster.0);
        Digest::of(&serde_json::to_vec(&(parts, roster)).expect("tables with text keys always serialise")).to_string()
    }
}

/// Returns the part of `file` that `daemon` reads, so that changes to other keys do not restart the daemon. This
/// matters most for wrappers and guard posts, whose restart must wait for the running tick to end.
fn part_read_by(daemon: &Daemon, file: &Table, has_posts: bool) -> Table {
    let mut part = file.clone();
    match daemon {
        Daemon::Wrapper(persona) => {
            part.retain(|key, _| has_posts && matches!(key, "personas" | "posts" | "model_lines"));
            let mut own = file.get("personas").and_then(|all| all.get(persona.as_str())?.as_table().cloned());
            own.iter_mut().for_each(|own| own.retain(|key, _| !matches!(key, "budget" | "agent_metrics")));
            part.extend(own.filter(|own| !own.is_empty()).map(|own| ("own".to_owned(), Value::Table(own))));
            let port = file.get("metrics").and_then(|metrics| metrics.get("wrappers"));
            part.extend(port.map(|port| ("port".to_owned(), port.clone())));
        }
        Daemon::Post(_) => part.retain(|key, _| !matches!(key, "mode" | "f" | "q" | "page" | "tcp")),
        Daemon::Executor | Daemon::Agent(_) | Daemon::Fleet => part.retain(|key, _| key != "page"),
        Daemon::Warden => {}
    }
    part
}

fn directory(paths: &Paths, daemon: &Daemon) -> PathBuf {
    paths.run().join(match daemon {
        Daemon::Warden => "warden".to_owned(),
        Daemon::Executor => "hand".to_owned(),
        Daemon::Agent(persona) => format!("agent-{persona}"),
        Daemon::Wrapper(persona) => format!("wrap-{persona}"),
        Daemon::Post(number) => format!("post-{number}"),
        Daemon::Fleet => "fleet".to_owned(),
    })
}

fn file(paths: &Paths, daemon: &Daemon) -> PolledFile<Loaded> {
    PolledFile::new(directory(paths, daemon).join("loaded.json"), MAX_BYTES)
}

/// Writes `loaded.json`, which tells `zeta-bft apply` which settings this daemon started with. Errors are ignored,
/// because they cost only one needless restart at the next `apply`.
pub fn publish(paths: &Paths, daemon: &Daemon) {
    let write = || -> io::Result<()> {
        let roster = roster::read(&paths.roster()).map_err(io::Error::other)?.digest();
        let snapshot = Snapshot::new(&fallback::sources_in_force(paths).map_err(io::Error::other)?, roster);
        let loaded = Loaded {
            pid: std::process::id(),
            digest: snapshot.digest(daemon),
            personas: snapshot.personas(),
            program: Program::running(),
        };

        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(directory(paths, daemon))?;
        let file = file(paths, daemon);
        // If the write fails, the file of an earlier process must not describe this one.
        file.remove()?;
        file.write(&loaded)
    };
    let _ = write();
}

/// Reads `loaded.json`, in which the daemon recorded the settings that it started with. A persona can forge its
/// wrapper's file, but that only affects whether that wrapper counts as outdated.
pub fn read(paths: &Paths, daemon: &Daemon) -> Option<Loaded> {
    file(paths, daemon).read().ok()
}
