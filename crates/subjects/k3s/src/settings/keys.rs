//! Checks the k3s-only keys of `[subjects.NAME]` in `node.toml`, and turns them into a [`K3sConfig`].

use super::config::{ALL_NAMESPACES, FAILED_SAMPLES, GRACE, K3sConfig};
use super::pods::{Ignored, PodSettings, is_namespace};
use super::rules::Rule;
use super::rules::parse::{self, FaultFragment, RoleWord};
use super::schedule::{DAY, Turn, Window};
use super::{Credential, K3sSettings, Role};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Spanned;
use zeta_bft_core::protocol::policy::{Action, Consent, RungPolicy};
use zeta_bft_settings::duration::Length;
use zeta_bft_settings::merged::{self, At, ConfigError, List, Merged};
use zeta_bft_settings::toml_source::{Place, Written, nearest, remark_on};

/// The maximum number of namespaces in `pod_namespaces`. It is limited because each agent opens one API server
/// connection per namespace.
const MAX_NAMESPACES: usize = 32;

/// The k3s-only keys from one configuration file. They share a TOML table with the keys common to all subjects.
#[derive(Debug)]
pub struct Keys<'a> {
    pub role: &'a Written<RoleWord>,
    pub data_dir: &'a Written<String>,
    pub api: &'a Written<String>,
    pub ca: &'a Written<String>,
    pub credential: &'a Written<CredentialFragment>,
    pub node_name: &'a Written<String>,
    pub kubelet: &'a Written<bool>,
    pub kube_proxy: &'a Written<bool>,
    pub mounts: &'a Written<Vec<String>>,
    pub others: &'a Written<Vec<String>>,
    pub grace: &'a Written<Length>,
    pub failed_looks: &'a Written<u32>,
    pub window: &'a Written<String>,
    pub pod_namespaces: &'a Written<Vec<String>>,
    pub pod_logs: &'a Written<bool>,
    pub ignored_workloads: &'a Written<Vec<String>>,
    pub sandbox_warning: &'a Written<bool>,
    pub faults: &'a Option<Vec<FaultFragment>>,
    pub ignored_faults: &'a Option<Vec<Spanned<String>>>,
}

/// The `credential` table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialFragment {
    token: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

/// The unit name that the k3s install script uses for a role.
pub const fn unit(role: Role) -> &'static str {
    match role {
        Role::Server => "k3s.service",
        Role::Agent => "k3s-agent.service",
    }
}

/// The default repair steps for a role. A repair starts at the first step that can fix the fault.
pub fn ladder(role: Role, agent_directory: &Path, datastore: &Path) -> Vec<RungPolicy> {
    let keys = Action::MoveAside { path: agent_directory.display().to_string() };
    let actions = match role {
        Role::Server => {
            vec![keys, Action::CopyAside { path: datastore.display().to_string() }, Action::Restart, Action::Page]
        }
        // A worker has no datastore, so its ladder has no step that copies one.
        Role::Agent => vec![keys, Action::Restart, Action::Page],
    };
    actions.into_iter().map(|action| RungPolicy { action, consent: Consent::Quorum }).collect()
}

/// The configured role; the default is server.
pub fn role(keys: &Merged<Keys<'_>>) -> Role {
    keys.get(|keys| keys.role).map_or(Role::Server, |at| at.value.role())
}

/// Builds the k3s configuration. `node` is zeta-bft's name for this node. The caller must have validated `data_dir`,
/// because repair steps move and copy files in it with root privileges. An error that concerns no single key is
/// reported at `header`.
pub fn read(
    keys: &Merged<Keys<'_>>,
    node: Option<&str>,
    data_dir: Option<PathBuf>,
    header: &Place,
) -> Result<K3sConfig, ConfigError> {
    let role = role(keys);
    let api = keys.get(|keys| keys.api);
    let node_name = keys.get(|keys| keys.node_name);
    let config = K3sConfig {
        role,
        data_dir,
        api: api.as_ref().map(|at| address(at.value, &at.place)).transpose()?,
        ca: keys.get(|keys| keys.ca).map(|at| absolute(at.value, &at.place)).transpose()?,
        node: node_name.as_ref().map(|at| at.value.clone()),
        kubelet: keys.get(|keys| keys.kubelet).is_none_or(|at| *at.value),
        kube_proxy: keys.get(|keys| keys.kube_proxy).is_none_or(|at| *at.value),
        turn: node.map_or_else(Turn::default, |node| Turn::of(node, role)),
        credential: keys.get(|keys| keys.credential).map_or(Ok(Credential::Nobody), credential)?,
        mounts: keys.get(|keys| keys.mounts).map(|at| each(at, absolute)).transpose()?,
        others: keys.get(|keys| keys.others).map_or(Ok(Vec::new()), |at| each(at, address))?,
        grace: merged::duration(keys.get(|keys| keys.grace), GRACE, Duration::ZERO..=Duration::from_secs(DAY))?,
        failed_looks: merged::count("failed_looks", keys.get(|keys| keys.failed_looks), FAILED_SAMPLES, 100)?,
        window: keys.get(|keys| keys.window).map(window).transpose()?,
        faults: keys.last_list(|keys| keys.faults.as_ref()).map_or(Ok(Vec::new()), rules)?,
        ignored: keys.last_list(|keys| keys.ignored_faults.as_ref()).map_or(Ok(Vec::new()), ignored)?,
    };

    let settings = config.observer();
    let culprit = api.filter(|_| !settings.address.ip().is_loopback()).or(node_name);
    settings.check().map_err(|error| culprit.as_ref().map_or(header, |at| &at.place).complain(error.to_string()))?;
    Ok(config)
}

pub fn pods(keys: &Merged<Keys<'_>>) -> Result<PodSettings, ConfigError> {
    let namespaces = pod_namespaces(keys)?;
    let logs = keys.get(|keys| keys.pod_logs).filter(|at| *at.value);
    if let Some(at) = logs.as_ref().filter(|_| namespaces.is_empty()) {
        return at.place.refuse("`pod_logs` covers only watched pods: set `pod_namespaces` too");
    }

    Ok(PodSettings {
        namespaces,
        ignored: keys.get(|keys| keys.ignored_workloads).map_or(Ok(Vec::new()), |at| each(at, ignored_workload))?,
        quotes_logs: logs.is_some(),
        warns_of_sandboxes: keys.get(|keys| keys.sandbox_warning).is_none_or(|at| *at.value),
    })
}

fn ignored_workload(text: &str, place: &Place) -> Result<Ignored, ConfigError> {
    let forms = "write NAMESPACE, or NAMESPACE/KIND/NAME as in the page, such as shop/Deployment/web";
    Ignored::parse(text).map_or_else(|| place.refuse(format!("invalid workload `{text}`: {forms}")), Ok)
}

fn pod_namespaces(keys: &Merged<Keys<'_>>) -> Result<Vec<String>, ConfigError> {
    let Some(At { value, place }) = keys.get(|keys| keys.pod_namespaces).filter(|at| !at.value.is_empty()) else {
        return Ok(Vec::new());
    };
    if let Some(name) = value.iter().find(|name| !is_namespace(name) && *name != ALL_NAMESPACES) {
        return place.refuse(format!("invalid namespace `{name}`: use up to 63 of a-z, 0-9 and `-`, or \"*\" for all"));
    }
    if keys.get(|keys| keys.credential).is_none() {
        return place.refuse("`pod_namespaces` needs a `credential` that may watch pods");
    }
    if value.iter().any(|name| name == ALL_NAMESPACES) {
        return Ok(vec![ALL_NAMESPACES.to_owned()]);
    }
    let others: BTreeSet<_> = value.iter().map(String::as_str).filter(|name| *name != "kube-system").collect();
    if others.len() >= MAX_NAMESPACES {
        return place.refuse(format!("at most {MAX_NAMESPACES} namespaces can be watched: write [\"*\"] for all"));
    }
    Ok(["kube-system"].into_iter().chain(others).map(str::to_owned).collect())
}

/// The name and location of the first k3s-only configuration key that is set. Used for the error when a subject other
/// than k3s sets one.
pub fn first_key(keys: &Merged<Keys<'_>>) -> Option<(&'static str, Place)> {
    macro_rules! first {
        ($($key:ident),*) => { None$(.or_else(|| Some((stringify!($key), keys.get(|keys| keys.$key)?.place))))* };
    }

    let ignored = || {
        keys.last_list(|keys| keys.ignored_faults.as_ref()).and_then(|list| Some(list.at(list.items.first()?).place))
    };
    let faults =
        || keys.last_list(|keys| keys.faults.as_ref()).and_then(|list| Some(list.at(&list.items.first()?.name).place));

    first!(
        role,
        data_dir,
        api,
        ca,
        credential,
        node_name,
        kubelet,
        kube_proxy,
        mounts,
        others,
        grace,
        failed_looks,
        window,
        pod_namespaces,
        pod_logs,
        ignored_workloads,
        sandbox_warning
    )
    .or_else(|| Some(("ignored_faults", ignored()?)))
    .or_else(|| Some(("faults", faults()?)))
}

fn rules(list: List<'_, FaultFragment>) -> Result<Vec<Rule>, ConfigError> {
    Ok(parse::rules(list.source, list.items)?)
}

fn ignored(list: List<'_, Spanned<String>>) -> Result<Vec<String>, ConfigError> {
    let mut built_in = parse::built_in_names();
    built_in.push((super::rules::CLUSTER_DNS.to_owned(), true));

    let checked = |name: &Spanned<String>| {
        let At { value, place } = list.at(name);
        let unknown = format!("no built-in rule is named `{value}`");
        match built_in.iter().find(|(name, _)| name == value) {
            Some((_, true)) => Ok(value.clone()),
            Some(_) => place.refuse(format!("rule `{value}` cannot be ignored: it prevents a harmful repair")),
            None => match nearest(value, built_in.iter().map(|(name, _)| name.as_str())) {
                Some(name) => place.refuse_with(unknown, remark_on(name, &[name])),
                None => place.refuse(unknown),
            },
        }
    };
    list.items.iter().map(checked).collect()
}

fn each<T>(at: At<'_, Vec<String>>, parse: fn(&str, &Place) -> Result<T, ConfigError>) -> Result<Vec<T>, ConfigError> {
    at.value.iter().map(|text| parse(text, &at.place)).collect()
}

fn address(text: &str, place: &Place) -> Result<SocketAddr, ConfigError> {
    K3sSettings::parse_address(text).or_else(|error| place.refuse(error.to_string()))
}

fn absolute(path: &str, place: &Place) -> Result<PathBuf, ConfigError> {
    if path.starts_with('/') && !path.contains('\0') {
        return Ok(path.into());
    }
    place.refuse(format!("`{path}` must be an absolute path"))
}

fn window(At { value, place }: At<'_, String>) -> Result<Window, ConfigError> {
    let invalid = || place.refuse(format!("invalid window `{value}`: use two times in UTC, such as \"02:00-05:00\""));
    Window::parse(value).map_or_else(invalid, Ok)
}

fn credential(At { value, place }: At<'_, CredentialFragment>) -> Result<Credential, ConfigError> {
    let path = |text: &str| absolute(text, &place);
    match (&value.token, &value.certificate, &value.key) {
        (Some(file), None, None) => Ok(Credential::Token { file: path(file)? }),
        (None, Some(certificate), Some(key)) => {
            Ok(Credential::Certificate { certificate: path(certificate)?, key: path(key)? })
        }
        _ => place.refuse("`credential` must be { token = FILE } or { certificate = FILE, key = FILE }"),
    }
}
