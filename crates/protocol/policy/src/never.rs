//! Commands and paths that a repair step must not use. They are refused when the configuration is loaded, and again
//! just before the step runs as root.
//!
//! A `run` step is an arbitrary root command, so no denylist can be complete. This list catches k3s's own destructive
//! commands when they are written plainly, and paths whose loss cannot be undone.

use crate::action::{Action, Consent, RungPolicy};
use std::path::{Path, PathBuf};

/// Why a step is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Never {
    /// Forbidden even with the operator's approval.
    #[error("`{what}` is not allowed in a repair step: {why}")]
    Always {
        /// The forbidden text that was found in the step's command or path.
        what: &'static str,
        why: &'static str,
    },
    /// Allowed only with the operator's approval.
    #[error("`{what}` needs operator approval because {why}: add consent = \"quorum+operator\"")]
    WithoutOperator {
        /// The part of the step's command that needs approval.
        what: &'static str,
        why: &'static str,
    },
    #[error("`{0}` must be an absolute path without `.`, `..`, `//` or a trailing slash")]
    NotNormal(String),
    #[error("`{path}` is outside the directories that a repair step may change: {allowed}")]
    Outside { path: String, allowed: String },
}

const LOST_DATA: &str = "it can destroy data permanently";
const TRUST: &str = "it can invalidate the credentials of every node in the cluster";

/// Substrings that no step's command or path may contain, each with the reason. The one exception is the path of a step
/// that copies the datastore.
const ALWAYS: &[(&str, &str)] = &[
    ("cluster-reset", "it removes all other members from the etcd cluster"),
    ("rotate-ca", TRUST),
    ("server/tls", TRUST),
    ("server/cred", TRUST),
    ("server/token", TRUST),
    ("server/node-token", TRUST),
    ("token rotate", TRUST),
    ("node-passwd", TRUST),
    ("server/db", LOST_DATA),
    ("state.db", LOST_DATA),
    ("-wal", LOST_DATA),
    ("-shm", LOST_DATA),
    ("etcd-snapshot delete", LOST_DATA),
    ("etcd-snapshot prune", LOST_DATA),
    ("k3s/storage", LOST_DATA),
    ("k3s-uninstall", LOST_DATA),
    ("k3s-agent-uninstall", LOST_DATA),
    ("get.k3s.io", "reinstalling hides the cause of the failure"),
    ("delete node", "deleting the node evicts its pods, and a recovered node rejoins without it"),
    ("delete no ", "deleting the node evicts its pods, and a recovered node rejoins without it"),
    ("mkfs", LOST_DATA),
    ("wipefs", LOST_DATA),
    ("date -s", "certificates and timers depend on the clock"),
    ("date --set", "certificates and timers depend on the clock"),
    ("set-time", "certificates and timers depend on the clock"),
    ("hwclock", "certificates and timers depend on the clock"),
    ("makestep", "certificates and timers depend on the clock"),
    ("ntpdate", "certificates and timers depend on the clock"),
    ("chronyd -q", "certificates and timers depend on the clock"),
];

/// Substrings that a command may contain only if its step requires the operator's approval, each with the reason.
const WITH_OPERATOR: &[(&str, &str)] = &[
    ("k3s-killall", "it kills every container on the node"),
    ("certificate rotate", "every client on the node must load the new certificates"),
    ("reboot", "it takes the whole node down"),
    ("poweroff", "it takes the whole node down"),
    ("shutdown", "it takes the whole node down"),
    ("kexec", "it takes the whole node down"),
];

/// Checks that a step uses no forbidden command or path. The check is repeated just before the step runs as root,
/// because the operator may never have run `check-config`.
pub fn check(rung: &RungPolicy, grounds: Grounds<'_>) -> Result<(), Never> {
    match &rung.action {
        Action::Run { .. } | Action::RunAsPersona { .. } => {
            check_command(&rung.action.command().unwrap_or_default(), rung.consent == Consent::QuorumAndOperator)
        }
        Action::MoveAside { path } => check_path(path, Aside::Move, grounds),
        Action::CopyAside { path } => check_path(path, Aside::Copy, grounds),
        Action::Restart | Action::ResetFailed | Action::Rollback { .. } | Action::Stop | Action::Page => Ok(()),
    }
}

/// Rejects the command of a `run` step if it does something forbidden, such as flushing the packet filter.
pub fn check_command(argv: &[String], operator_consents: bool) -> Result<(), Never> {
    // Normalise spaces, quotes and slashes, so that splitting or quoting an argument does not hide a match.
    let joined = argv.join(" ").replace(['"', '\'', '\\'], "").to_lowercase();
    let mut line = joined.split_whitespace().collect::<Vec<_>>().join(" ");
    while line.contains("//") || line.contains("/./") {
        line = line.replace("//", "/").replace("/./", "/");
    }
    if flushes(&line) {
        return Err(Never::Always {
            what: "flush",
            why: "it breaks the network connections of all containers on the node",
        });
    }
    find(&line, operator_consents)
}

/// Whether the command flushes the packet filter's rules.
fn flushes(line: &str) -> bool {
    let words = || line.split(|c: char| c.is_whitespace() || ";&|()`".contains(c)).filter(|word| !word.is_empty());
    let programs = || words().map(|word| word.rsplit('/').next().unwrap_or(word));
    let tables =
        programs().any(|name| ["iptables", "ip6tables", "ebtables", "arptables"].iter().any(|t| name.starts_with(t)));
    let flag = |word: &str| matches!(word, "-f" | "-x" | "--flush" | "--delete-chain");
    (tables && words().any(flag)) || (programs().any(|name| name == "nft") && words().any(|word| word == "flush"))
}

/// Whether a step moves or copies files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aside {
    Move,
    /// Copies the files. Unlike a move, this is also allowed for k3s's datastore, because it destroys no data.
    Copy,
}

/// The directories in which a step may move or copy files.
#[derive(Clone, Copy, Debug)]
pub struct Grounds<'a> {
    /// zeta-bft's state directory.
    pub state: &'a Path,
    /// The k3s data directory.
    pub k3s: &'a Path,
}

impl Grounds<'_> {
    /// The k3s agent directory. Files in it may be moved aside.
    pub fn agent(self) -> PathBuf {
        self.k3s.join("agent")
    }

    /// The k3s datastore. It may be copied, but never moved.
    pub fn datastore(self) -> PathBuf {
        self.k3s.join("server/db")
    }

    /// The directories below which files may be moved or copied.
    pub fn folders(self, aside: Aside) -> Vec<PathBuf> {
        let datastore = (aside == Aside::Copy).then(|| self.datastore());
        [self.agent(), self.state.to_owned()].into_iter().chain(datastore).collect()
    }

    /// A step's `path` must normally be below one of [`Self::folders`]. This returns the one exception, a directory
    /// that `path` may name itself. For a copy it is the datastore. For a move it is the k3s agent directory, from
    /// which only empty key files are moved.
    pub fn whole(self, aside: Aside) -> PathBuf {
        match aside {
            Aside::Move => self.agent(),
            Aside::Copy => self.datastore(),
        }
    }
}

/// Checks that a path is absolute and normalised.
pub fn check_normal(path: &str) -> Result<(), Never> {
    let plain = path.starts_with('/')
        && path.len() > 1
        && !path.contains('\0')
        && path[1..].split('/').all(|part| !part.is_empty() && part != "." && part != "..");
    if plain { Ok(()) } else { Err(Never::NotNormal(path.into())) }
}

/// Checks that the path of a `move-aside` or `copy-aside` step is normalised, inside [`Grounds::folders`] and not
/// forbidden.
pub fn check_path(path: &str, aside: Aside, grounds: Grounds<'_>) -> Result<(), Never> {
    check_normal(path)?;
    let below = |directory: &Path| Path::new(path) != directory && Path::new(path).starts_with(directory);
    if aside == Aside::Copy && Path::new(path).starts_with(grounds.datastore()) {
        return Ok(());
    }
    find(path, true)?;
    if below(grounds.state) {
        // Refuse the journal, because losing it would reset every repair budget.
        let journal = path.contains("warden.journal");
        let what = "warden.journal";
        let why = "it stores the receipts and the repair budgets";
        return if journal { Err(Never::Always { what, why }) } else { Ok(()) };
    }
    let agent = grounds.agent();
    if below(&agent) || Path::new(path) == grounds.whole(aside) {
        return Ok(());
    }
    let datastore = if aside == Aside::Copy { format!(", {}", grounds.datastore().display()) } else { String::new() };
    let allowed = format!("{}/{datastore}, {}", agent.display(), grounds.state.display());
    Err(Never::Outside { path: path.into(), allowed })
}

fn find(text: &str, operator_consents: bool) -> Result<(), Never> {
    let found = |list: &'static [(&'static str, &'static str)]| list.iter().find(|(what, _)| text.contains(what));
    if let Some((what, why)) = found(ALWAYS) {
        return Err(Never::Always { what, why });
    }
    match found(WITH_OPERATOR) {
        Some((what, why)) if !operator_consents => Err(Never::WithoutOperator { what, why }),
        _ => Ok(()),
    }
}
