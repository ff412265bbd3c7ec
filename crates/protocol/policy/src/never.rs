//! Commands and paths that a repair step must not use. They are refused when the configuration is loaded, and again
//! just before the step runs as root.
//!
//! A `run` step is an arbitrary root command, so no denylist can be complete. This list catches k3s's own destructive
//! commands when they are written plainly, and paths whose loss cannot be undone.

use crate::action::{Action, Consent, RungPolicy};
use std::path::{Path, PathBuf};

/// Why a step is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForbiddenStep {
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
const LOST_TRUST: &str = "it can invalidate the credentials of every node in the cluster";

/// Substrings that no step's command or path may contain, each with the reason. The one exception is the path of a step
/// that copies the datastore.
const ALWAYS_FORBIDDEN: &[(&str, &str)] = &[
    ("cluster-reset", "it removes all other members from the etcd cluster"),
    ("rotate-ca", LOST_TRUST),
    ("server/tls", LOST_TRUST),
    ("server/cred", LOST_TRUST),
    ("server/token", LOST_TRUST),
    ("server/node-token", LOST_TRUST),
    ("token rotate", LOST_TRUST),
    ("node-passwd", LOST_TRUST),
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
const NEEDS_OPERATOR: &[(&str, &str)] = &[
    ("k3s-killall", "it kills every container on the node"),
    ("certificate rotate", "every client on the node must load the new certificates"),
    ("reboot", "it takes the whole node down"),
    ("poweroff", "it takes the whole node down"),
    ("shutdown", "it takes the whole node down"),
    ("kexec", "it takes the whole node down"),
];

/// Checks that a step uses no forbidden command or path. The check is repeated just before the step runs as root,
/// because the operator may never have run `check-config`.
pub fn check_step(step: &RungPolicy, directories: AllowedDirectories<'_>) -> Result<(), ForbiddenStep> {
    match &step.action {
        Action::Run { .. } | Action::RunAsPersona { .. } => {
            check_command(&step.action.command().unwrap_or_default(), step.consent == Consent::QuorumAndOperator)
        }
        Action::MoveAside { path } => check_aside_path(path, AsideMode::Move, directories),
        Action::CopyAside { path } => check_aside_path(path, AsideMode::Copy, directories),
        Action::Restart | Action::ResetFailed | Action::Rollback { .. } | Action::Stop | Action::Page => Ok(()),
    }
}

/// Rejects the command of a `run` step if it does something forbidden, such as flushing the packet filter.
pub fn check_command(argv: &[String], operator_consents: bool) -> Result<(), ForbiddenStep> {
    // Normalise spaces, quotes and slashes, so that splitting or quoting an argument does not hide a match.
    let joined = argv.join(" ").replace(['"', '\'', '\\'], "").to_lowercase();
    let mut line = joined.split_whitespace().collect::<Vec<_>>().join(" ");
    while line.contains("//") || line.contains("/./") {
        line = line.replace("//", "/").replace("/./", "/");
    }
    if flushes_packet_filter(&line) {
        return Err(ForbiddenStep::Always {
            what: "flush",
            why: "it breaks the network connections of all containers on the node",
        });
    }
    check_denylists(&line, operator_consents)
}

/// Whether the command flushes the packet filter's rules.
fn flushes_packet_filter(line: &str) -> bool {
    let words = || line.split(|c: char| c.is_whitespace() || ";&|()`".contains(c)).filter(|word| !word.is_empty());
    let programs = || words().map(|word| word.rsplit('/').next().unwrap_or(word));
    let is_tables_tool =
        |name: &str| ["iptables", "ip6tables", "ebtables", "arptables"].iter().any(|tool| name.starts_with(tool));
    let is_flush_flag = |word: &str| matches!(word, "-f" | "-x" | "--flush" | "--delete-chain");

    let flushes_tables = programs().any(is_tables_tool) && words().any(is_flush_flag);
    let flushes_nft = programs().any(|name| name == "nft") && words().any(|word| word == "flush");
    flushes_tables || flushes_nft
}

/// Whether a step moves or copies files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AsideMode {
    Move,
    /// Copies the files. Unlike a move, this is also allowed for k3s's datastore, because it destroys no data.
    Copy,
}

/// The directories in which a step may move or copy files.
#[derive(Clone, Copy, Debug)]
pub struct AllowedDirectories<'a> {
    /// zeta-bft's state directory.
    pub state: &'a Path,
    /// The k3s data directory.
    pub k3s: &'a Path,
}

impl AllowedDirectories<'_> {
    /// The k3s agent directory. Files in it may be moved aside.
    pub fn agent(self) -> PathBuf {
        self.k3s.join("agent")
    }

    /// The k3s datastore. It may be copied, but never moved.
    pub fn datastore(self) -> PathBuf {
        self.k3s.join("server/db")
    }

    /// The directories below which files may be moved or copied.
    pub fn folders(self, mode: AsideMode) -> Vec<PathBuf> {
        let mut directories = vec![self.agent(), self.state.to_owned()];
        if mode == AsideMode::Copy {
            directories.push(self.datastore());
        }
        directories
    }

    /// The one directory that a step's `path` may name itself. Any other `path` must be below one of [`Self::folders`].
    /// For a copy it is the datastore. For a move it is the k3s agent directory, from which only empty key files are
    /// moved.
    pub fn whole(self, mode: AsideMode) -> PathBuf {
        match mode {
            AsideMode::Move => self.agent(),
            AsideMode::Copy => self.datastore(),
        }
    }
}

/// Checks that a path is absolute and normalised.
pub fn check_normalised(path: &str) -> Result<(), ForbiddenStep> {
    let is_normalised = path.starts_with('/')
        && path.len() > 1
        && !path.contains('\0')
        && path[1..].split('/').all(|part| !part.is_empty() && part != "." && part != "..");
    if is_normalised { Ok(()) } else { Err(ForbiddenStep::NotNormal(path.into())) }
}

/// Checks that the path of a `move-aside` or `copy-aside` step is normalised, inside
/// [`AllowedDirectories::folders`] and not forbidden. A copy of k3s's datastore is always allowed.
pub fn check_aside_path(path: &str, mode: AsideMode, directories: AllowedDirectories<'_>) -> Result<(), ForbiddenStep> {
    check_normalised(path)?;
    let is_below = |directory: &Path| Path::new(path) != directory && Path::new(path).starts_with(directory);
    if mode == AsideMode::Copy && Path::new(path).starts_with(directories.datastore()) {
        return Ok(());
    }

    // A path is not a command, so the list of commands that need approval does not apply.
    let operator_consents = true;
    check_denylists(path, operator_consents)?;
    if is_below(directories.state) {
        // Refuse the journal, because losing it would reset every repair budget.
        let what = "warden.journal";
        if path.contains(what) {
            return Err(ForbiddenStep::Always { what, why: "it stores the receipts and the repair budgets" });
        }
        return Ok(());
    }

    let agent = directories.agent();
    if is_below(&agent) || Path::new(path) == directories.whole(mode) {
        return Ok(());
    }

    let datastore =
        if mode == AsideMode::Copy { format!(", {}", directories.datastore().display()) } else { String::new() };
    let allowed = format!("{}/{datastore}, {}", agent.display(), directories.state.display());
    Err(ForbiddenStep::Outside { path: path.into(), allowed })
}

/// Fails if `text` contains a forbidden substring, or one that needs the operator's approval and lacks it.
fn check_denylists(text: &str, operator_consents: bool) -> Result<(), ForbiddenStep> {
    let found = |list: &'static [(&'static str, &'static str)]| list.iter().find(|(what, _)| text.contains(what));
    if let Some((what, why)) = found(ALWAYS_FORBIDDEN) {
        return Err(ForbiddenStep::Always { what, why });
    }
    match found(NEEDS_OPERATOR) {
        Some((what, why)) if !operator_consents => Err(ForbiddenStep::WithoutOperator { what, why }),
        _ => Ok(()),
    }
}
