//! The public `Settings` type of earlier releases. It has no fields for newer features, so [`Settings::current`] fills
//! those with defaults when it converts to the internal type.

use super::k3s::K3sConfig;
use super::never::Grounds;
use super::paths::Paths;
use crate::compat::k3s::K3sSettings;
use crate::protocol::types::{ClusterId, NodeId, PersonaId, SubjectName, VendorId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::compat::policy::{Policy, current_policy, released_policy};
use zeta_bft_harness::{BLOCKED_RETRY_MAX, settings as harness};
use zeta_bft_paging::settings::PageSettings;

pub use zeta_bft_config::settings::{CommandSettings, TcpSettings};
pub use zeta_bft_harness::{FaultPattern, LineRegex, settings::default_probe};

/// Builds a `$to` from the fields of `$from` that have the same name, and from the values after the semicolon.
macro_rules! convert {
    ($from:ident => $to:path { $($same:ident),*; $($field:ident: $value:expr),* }) => {
        $to { $($same: $from.$same,)* $($field: $value),* }
    };
}

/// The node's checked configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    pub paths: Paths,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub f: u32,
    pub q: u32,
    pub personas: BTreeMap<PersonaId, PersonaSettings>,
    pub k3s: BTreeMap<SubjectName, K3sConfig>,
    pub tcp: BTreeMap<PersonaId, TcpSettings>,
    pub policy: Arc<Policy>,
    /// The command that delivers pages.
    pub page: Option<CommandSettings>,
    pub warden_metrics: SocketAddr,
    pub isolation: bool,
}

impl Settings {
    /// The directories in which a subject's repair steps may move or copy files aside.
    pub fn grounds(&self, subject: &SubjectName) -> Grounds<'_> {
        let k3s = self.k3s.get(subject).map_or(Path::new(K3sSettings::DATA), K3sConfig::data);
        Grounds { state: self.paths.state(), k3s }
    }

    /// Speeds up repairs for a fault drill (`up --drill`), optionally lifting budgets and cool-downs. The policy digest
    /// does not change.
    #[must_use]
    pub fn into_drill(self, lift_budgets: bool, lift_cool_downs: bool) -> Self {
        Self::of(self.current().into_drill(lift_budgets, lift_cool_downs))
    }

    pub(crate) fn of(current: zeta_bft_config::Settings) -> Self {
        convert! { current => Settings {
            paths, cluster, node, f, q, k3s, tcp, warden_metrics, isolation;
            policy: released_policy(&current.policy),
            personas: current.personas.into_iter().map(|(id, persona)| (id, PersonaSettings::of(persona))).collect(),
            page: current.page.command
        } }
    }

    pub(crate) fn current(&self) -> zeta_bft_config::Settings {
        let released = self.clone();
        convert! { released => zeta_bft_config::Settings {
            paths, cluster, node, f, q, k3s, tcp, warden_metrics, isolation;
            policy: current_policy(&released.policy),
            personas: released.personas.into_iter().map(|(id, persona)| (id, persona.current())).collect(),
            page: PageSettings { command: released.page, ..PageSettings::default() },
            probes: BTreeMap::new(), runbooks: Vec::new(), pods: BTreeMap::new(),
            status_page: Default::default(), default_limits: Default::default(), fleet: None, posts: None,
            diagnosis: None, node_watch: Default::default(), has_fixed_repeats: true
        } }
    }
}

/// The validated settings of `[personas.NAME]`.
#[derive(Clone, Debug)]
pub struct PersonaSettings {
    pub vendor: VendorId,
    pub command: Vec<String>,
    pub probe: Option<Vec<String>>,
    pub tick_interval: Duration,
    pub tick_limit: Duration,
    pub working_dir: Option<PathBuf>,
    pub patterns: Vec<FaultPattern>,
    pub agent_metrics: SocketAddr,
    pub wrapper_metrics: SocketAddr,
}

impl PersonaSettings {
    fn of(current: harness::PersonaSettings) -> Self {
        convert! { current => PersonaSettings {
            vendor, command, probe, tick_interval, tick_limit, working_dir, patterns, agent_metrics, wrapper_metrics;
        } }
    }

    pub(crate) fn current(self) -> harness::PersonaSettings {
        convert! { self => harness::PersonaSettings {
            vendor, command, probe, tick_interval, tick_limit, working_dir, patterns, agent_metrics, wrapper_metrics;
            harness: None, blocked_retry_max: BLOCKED_RETRY_MAX, install_paths: Vec::new(), work: Default::default(),
            settings_files: Vec::new(), overridden: Vec::new(), keep_sessions: true
        } }
    }
}
