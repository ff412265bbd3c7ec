//! What is configured of a k3s beside its unit, ladder and budget: how it is looked at, and how that is read.

use super::faults;
use super::fragments::{CredentialFragment, Length, RoleWord};
use super::inputs::{At, Inputs};
use super::source::{Place, remark_on};
use super::{ConfigError, checks::in_range, never};
use crate::observe::k3s::table::{Row, Table};
use crate::observe::k3s::{Credential, K3sSettings, Role};
use crate::protocol::policy::{Action, Consent, RungPolicy};
use crate::protocol::types::Digest;
use never::Grounds;
use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a run of k3s is left alone when it starts, and again once it is ready, unless configured.
pub const GRACE: Duration = Duration::from_secs(120);
/// How many looks in a row must show it, unless configured.
pub const FAILED_LOOKS: u32 = 3;

/// In seconds.
const DAY: u64 = 24 * 3600;

/// One k3s, as configured. What is `None` is the role's default.
#[derive(Clone, Debug)]
pub struct K3sConfig {
    /// Whether the node runs the control plane.
    pub role: Role,
    /// Where it keeps its data (`--data-dir`).
    pub data_dir: Option<PathBuf>,
    /// Where its API server listens, on loopback.
    pub api: Option<SocketAddr>,
    /// PEM: who may vouch for it.
    pub ca: Option<PathBuf>,
    /// As whom it is asked.
    pub credential: Credential,
    /// The name of the node's object.
    pub node: Option<String>,
    /// Whether it runs a kubelet whose health port can be asked.
    pub kubelet: bool,
    /// Whether it runs kube-proxy.
    pub kube_proxy: bool,
    /// Paths whose file systems it needs.
    pub mounts: Option<Vec<PathBuf>>,
    /// API servers of other nodes.
    pub others: Vec<SocketAddr>,
    /// How long a run is left alone when it starts, and again once it is ready.
    pub grace: Duration,
    /// How many looks in a row must show a fault.
    pub failed_looks: u32,
    /// When planned restarts may be; `None`: at any time.
    pub window: Option<Window>,
    /// What of that time is left to other nodes.
    pub turn: Turn,
    /// The operator's rows of the table.
    pub faults: Vec<Row>,
    /// Built-in rows that are left out.
    pub ignored: Vec<String>,
}

impl K3sConfig {
    /// The defaults of a role.
    pub const fn new(role: Role) -> Self {
        Self {
            role,
            data_dir: None,
            api: None,
            ca: None,
            credential: Credential::Nobody,
            node: None,
            kubelet: true,
            kube_proxy: true,
            mounts: None,
            others: Vec::new(),
            grace: GRACE,
            failed_looks: FAILED_LOOKS,
            window: None,
            turn: Turn { name: 0, after_servers: false },
            faults: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// Where it keeps its data.
    pub fn data(&self) -> &Path {
        data(self.data_dir.as_deref())
    }

    /// What its observer needs of it.
    pub fn observer(&self) -> K3sSettings {
        let default = K3sSettings::with_data(self.role, self.data());
        let address = self.api.unwrap_or(default.address);
        // k3s binds them to one loopback: that of the node's first address.
        let beside = |port: SocketAddr| {
            if address.is_ipv6() { SocketAddr::new(Ipv6Addr::LOCALHOST.into(), port.port()) } else { port }
        };
        K3sSettings {
            address,
            ca: self.ca.clone().unwrap_or_else(|| default.ca.clone()),
            credential: self.credential.clone(),
            node: self.node.clone(),
            kubelet: default.kubelet.filter(|_| self.kubelet).map(beside),
            kube_proxy: default.kube_proxy.filter(|_| self.kube_proxy).map(beside),
            mounts: self.mounts.clone().unwrap_or_else(|| default.mounts.clone()),
            others: self.others.clone(),
            ..default
        }
    }
}

/// Where a k3s keeps its data, if this is written of it.
pub(super) fn data(written: Option<&Path>) -> &Path {
    written.unwrap_or(Path::new(K3sSettings::DATA))
}

/// The unit that k3s' own install script makes for a role.
pub(super) const fn unit(role: Role) -> &'static str {
    match role {
        Role::Server => "k3s.service",
        Role::Agent => "k3s-agent.service",
    }
}

/// The ladder of a role, unless configured: each fault takes the first step that serves it.
pub(super) fn ladder(role: Role, grounds: Grounds<'_>) -> Vec<RungPolicy> {
    let keys = Action::MoveAside { path: grounds.agent().display().to_string() };
    let datastore = Action::CopyAside { path: grounds.datastore().display().to_string() };
    let actions = match role {
        Role::Server => vec![keys, datastore, Action::Restart, Action::Page],
        // It has no datastore.
        Role::Agent => vec![keys, Action::Restart, Action::Page],
    };
    actions.into_iter().map(|action| RungPolicy { action, consent: Consent::Quorum }).collect()
}

/// How much of a span a node lets pass before a planned restart: by its name, so that all of its agents agree. Servers of one age
/// have certificates that end together; restarted together for that, they would be no quorum. An agent of before 2025 gets some of
/// its certificates from its server as they are there: it renews nothing before that one has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Turn {
    name: u32,
    after_servers: bool,
}

impl Turn {
    /// Of the node with this name and role.
    pub fn of(node: &str, role: Role) -> Self {
        let [a, b, c, d, ..] = Digest::of(node.as_bytes()).0;
        Self { name: u32::from_be_bytes([a, b, c, d]), after_servers: role == Role::Agent }
    }

    /// To the second. A server's is less than half of the span, an agent's from there to less than three quarters.
    pub fn share(self, span: Duration) -> Duration {
        let half = span.as_secs() / 2;
        let (first, turns) = if self.after_servers { (half, half / 2) } else { (0, half) };
        Duration::from_secs(first + u64::from(self.name).checked_rem(turns).unwrap_or_default())
    }
}

/// A part of the day, in UTC. It may span midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Its beginning, in seconds from midnight.
    from: u64,
    length: Duration,
}

impl Window {
    /// Reads `02:00-05:30`. `None` when it is none, or empty.
    pub fn parse(text: &str) -> Option<Self> {
        let second = |text: &str| {
            let (hour, minute) = text.split_once(':')?;
            let plain = |part: &str| part.len() == 2 && part.bytes().all(|b| b.is_ascii_digit());
            let (hours, minutes): (u64, u64) = (hour.parse().ok()?, minute.parse().ok()?);
            (plain(hour) && plain(minute) && hours < 24 && minutes < 60).then(|| (hours * 60 + minutes) * 60)
        };
        let (from, to) = text.split_once('-')?;
        let (from, to) = (second(from)?, second(to)?);
        (from != to).then_some(Self { from, length: Self::between(from, to) })
    }

    /// Whether a moment of Unix time, in seconds, lies in it, and not in the share of it that is left to other nodes.
    pub fn contains(self, unix: u64, turn: Turn) -> bool {
        (turn.share(self.length)..self.length).contains(&Self::between(self.from, unix % DAY))
    }

    /// How long it is from one second of the day to another.
    const fn between(from: u64, to: u64) -> Duration {
        Duration::from_secs((to + DAY - from) % DAY)
    }
}

/// The role that is written, or a server's.
pub(super) fn role(inputs: &Inputs, name: &str) -> Role {
    match inputs.last(|file| file.subjects.get(name)?.role.as_ref()).map(|at| *at.value) {
        Some(RoleWord::Agent) => Role::Agent,
        Some(RoleWord::Server) | None => Role::Server,
    }
}

/// The folder that is written for its data.
pub(super) fn data_dir(inputs: &Inputs, name: &str) -> Result<Option<PathBuf>, ConfigError> {
    let Some(At { value, place }) = inputs.last(|file| file.subjects.get(name)?.data_dir.as_ref()) else {
        return Ok(None);
    };
    never::check_normal(value).map_err(|error| place.complain(error.to_string()))?;
    Ok(Some(value.into()))
}

/// What `[subjects.NAME]` says of a k3s.
pub(super) fn config(inputs: &Inputs, name: &str, header: &Place) -> Result<K3sConfig, ConfigError> {
    macro_rules! last {
        ($field:ident) => {
            inputs.last(|file| file.subjects.get(name)?.$field.as_ref())
        };
    }
    let role = role(inputs, name);
    let mut config = K3sConfig {
        data_dir: data_dir(inputs, name)?,
        api: last!(api).map(address).transpose()?,
        ca: last!(ca).map(|at| absolute(at.value, &at.place)).transpose()?,
        node: last!(node_name).map(|at| at.value.clone()),
        kubelet: last!(kubelet).is_none_or(|at| *at.value),
        kube_proxy: last!(kube_proxy).is_none_or(|at| *at.value),
        turn: inputs.last(|file| file.node.as_ref()).map_or_else(Turn::default, |at| Turn::of(at.value, role)),
        ..K3sConfig::new(role)
    };
    if let Some(credential) = last!(credential) {
        config.credential = read_credential(&credential)?;
    }
    if let Some(at) = last!(mounts) {
        let mounts = at.value.iter().map(|path| absolute(path, &at.place)).collect::<Result<_, _>>()?;
        config.mounts = Some(mounts);
    }
    if let Some(At { value, place }) = last!(others) {
        for text in value {
            config.others.push(K3sSettings::parse_address(text).map_err(|error| place.complain(error.to_string()))?);
        }
    }
    if let Some(At { value: Length(grace), place }) = last!(grace) {
        config.grace = in_range(*grace, Duration::ZERO, Duration::from_secs(DAY), &place)?;
    }
    if let Some(At { value, place }) = last!(failed_looks) {
        if !(1..=100).contains(value) {
            return Err(place.complain(format!("failed_looks = {value} must be from 1 to 100")).into());
        }
        config.failed_looks = *value;
    }
    if let Some(At { value, place }) = last!(window) {
        let window = Window::parse(value);
        let wrong = || format!("`{value}` is no part of the day: write two times of UTC, such as \"02:00-05:00\"");
        config.window = Some(window.ok_or_else(|| place.complain(wrong()))?);
    }
    config.faults = rows(inputs, name)?;
    config.ignored = ignored(inputs, name)?;
    config.observer().check().map_err(|error| {
        let place = last!(node_name).map(|at| at.place).filter(|_| config.node.is_some());
        let place = last!(api).map(|at| at.place).filter(|_| !config.observer().address.ip().is_loopback()).or(place);
        place.as_ref().unwrap_or(header).complain(error.to_string())
    })?;
    Ok(config)
}

fn rows(inputs: &Inputs, name: &str) -> Result<Vec<Row>, ConfigError> {
    let written = inputs.last_list(|file| file.subjects.get(name)?.faults.as_ref());
    let Some(list) = written else { return Ok(Vec::new()) };
    let built_in = Table::built_in();
    let taken: BTreeSet<&str> = built_in.rows().iter().map(|row| row.name.as_str()).collect();
    Ok(faults::rows(list.source, list.items, &taken)?)
}

fn ignored(inputs: &Inputs, name: &str) -> Result<Vec<String>, ConfigError> {
    let written = inputs.last_list(|file| file.subjects.get(name)?.ignored_faults.as_ref());
    let Some(list) = written else { return Ok(Vec::new()) };
    let built_in = Table::built_in();
    let named = |name: &toml::Spanned<String>| {
        let At { value, place } = list.at(name);
        match built_in.row(value) {
            Some(row) if row.ignorable => Ok(value.clone()),
            Some(_) => Err(place.complain(format!("`{value}` cannot be left out: it keeps a repair from doing harm"))),
            None => {
                let known: Vec<_> = built_in.rows().iter().map(|row| row.name.as_str()).collect();
                let remark = super::source::nearest(value, known.iter().copied()).map(|name| remark_on(name, &[name]));
                let message = format!("no built-in row is called `{value}`");
                Err(remark.map_or_else(|| place.complain(&message), |remark| place.complain_with(&message, remark)))
            }
        }
    };
    Ok(list.items.iter().map(named).collect::<Result<_, _>>()?)
}

/// The first option of `[subjects.NAME]` that is k3s' alone.
pub(super) fn stray(inputs: &Inputs, name: &str) -> Option<(&'static str, Place)> {
    macro_rules! first {
        ($($option:literal => $field:ident),*) => { $(
            if let Some(at) = inputs.last(|file| file.subjects.get(name)?.$field.as_ref()) {
                return Some(($option, at.place));
            }
        )* };
    }
    first! {
        "role" => role, "data_dir" => data_dir, "api" => api, "ca" => ca, "credential" => credential, "node_name" => node_name,
        "kubelet" => kubelet, "kube_proxy" => kube_proxy, "mounts" => mounts, "others" => others,
        "grace" => grace, "failed_looks" => failed_looks, "window" => window
    }
    if let Some(list) = inputs.last_list(|file| file.subjects.get(name)?.ignored_faults.as_ref())
        && let Some(first) = list.items.first()
    {
        return Some(("ignored_faults", list.at(first).place));
    }
    let list = inputs.last_list(|file| file.subjects.get(name)?.faults.as_ref())?;
    Some(("faults", list.at(&list.items.first()?.name).place))
}

fn address(at: At<'_, String>) -> Result<SocketAddr, ConfigError> {
    K3sSettings::parse_address(at.value).map_err(|error| at.place.complain(error.to_string()).into())
}

fn absolute(path: &str, place: &Place) -> Result<PathBuf, ConfigError> {
    if path.starts_with('/') && !path.contains('\0') {
        return Ok(path.into());
    }
    Err(place.complain(format!("`{path}` must be an absolute path")).into())
}

fn read_credential(at: &At<'_, CredentialFragment>) -> Result<Credential, ConfigError> {
    let CredentialFragment { token, certificate, key } = at.value;
    let path = |text: &str| absolute(text, &at.place);
    match (token, certificate, key) {
        (Some(file), None, None) => Ok(Credential::Token { file: path(file)? }),
        (None, Some(certificate), Some(key)) => {
            Ok(Credential::Certificate { certificate: path(certificate)?, key: path(key)? })
        }
        _ => {
            let message = "a credential is { token = FILE } or { certificate = FILE, key = FILE }";
            Err(at.place.complain(message).into())
        }
    }
}
