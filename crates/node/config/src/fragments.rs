//! The syntax of the configuration files. Every key is optional, and unknown keys are errors. Values keep their
//! position in the file, for error messages.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use toml::Spanned;
use zeta_bft_diagnosis::settings::DiagnosisFragment;
use zeta_bft_fleet::settings::FleetFragment;
use zeta_bft_harness::fragments::PersonaFragment;
use zeta_bft_k3s::settings::keys::CredentialFragment;
use zeta_bft_k3s::settings::rules::parse::{FaultFragment, RoleWord};
use zeta_bft_paging::settings::PageFragment;
use zeta_bft_posts::settings::fragments::{ModelLineFragment, PostsFragment};
use zeta_bft_runbooks::settings::RunbookFragment;
use zeta_bft_settings::duration::Length;
use zeta_bft_settings::repairs::{BudgetFragment, RungFragment};
use zeta_bft_settings::toml_source::Written;

/// The content of one configuration file: `node.toml` or a file in `conf.d`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Fragment {
    pub cluster: Written<String>,
    pub node: Written<String>,
    pub mode: Written<ModeWord>,
    pub f: Written<u32>,
    pub q: Written<u32>,
    pub allow_shared_uid: Written<bool>,
    /// This key and the next are outside `[page]`, so that a `[page]` table can still be appended to the file that
    /// `init` writes.
    pub page_severities: Written<bool>,
    pub page_digest: Written<String>,
    pub ignored_units: Written<Vec<String>>,
    pub personas: BTreeMap<Spanned<String>, PersonaFragment>,
    pub subjects: BTreeMap<Spanned<String>, SubjectFragment>,
    pub runbooks: BTreeMap<Spanned<String>, RunbookFragment>,
    pub tcp: BTreeMap<Spanned<String>, TcpFragment>,
    pub policy: PolicyFragment,
    pub page: Written<PageFragment>,
    pub diagnosis: Option<DiagnosisFragment>,
    pub metrics: MetricsFragment,
    pub fleet: Written<FleetFragment>,
    pub posts: Option<PostsFragment>,
    pub model_lines: BTreeMap<Spanned<String>, ModelLineFragment>,
}

/// `[subjects.NAME]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SubjectFragment {
    pub kind: Written<KindWord>,
    pub unit: Written<String>,
    pub user: Written<String>,
    pub uid: Written<u32>,
    pub exit0: Written<ExitWord>,
    pub probe: Option<ProbeFragment>,
    pub ladder: Option<Vec<Spanned<RungFragment>>>,
    #[serde(default)]
    pub budget: BudgetFragment,
    pub role: Written<RoleWord>,
    pub data_dir: Written<String>,
    pub api: Written<String>,
    pub ca: Written<String>,
    pub credential: Written<CredentialFragment>,
    pub node_name: Written<String>,
    pub kubelet: Written<bool>,
    pub kube_proxy: Written<bool>,
    pub mounts: Written<Vec<String>>,
    pub others: Written<Vec<String>>,
    pub grace: Written<Length>,
    pub failed_looks: Written<u32>,
    pub window: Written<String>,
    pub pod_namespaces: Written<Vec<String>>,
    pub pod_logs: Written<bool>,
    pub ignored_workloads: Written<Vec<String>>,
    pub sandbox_warning: Written<bool>,
    pub faults: Option<Vec<FaultFragment>>,
    pub ignored_faults: Option<Vec<Spanned<String>>>,
}

/// `[subjects.NAME.probe]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProbeFragment {
    pub http: Written<String>,
    pub tcp: Written<String>,
    pub exec: Written<Vec<String>>,
    pub send: Written<String>,
    pub expect: Written<String>,
    pub interval: Written<Length>,
    pub timeout: Written<Length>,
    pub failures: Written<u32>,
    pub grace: Written<Length>,
}

/// `[tcp.NAME]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TcpFragment {
    pub listen: Written<SocketAddr>,
    pub address: Written<SocketAddr>,
}

/// `[policy]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PolicyFragment {
    pub node_per_day: Written<u32>,
    pub heartbeat: Written<Length>,
    pub ping: Written<Length>,
    pub act_timeout: Written<Length>,
    pub cool_down: Written<Length>,
    pub cool_down_max: Written<Length>,
    pub ladder_reset: Written<Length>,
    pub unconfirmed_max: Written<Length>,
    pub approval: Written<Length>,
    pub pair_freeze: Written<Length>,
    pub page_interval: Written<Length>,
    pub start_grace: Written<Length>,
    pub resume_grace: Written<Length>,
    pub broken_ticks: Written<u32>,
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
    pub patience: Written<Length>,
    pub challenge: Written<Length>,
    pub vote_ttl: Written<Length>,
    pub settle: Written<Length>,
}

/// `[policy.drill]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DrillFragment {
    pub enabled: Written<bool>,
    pub lift_budgets: Written<bool>,
    pub lift_cool_downs: Written<bool>,
}

/// `[metrics]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsFragment {
    pub warden: Written<SocketAddr>,
    pub agents: Written<SocketAddr>,
    pub wrappers: Written<SocketAddr>,
    pub status_page: Written<bool>,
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
