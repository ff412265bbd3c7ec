//! File locations: under `/etc`, `/var/lib` and `/run`, or under one directory with `--dir`.
//!
//! Each daemon has its own subdirectory of `run` and `state` (`warden`, `agent-otto`, `wrap-otto`). On an installed
//! node, that subdirectory is owned by the daemon's user, so no daemon can replace another's socket.

use std::path::{Path, PathBuf};
use zeta_bft_policy::types::{PersonaId, SubjectName};

/// The directories and files of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    config: PathBuf,
    state: PathBuf,
    run: PathBuf,
    dir: Option<PathBuf>,
    may_use_last_valid_config: bool,
}

/// The service manager that starts and stops a node's units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceManager {
    Systemd,
    /// `zeta-bft up`, which keeps all files in one directory.
    Up,
}

impl ServiceManager {
    pub fn for_paths(paths: &Paths) -> Self {
        if paths.dir.is_some() { Self::Up } else { Self::Systemd }
    }
}

impl Paths {
    /// The paths of an installed node.
    pub fn system() -> Self {
        Self {
            config: "/etc/zeta-bft".into(),
            state: "/var/lib/zeta-bft".into(),
            run: "/run/zeta-bft".into(),
            dir: None,
            may_use_last_valid_config: false,
        }
    }

    /// The paths for a command without `--dir`. Uses the user's `zeta-bft up` directory if it has a configuration and
    /// the system has none; otherwise the system paths.
    pub fn found() -> Self {
        let system = Self::system();
        match Self::for_up() {
            Some(up) if !system.node_toml().exists() && up.node_toml().exists() => up,
            _ => system,
        }
    }

    /// The default directory of `zeta-bft up`: `$XDG_STATE_HOME/zeta-bft`, or `~/.local/state/zeta-bft`. `None`
    /// when neither variable names an absolute path.
    pub fn for_up() -> Option<Self> {
        let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let state = absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?;
        Some(Self::below(&state.join("zeta-bft")))
    }

    /// Keeps all files below `dir`.
    pub fn below(dir: &Path) -> Self {
        Self {
            config: dir.join("etc"),
            state: dir.join("state"),
            run: dir.join("run"),
            dir: Some(dir.to_owned()),
            may_use_last_valid_config: false,
        }
    }

    /// The one directory that holds all files: the `--dir` argument or `zeta-bft up`'s default. `None` for an installed
    /// node.
    pub fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }
    /// The directory for `node.toml`, `roster` and `conf.d/`.
    pub fn config(&self) -> &Path {
        &self.config
    }
    /// The directory for the journal and the agents' saved state.
    pub fn state(&self) -> &Path {
        &self.state
    }
    /// The directory for sockets.
    pub fn run(&self) -> &Path {
        &self.run
    }
    pub fn node_toml(&self) -> PathBuf {
        self.config.join("node.toml")
    }
    /// Configuration fragments, read in order of name.
    pub fn conf_d(&self) -> PathBuf {
        self.config.join("conf.d")
    }
    /// The path of the signed roster. The file holds a single encoded `Envelope`.
    pub fn roster(&self) -> PathBuf {
        self.config.join("roster")
    }
    /// The file that keeps an earlier roster. `epoch` is that roster's version number.
    pub fn roster_of(&self, epoch: u64) -> PathBuf {
        self.config.join(format!("roster.{epoch}"))
    }
    /// Key files: PKCS#8 PEM, mode 0600.
    pub fn keys(&self) -> PathBuf {
        self.config.join("keys")
    }
    pub fn warden_key(&self) -> PathBuf {
        self.keys().join("warden.pem")
    }
    /// The operator's key. It should be moved offline once the roster is signed.
    pub fn operator_key(&self) -> PathBuf {
        self.keys().join("operator.pem")
    }
    pub fn persona_key(&self, persona: &PersonaId) -> PathBuf {
        self.keys().join(format!("{persona}.pem"))
    }
    /// The key of the CA for TLS over TCP. It should be kept offline with the operator's key.
    pub fn ca_key(&self) -> PathBuf {
        self.keys().join("ca.pem")
    }
    /// The world-readable directory of TLS certificates.
    pub fn tls(&self) -> PathBuf {
        self.config.join("tls")
    }
    pub fn tls_ca(&self) -> PathBuf {
        self.tls().join("ca.crt")
    }
    /// The certificate of a persona's agent, by the persona's name.
    pub fn tls_certificate(&self, persona: &str) -> PathBuf {
        self.tls().join(format!("{persona}.crt"))
    }
    /// The directory with one certificate for each remote client that may read the node's status over TCP. Removing a
    /// certificate revokes that client's access.
    pub fn tls_inspectors(&self) -> PathBuf {
        self.tls().join("inspectors")
    }
    pub fn journal(&self) -> PathBuf {
        self.state.join("warden/warden.journal")
    }
    /// The marker file that tells the next warden instance that the journal failed.
    pub fn journal_failure(&self) -> PathBuf {
        self.run.join("warden/journal.failed")
    }
    /// The file for the latest receipt that an agent has seen.
    pub fn last_receipt(&self, persona: &PersonaId) -> PathBuf {
        self.state.join(format!("agent-{persona}/last.receipt"))
    }
    /// The warden's socket for agents and wrappers: `WardenService`.
    pub fn warden_socket(&self) -> PathBuf {
        self.run.join("warden/warden.sock")
    }
    /// The socket on which the warden serves the read-only gRPC `InspectService`.
    pub fn inspect_socket(&self) -> PathBuf {
        self.run.join("warden/inspect.sock")
    }
    /// The socket on which the warden serves the gRPC `OperatorService` to root.
    pub fn operator_socket(&self) -> PathBuf {
        self.run.join("warden/operator.sock")
    }
    /// The socket on which an agent serves the gRPC services `PeerService` and `InspectService`.
    pub fn agent_socket(&self, persona: &PersonaId) -> PathBuf {
        self.run.join(format!("agent-{persona}/agent.sock"))
    }
    /// The socket on which a wrapper serves the gRPC `WrapperService`.
    pub fn wrapper_socket(&self, persona: &PersonaId) -> PathBuf {
        self.run.join(format!("wrap-{persona}/wrap.sock"))
    }
    /// The socket of the service manager that `up` runs in place of systemd.
    pub fn pid1_socket(&self) -> PathBuf {
        self.run.join("pid1.sock")
    }
    /// The file in which a daemon (`warden`, `agent-otto`, `wrap-otto`) publishes its metrics address.
    pub fn metrics_address(&self, daemon: &str) -> PathBuf {
        self.run.join(daemon).join("metrics")
    }
    /// The file that holds the output of a repair step that runs in its own systemd unit. `instance` is that unit's
    /// instance name.
    pub fn rung_output(&self, instance: &str) -> PathBuf {
        self.run.join("rung").join(instance)
    }
    /// The executor's socket for action requests. systemd listens on it.
    pub fn hand_socket(&self) -> PathBuf {
        self.run.join("hand.sock")
    }
    /// The file that holds the collector's latest sample of a subject.
    pub fn lookout(&self, subject: &SubjectName) -> PathBuf {
        // Replacing `/` with `@` cannot cause a collision, because subject names never contain `@`.
        self.run.join("lookout").join(format!("{}.json", subject.as_str().replace('/', "@")))
    }
}

/// Returns the same paths, with a flag that lets the process use the last valid configuration while the current
/// configuration files are invalid.
#[must_use]
pub fn with_config_fallback(paths: Paths) -> Paths {
    Paths { may_use_last_valid_config: true, ..paths }
}

/// Whether this process may use the last valid configuration. See [`with_config_fallback`].
pub fn has_config_fallback(paths: &Paths) -> bool {
    paths.may_use_last_valid_config
}

/// The file that holds a copy of the last valid configuration.
pub fn last_valid_config_path(paths: &Paths) -> PathBuf {
    match paths.dir {
        Some(_) => paths.state.join("last-valid-config.json"),
        None => "/var/lib/zeta-bft-config/last-valid.json".into(),
    }
}

/// The policy file that the executor and the repair steps read.
pub fn root_policy_path(paths: &Paths) -> PathBuf {
    last_valid_config_path(paths).with_file_name("root-policy.json")
}

/// The marker file of a persona that `init --no-personas` has left stopped.
pub fn stopped_persona_marker(paths: &Paths, persona: &str) -> PathBuf {
    paths.config.join("stopped").join(persona)
}

/// The marker file which shows that the agents could record a persona's successful ticks from its first tick on. It is
/// written with the persona's first key, so a persona that was created before release 0.5.0 has none.
pub fn tracked_persona_marker(paths: &Paths, persona: &PersonaId) -> PathBuf {
    paths.state.join(format!("tracked-{persona}"))
}
