//! Checks the prerequisites for probing k3s: the pinned CA, the client credential, their file permissions, and network
//! access to the other API servers. Without these, agents report k3s as UNKNOWN and do not vote on it.

use super::accounts::{Account, Accounts, Cast, Role};
use super::filter::Filter;
use super::finding::{Group, Section};
use super::units::UnitFacts;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::ownership::{FileInfo, Node, Unread, Writer, weaknesses_to_report};
use zeta_bft_k3s::advice::pods;
use zeta_bft_k3s::inspect::Api;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_k3s::settings::discovery::servers_read_by;
use zeta_bft_k3s::settings::renewal::{self, Holder};
use zeta_bft_k3s::{Credential, K3sSettings, ends_of};
use zeta_bft_settings::platform::platform;

/// The agents' supplementary group, which may read the client key for k3s's API server.
const GROUP: &str = "zeta-bft-agents";
/// The client certificate of the personas' read-only kubeconfig, written by `mint-credential --personas`.
const PERSONAS_CERTIFICATE: &str = "/etc/zeta-bft/k3s-personas/client.crt";
/// How long before a certificate expires the warning starts, in seconds.
const EXPIRY_WARNING: u64 = 30 * 86_400;
/// The drop-ins of the agents' unit.
const DIRECTORY: &str = "/etc/systemd/system/zeta-bft-agent@.service.d";
const UNKNOWN: &str = "k3s cannot be probed or voted on without it";

#[derive(Debug)]
pub struct Agent<'a> {
    pub unit: &'a str,
    /// `None` if the user does not exist.
    pub account: Option<&'a Account>,
    /// The unit's properties, if systemd reported them.
    pub said: Option<&'a UnitFacts>,
}

/// An agent with its user and unit, or `None` if the subject is not an agent. `said` maps unit names to the properties
/// that systemd reported.
pub fn agent<'a>(
    kind: &SubjectKind,
    unit: &'a str,
    cast: &Cast,
    accounts: &'a Accounts,
    said: Option<&'a BTreeMap<String, UnitFacts>>,
) -> Option<Agent<'a>> {
    let SubjectKind::Agent(persona) = kind else { return None };
    let account = cast.account(&Role::Agent(persona.clone()), accounts);
    Some(Agent { unit, account, said: said.and_then(|units| units.get(unit)) })
}

/// The inputs of the checks, apart from the configuration.
#[derive(Debug)]
pub struct Facts<'a> {
    pub node: &'a Node,
    /// The user of each daemon.
    pub cast: &'a Cast,
    pub accounts: &'a Accounts,
    pub agents: &'a [Agent<'a>],
    /// Seconds since the Unix epoch.
    pub now: u64,
}

/// Checks that the agents can probe each configured k3s.
pub fn check(facts: &Facts<'_>, configured: &BTreeMap<SubjectName, K3sConfig>) -> Section {
    let mut section = Section::new(Group::K3s);
    for (name, config) in configured {
        let observer = config.observer();
        let mut check = Check { facts, subject: name.as_str(), section: &mut section };
        check.data(config);
        check.ca(&observer, &K3sSettings::with_data(config.role, config.data()).ca);
        match &observer.credential {
            Credential::Nobody => check.nobody(),
            Credential::Token { file } => {
                check.secret(file);
            }
            Credential::Certificate { certificate, key } => check.certificate(config, certificate, key),
        }
        check.others(&observer);
        if config.role == zeta_bft_k3s::Role::Agent {
            check.servers(config.data());
        }
    }
    personas_kubeconfig(facts, &mut section);
    section.summed_up("the CA and credential are valid, readable by the agents and protected from personas")
}

/// The pod watch is the operator's choice, so its absence is only a note.
pub(crate) fn unwatched_pods(settings: &Settings) -> Vec<Section> {
    let mut sections = Vec::new();
    for (name, _) in settings.pods.iter().filter(|(_, pods)| !pods.has_watch()) {
        let fix =
            format!("if the agents may read the specifications of kube-system's pods, {}", platform().watch_pods());
        let mut section = Section::new(Group::K3s);
        section.note("k3s-pods-unwatched", name.as_str(), pods::UNWATCHED, Some(fix));
        sections.push(section);
    }
    sections
}

/// The right to list Events is optional, so its absence is only a note.
pub(crate) async fn unreadable_events(settings: &Settings) -> Vec<Section> {
    let mut sections = Vec::new();
    for (name, pods) in settings.pods.iter().filter(|(_, pods)| pods.has_watch()) {
        let Some(config) = settings.k3s.get(name) else { continue };
        let Ok(api) = Api::new(config, &settings.policy.subjects[name].unit) else { continue };

        let mut refused = Vec::new();
        for namespace in &pods.namespaces {
            match api.may_list_events(namespace).await {
                Some(true) => {}
                Some(false) => refused.push(namespace.as_str()),
                None => break,
            }
        }

        if !refused.is_empty() {
            let text = format!(
                "the agents may not list Events in {}, so a controller that cannot create pods goes unnoticed, and \
                 warnings about pods may lack the cause",
                refused.join(", ")
            );
            let mut section = Section::new(Group::K3s);
            let fix = format!("on a server, {}", platform().grant_pod_rights());
            section.note("k3s-events-unreadable", name.as_str(), text, Some(fix));
            sections.push(section);
        }
    }
    sections
}

/// Warns before the personas' read-only kubeconfig expires, if there is one.
fn personas_kubeconfig(facts: &Facts<'_>, section: &mut Section) {
    const ID: &str = "k3s-kubeconfig-ends";
    let pem = match facts.node.read(PERSONAS_CERTIFICATE) {
        Ok(pem) => pem,
        Err(Unread::Absent) => return,
        Err(error) => return section.skipped(ID, PERSONAS_CERTIFICATE, error.to_string()),
    };
    let text = match ends_of(pem.as_bytes()).first().copied() {
        None => "contains no certificate, so the personas' kubectl fails".to_owned(),
        Some(end) if end <= facts.now => format!("expired at {}, so the personas' kubectl fails", rfc3339_s(end)),
        Some(end) if end - facts.now < EXPIRY_WARNING => {
            format!("expires at {}; the personas' kubectl will then fail", rfc3339_s(end))
        }
        Some(_) => return,
    };
    section.warning(ID, PERSONAS_CERTIFICATE, text, format!("run {} --personas again", platform().mint_program()));
}

/// The finding IDs to report if a file that the agents need is missing or unreadable.
#[derive(Clone, Copy, PartialEq, Eq)]
struct File {
    missing: &'static str,
    unreadable: &'static str,
}

const CA: File = File { missing: "k3s-ca-missing", unreadable: "k3s-ca-unreadable" };
const CERTIFICATE: File = File { missing: "k3s-certificate-missing", unreadable: "k3s-certificate-unreadable" };
const SECRET: File = File { missing: "k3s-key-missing", unreadable: "k3s-key-unreadable" };

struct Check<'a> {
    facts: &'a Facts<'a>,
    subject: &'a str,
    section: &'a mut Section,
}

impl Check<'_> {
    fn nobody(&mut self) {
        let text = "no credential is configured, so the API server answers 401 and its readiness is unknown";
        let fix = format!(
            "run {} on a k3s server and add its output to {}",
            platform().mint_program(),
            platform().configuration()
        );
        self.section.warning("k3s-no-credential", self.subject, text, fix);
    }

    /// Checks that `data_dir` exists, if it is configured. The default directory is not checked, because it may be
    /// missing if k3s has never started.
    fn data(&mut self, config: &K3sConfig) {
        if let Some(data) = &config.data_dir
            && let Err(Unread::Absent) = self.facts.node.steps(data)
        {
            let text = "`data_dir` does not exist, so k3s's disk, keys and datastore are not checked";
            let fix = "set `data_dir` to k3s's --data-dir, or remove it if k3s uses the default";
            self.section.error("k3s-data-missing", &data.display().to_string(), text, fix);
        }
    }

    /// Checks the pinned CA, and compares it with k3s's own CA file at `own`.
    fn ca(&mut self, observer: &K3sSettings, own: &Path) {
        let path = &observer.ca;
        let place = observer.ca.display().to_string();
        let Some(pinned) = self.text(path, CA) else { return };

        if ends_of(pinned.as_bytes()).is_empty() {
            let text = "contains no certificate, so agents cannot verify the API server";
            return self.section.error(
                "k3s-ca-bad",
                &place,
                text,
                format!("run {} to copy k3s's current CA", platform().mint_program()),
            );
        }

        // Compare the pinned CA with k3s's own CA file, unless they are the same file or k3s's file cannot be read.
        if own != path
            && let Ok(theirs) = self.facts.node.read(own)
            && blocks(&pinned).is_disjoint(&blocks(&theirs))
        {
            let text = format!(
                "differs from k3s's CA in {} (was it rotated?), so agents cannot verify the API server",
                own.display()
            );
            let fix = format!(
                "if you did not rotate it, check `findmnt -T {}` first: k3s creates a new cluster on an empty disk. \
                 If you did, run {} to copy k3s's current CA",
                own.display(),
                platform().mint_program()
            );
            self.section.error("k3s-ca-other", &place, text, fix);
        }
    }

    fn certificate(&mut self, config: &K3sConfig, certificate: &Path, key: &Path) {
        self.secret(key);
        let Some(pem) = self.text(certificate, CERTIFICATE) else { return };

        let place = certificate.display().to_string();
        let fix = if certificate == Holder::Agents.certificate() {
            Holder::Agents.mint_step(config, config.node.as_deref())
        } else {
            renewal::replace_step(certificate)
        };
        let Some(end) = ends_of(pem.as_bytes()).first().copied() else {
            return self.section.error("k3s-certificate-bad", &place, "contains no certificate", fix);
        };

        let now = self.facts.now;
        let day = rfc3339_s(end);
        if end <= now {
            let text = format!("expired at {day}, so the API server rejects the agents and its readiness is unknown");
            self.section.error("k3s-certificate-ended", &place, text, fix);
        } else if end - now < EXPIRY_WARNING {
            let text = format!(
                "expires at {day}, in {} days; the API server will then reject the agents",
                (end - now) / 86_400
            );
            self.section.warning("k3s-certificate-ends", &place, text, fix);
        } else if let Ok(secret) = self.facts.node.read(key)
            && !matches_key(&pem, &secret)
        {
            let text = format!("does not match the key {}", key.display());
            self.section.error("k3s-key-other", &place, text, fix);
        }
    }

    /// Checks that all agents can read a key or token file, and that it is neither world-readable nor readable by
    /// another daemon's user.
    fn secret(&mut self, path: &Path) {
        let Some(steps) = self.readable(path, SECRET) else { return };
        let Facts { cast, accounts, .. } = self.facts;
        let others =
            cast.accounts(accounts).filter(|(role, account)| !matches!(role, Role::Agent(_)) && account.uid != 0);
        let mut who: Vec<_> = others
            .filter(|(_, account)| accounts.reaches(account, &steps, 4))
            .map(|(role, _)| role.to_string())
            .collect();
        if steps.last().is_some_and(|end| end.mode & 0o004 != 0) {
            who = vec!["every user".to_owned()];
        }
        if !who.is_empty() {
            let place = path.display().to_string();
            let text = format!("{} can read it and use the agents' access to the API server", who.join(" and "));
            self.section.error("k3s-key-open", &place, text, only_for_agents(path));
        }
    }

    /// Checks that all agents can read a file and only root can change it. Returns its path components if it exists.
    fn readable(&mut self, path: &Path, file: File) -> Option<Vec<FileInfo>> {
        let place = path.display().to_string();
        let steps = self.facts.node.steps(path);
        if matches!(steps, Err(Unread::Absent)) {
            let task = if file == CA { "verify" } else { "authenticate to" };
            let fix = format!("run {} on a k3s server (add `--for NODE` for a worker)", platform().mint_program());
            self.section.error(file.missing, &place, format!("not found, so agents cannot {task} the API server"), fix);
        }
        let steps = self.section.if_present(file.unreadable, &place, steps)?;

        let mut cannot = Vec::new();
        let mut unknown = false;
        for agent in self.facts.agents {
            match self.reads(agent, &steps) {
                Some(true) => {}
                Some(false) => cannot.push(agent.unit),
                None => unknown = true,
            }
        }

        if !cannot.is_empty() {
            let who = cannot.join(", ");
            let fix = if file == SECRET {
                format!("{}; the agent unit also needs SupplementaryGroups={GROUP}", only_for_agents(path))
            } else {
                format!(
                    "run {}, which makes world-readable copies, and put the paths it prints in {}",
                    platform().mint_program(),
                    platform().configuration()
                )
            };
            self.section.error(file.unreadable, &place, format!("{who} cannot read it: {UNKNOWN}"), fix);
        } else if unknown {
            self.section.skipped(file.unreadable, &place, "systemd did not report the agents' SupplementaryGroups");
        }

        self.only_root_can_write(&place, &steps);
        Some(steps)
    }

    /// Whether an agent can read a file. `steps` describes each component of the file's path. `None` if the agent's
    /// user or its unit's groups are unknown.
    fn reads(&self, agent: &Agent<'_>, steps: &[FileInfo]) -> Option<bool> {
        let accounts = self.facts.accounts;
        // A missing user is reported by the `users` check.
        let account = agent.account?;
        if accounts.reaches(account, steps, 4) {
            return Some(true);
        }
        let groups = agent.said?.get("SupplementaryGroups")?;
        let joined = accounts.joined(&account.name, groups.split_whitespace());
        Some(joined.reaches(account, steps, 4))
    }

    fn only_root_can_write(&mut self, place: &str, steps: &[FileInfo]) {
        let accounts = self.facts.accounts;
        for weak in weaknesses_to_report(steps) {
            let who = match weak.writer {
                Writer::User(uid) => accounts.name_of(uid),
                Writer::Group(gid) => format!("group {}", accounts.group_name(gid)),
                Writer::Everybody => "every user".to_owned(),
            };
            let at = weak.path.display();
            let text = format!("{who} can modify {at}, and so impersonate the API server or break the agents' probes");
            self.section.error("k3s-file-writable", place, text, weak.fix());
        }
    }

    fn others(&mut self, observer: &K3sSettings) {
        for agent in self.facts.agents {
            let filter = agent.said.map(Filter::of).unwrap_or_default();
            if let Some(blocked) = filter.blocked(observer.others.iter().map(std::net::SocketAddr::ip)) {
                let text = format!(
                    "the unit's IP filter blocks {blocked} (listed in `others`). If half of `others` seem down, a \
                     local k3s failure counts as a cluster outage and k3s is not restarted"
                );
                let fix = format!(
                    "mkdir -p {DIRECTORY} && printf '[Service]\\nIPAddressAllow={blocked}\\n' > {DIRECTORY}/k3s.conf, \
                     then run `systemctl daemon-reload` and restart the agents"
                );
                let fix = platform().allow_addresses(fix, "k3s.otherServers");
                self.section.error("k3s-others-blocked", agent.unit, text, fix);
            }
        }
    }

    /// On a k3s worker, checks that the agents' IP filters allow the API servers that the worker's load balancer lists.
    fn servers(&mut self, data: &Path) {
        const ID: &str = "k3s-servers-blocked";

        let node = self.facts.node;
        let mut unread = None;
        let servers = servers_read_by(data, |path| match node.read(path) {
            Ok(text) => Some(text.into_bytes()),
            Err(Unread::Absent) => None,
            Err(error) => {
                unread = Some(error);
                None
            }
        });
        if let Some(error) = unread.filter(|_| servers.is_empty()) {
            return self.section.skipped(ID, self.subject, format!("the worker's list of servers: {error}"));
        }

        let addresses: BTreeSet<IpAddr> = servers.iter().map(std::net::SocketAddr::ip).collect();
        let all = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");

        for agent in self.facts.agents {
            let filter = agent.said.map(Filter::of).unwrap_or_default();
            if let Some(blocked) = filter.blocked(addresses.iter().copied()) {
                let text = format!(
                    "the unit's IP filter blocks this worker's servers at {blocked}, so a k3s that is cut off from them \
                     may not be restarted"
                );
                let fix = format!(
                    "mkdir -p {DIRECTORY} && printf '[Service]\\nIPAddressAllow={all}\\n' > {DIRECTORY}/k3s-servers.conf && \
                     systemctl daemon-reload, then restart the agents one at a time"
                );
                let fix = platform().allow_addresses(fix, "k3s.otherServers");
                self.section.warning(ID, agent.unit, text, fix);
            }
        }
    }

    /// Checks a file as [`Self::readable`] does, and reads it.
    fn text(&mut self, path: &Path, file: File) -> Option<String> {
        self.readable(path, file)?;
        self.section.or_skipped("k3s-unread", &path.display().to_string(), self.facts.node.read(path))
    }
}

/// The base64 body of each certificate in a PEM file.
fn blocks(pem: &str) -> BTreeSet<String> {
    let parts = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
    let bodies = parts.filter_map(|part| part.split("-----END CERTIFICATE-----").next());
    bodies.map(|body| body.split_whitespace().collect()).collect()
}

fn matches_key(certificate: &str, key: &str) -> bool {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(key.as_bytes())) else { return false };
    rustls::sign::CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).is_ok()
}

/// The fix that lets the agents, and no other user, read a key.
fn only_for_agents(key: &Path) -> String {
    zeta_bft_host::permissions::advice(key, "only the agents use it", &[&format!("chgrp {GROUP}"), "chmod 640"])
}

#[cfg(test)]
mod tests;
