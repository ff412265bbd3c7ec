//! The syntax of the configuration files. Every key is optional, and unknown keys are errors. Values keep their
//! position in the file, for error messages.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use toml::Spanned;
use zeta_bft_diagnosis::settings::DiagnosisFragment;
use zeta_bft_fleet::settings::FleetFragment;
use zeta_bft_harness::fragments::PersonaFragment;
use zeta_bft_k3s::NodeRole;
use zeta_bft_k3s::settings::keys::CredentialFragment;
use zeta_bft_k3s::settings::rules::parse::FaultFragment;
use zeta_bft_paging::settings::PageFragment;
use zeta_bft_posts::settings::fragments::{ModelLineFragment, PostsFragment};
use zeta_bft_runbooks::settings::RunbookFragment;
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::repairs::{BudgetFragment, RungFragment};
use zeta_bft_settings::toml_source::MaybeSpanned;

/// The content of one configuration file: `node.toml` or a file in `conf.d`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Fragment {
    pub cluster: MaybeSpanned<String>,
    pub node: MaybeSpanned<String>,
    pub mode: MaybeSpanned<ModeWord>,
    pub f: MaybeSpanned<u32>,
    pub q: MaybeSpanned<u32>,
    pub allow_shared_uid: MaybeSpanned<bool>,
    /// This key and the next are outside `[page]`, because that table needs a destination.
    pub page_severities: MaybeSpanned<bool>,
    pub page_digest: MaybeSpanned<String>,
    pub ignored_units: MaybeSpanned<Vec<String>>,
    pub personas: BTreeMap<Spanned<String>, PersonaFragment>,
    pub subjects: BTreeMap<Spanned<String>, SubjectFragment>,
    pub runbooks: BTreeMap<Spanned<String>, RunbookFragment>,
    pub tcp: BTreeMap<Spanned<String>, TcpFragment>,
    pub policy: PolicyFragment,
    pub page: MaybeSpanned<PageFragment>,
    pub diagnosis: Option<DiagnosisFragment>,
    pub metrics: MetricsFragment,
    pub fleet: MaybeSpanned<FleetFragment>,
    pub posts: Option<PostsFragment>,
    pub model_lines: BTreeMap<Spanned<String>, ModelLineFragment>,
}

/// `[subjects.NAME]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SubjectFragment {
    pub kind: MaybeSpanned<KindWord>,
    pub unit: MaybeSpanned<String>,
    pub user: MaybeSpanned<String>,
    pub uid: MaybeSpanned<u32>,
    pub exit0: MaybeSpanned<ExitWord>,
    pub rerun_failed_job: MaybeSpanned<bool>,
    pub probe: Option<ProbeFragment>,
    pub ladder: Option<Vec<Spanned<RungFragment>>>,
    #[serde(default)]
    pub budget: BudgetFragment,
    pub role: MaybeSpanned<NodeRole>,
    pub data_dir: MaybeSpanned<String>,
    pub api: MaybeSpanned<String>,
    pub ca: MaybeSpanned<String>,
    pub credential: MaybeSpanned<CredentialFragment>,
    pub node_name: MaybeSpanned<String>,
    pub kubelet: MaybeSpanned<bool>,
    pub kube_proxy: MaybeSpanned<bool>,
    pub mounts: MaybeSpanned<Vec<String>>,
    pub others: MaybeSpanned<Vec<String>>,
    pub grace: MaybeSpanned<ConfigDuration>,
    pub failed_looks: MaybeSpanned<u32>,
    pub window: MaybeSpanned<String>,
    pub pod_namespaces: MaybeSpanned<Vec<String>>,
    pub pod_logs: MaybeSpanned<bool>,
    pub ignored_workloads: MaybeSpanned<Vec<String>>,
    pub ignored_nodes: MaybeSpanned<Vec<String>>,
    pub sandbox_warning: MaybeSpanned<bool>,
    pub faults: Option<Vec<FaultFragment>>,
    pub ignored_faults: Option<Vec<Spanned<String>>>,
}

/// `[subjects.NAME.probe]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProbeFragment {
    pub http: MaybeSpanned<String>,
    pub tcp: MaybeSpanned<String>,
    pub exec: MaybeSpanned<Vec<String>>,
    pub send: MaybeSpanned<String>,
    pub expect: MaybeSpanned<String>,
    pub interval: MaybeSpanned<ConfigDuration>,
    pub timeout: MaybeSpanned<ConfigDuration>,
    pub failures: MaybeSpanned<u32>,
    pub grace: MaybeSpanned<ConfigDuration>,
    pub silence: MaybeSpanned<ConfigDuration>,
    pub slow_start: MaybeSpanned<ConfigDuration>,
    pub restart_on_error: MaybeSpanned<bool>,
}

/// `[tcp.NAME]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TcpFragment {
    pub listen: MaybeSpanned<SocketAddr>,
    pub address: MaybeSpanned<SocketAddr>,
}

/// `[policy]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyFragment {
    pub node_per_day: MaybeSpanned<u32>,
    pub heartbeat: MaybeSpanned<ConfigDuration>,
    pub ping: MaybeSpanned<ConfigDuration>,
    pub act_timeout: MaybeSpanned<ConfigDuration>,
    pub cool_down: MaybeSpanned<ConfigDuration>,
    pub cool_down_max: MaybeSpanned<ConfigDuration>,
    pub ladder_reset: MaybeSpanned<ConfigDuration>,
    pub unconfirmed_max: MaybeSpanned<ConfigDuration>,
    pub approval: MaybeSpanned<ConfigDuration>,
    pub pair_freeze: MaybeSpanned<ConfigDuration>,
    pub page_interval: MaybeSpanned<ConfigDuration>,
    pub slow_reminders: MaybeSpanned<bool>,
    pub start_grace: MaybeSpanned<ConfigDuration>,
    pub resume_grace: MaybeSpanned<ConfigDuration>,
    pub broken_ticks: MaybeSpanned<u32>,
    #[serde(default)]
    pub crash: ClassFragment,
    #[serde(default)]
    pub hang: ClassFragment,
    #[serde(default)]
    pub broken: ClassFragment,
    #[serde(default)]
    pub broken_k3s: ClassFragment,
    #[serde(default)]
    pub drill: DrillFragment,
}

/// The timeouts for one fault class, such as `[policy.crash]`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClassFragment {
    pub patience: MaybeSpanned<ConfigDuration>,
    pub challenge: MaybeSpanned<ConfigDuration>,
    pub vote_ttl: MaybeSpanned<ConfigDuration>,
    pub settle: MaybeSpanned<ConfigDuration>,
}

/// `[policy.drill]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DrillFragment {
    pub enabled: MaybeSpanned<bool>,
    pub lift_budgets: MaybeSpanned<bool>,
    pub lift_cool_downs: MaybeSpanned<bool>,
}

/// `[metrics]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsFragment {
    pub warden: MaybeSpanned<SocketAddr>,
    pub agents: MaybeSpanned<SocketAddr>,
    pub wrappers: MaybeSpanned<SocketAddr>,
    pub status_page: MaybeSpanned<bool>,
    pub status_hosts: Option<Vec<Spanned<String>>>,
}

/// The values of the `mode` key.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ModeWord {
    Observe,
    Act,
}

/// The values of a subject's `kind` key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum KindWord {
    Unit,
    K3s,
}

/// The values of a subject's `exit0` key: whether exit status 0 is a fault or a deliberate stop.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ExitWord {
    Fault,
    Operator,
}
