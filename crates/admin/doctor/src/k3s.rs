//! Checks the prerequisites for probing k3s: the pinned CA, the client credential, their file permissions, and network
//! access to the other API servers. Without these, agents report k3s as UNKNOWN and do not vote on it.

use super::accounts::{Account, Accounts, DaemonRole, DaemonUsers};
use super::filter::IpFilter;
use super::finding::{CheckGroup, ReportSection};
use super::units::UnitPropertyMap;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::ownership::{FileInfo, FileReadError, FileSystemView, NonRootWriter, weaknesses_to_report};
use zeta_bft_k3s::advice::pods;
use zeta_bft_k3s::inspect::ApiInspector;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_k3s::settings::discovery::read_server_addresses_with;
use zeta_bft_k3s::settings::renewal::{self, CredentialHolder};
use zeta_bft_k3s::{ApiCredential, K3sSettings, certificate_expiries};
use zeta_bft_settings::platform::platform;

/// The agents' supplementary group, which may read the client key for k3s's API server.
const AGENTS_GROUP: &str = "zeta-bft-agents";
/// The client certificate of the personas' read-only kubeconfig, written by `mint-credential --personas`.
const PERSONAS_CERTIFICATE: &str = "/etc/zeta-bft/k3s-personas/client.crt";
/// How long before a certificate expires the warning starts, in seconds.
const EXPIRY_WARNING: u64 = 30 * 86_400;
/// The directory for drop-ins of the agents' unit.
const DROP_IN_DIRECTORY: &str = "/etc/systemd/system/zeta-bft-agent@.service.d";
const NEEDED_FOR_PROBES: &str = "k3s cannot be probed or voted on without it";

/// An agent's systemd unit and the user that it runs as.
#[derive(Debug)]
pub struct AgentUnit<'a> {
    pub unit: &'a str,
    /// `None` if the user does not exist.
    pub account: Option<&'a Account>,
    /// The unit's properties, if systemd reported them.
    pub said: Option<&'a UnitPropertyMap>,
}

/// Looks up the user and the unit properties of an agent. Returns `None` if the subject is not an agent.
pub fn agent_unit<'a>(
    kind: &SubjectKind,
    unit: &'a str,
    cast: &DaemonUsers,
    accounts: &'a Accounts,
    reported: Option<&'a BTreeMap<String, UnitPropertyMap>>,
) -> Option<AgentUnit<'a>> {
    let SubjectKind::Agent(persona) = kind else { return None };
    let account = cast.account(&DaemonRole::Agent(persona.clone()), accounts);
    Some(AgentUnit { unit, account, said: reported.and_then(|units| units.get(unit)) })
}

/// The inputs of the checks, apart from the configuration.
#[derive(Debug)]
pub struct K3sCheckInputs<'a> {
    pub node: &'a FileSystemView,
    /// The user of each daemon.
    pub cast: &'a DaemonUsers,
    pub accounts: &'a Accounts,
    pub agents: &'a [AgentUnit<'a>],
    /// Seconds since the Unix epoch.
    pub now: u64,
}

/// Checks that the agents can probe each configured k3s.
pub fn check(facts: &K3sCheckInputs<'_>, configured: &BTreeMap<SubjectName, K3sConfig>) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::K3s);
    for (name, config) in configured {
        let observer = config.observer();
        let mut check = K3sChecker { facts, subject: name.as_str(), section: &mut section };
        check.check_data_dir(config);
        check.check_ca(&observer, &K3sSettings::with_data(config.role, config.data()).ca);
        match &observer.credential {
            ApiCredential::Nobody => check.warn_no_credential(),
            ApiCredential::Token { file } => {
                check.check_secret_file(file);
            }
            ApiCredential::Certificate { certificate, key } => check.check_client_certificate(config, certificate, key),
        }
        check.check_other_servers_allowed(&observer);
        if config.role == zeta_bft_k3s::NodeRole::Agent {
            check.check_worker_servers_allowed(config.data());
        }
    }
    check_personas_kubeconfig(facts, &mut section);
    section.summed_up("the CA and credential are valid, readable by the agents and protected from personas")
}

/// Adds a note for each k3s whose pods are not watched. It is no warning, because the watch is the operator's choice.
pub(crate) fn note_unwatched_pods(settings: &Settings) -> Vec<ReportSection> {
    let mut sections = Vec::new();
    for (name, _) in settings.pods.iter().filter(|(_, pods)| !pods.watches_any_namespace()) {
        let fix = format!(
            "if the agents may read the specifications of kube-system's pods, {}",
            platform().watch_pods_advice()
        );
        let mut section = ReportSection::new(CheckGroup::K3s);
        section.note("k3s-pods-unwatched", name.as_str(), pods::UNWATCHED_TEXT, Some(fix));
        sections.push(section);
    }
    sections
}

/// Adds a note for each k3s whose Events the agents may not list. It is no warning, because that right is optional.
pub(crate) async fn note_unreadable_events(settings: &Settings) -> Vec<ReportSection> {
    let mut sections = Vec::new();
    for (name, pods) in settings.pods.iter().filter(|(_, pods)| pods.watches_any_namespace()) {
        let Some(config) = settings.k3s.get(name) else { continue };
        let Ok(api) = ApiInspector::new(config, &settings.policy.subjects[name].unit) else { continue };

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
            let mut section = ReportSection::new(CheckGroup::K3s);
            let fix = format!("on a server, {}", platform().grant_pod_rights_advice());
            section.note("k3s-events-unreadable", name.as_str(), text, Some(fix));
            sections.push(section);
        }
    }
    sections
}

/// Warns before the personas' read-only kubeconfig expires, if there is one.
fn check_personas_kubeconfig(facts: &K3sCheckInputs<'_>, section: &mut ReportSection) {
    const ID: &str = "k3s-kubeconfig-ends";
    let pem = match facts.node.read(PERSONAS_CERTIFICATE) {
        Ok(pem) => pem,
        Err(FileReadError::Absent) => return,
        Err(error) => return section.skipped(ID, PERSONAS_CERTIFICATE, error.to_string()),
    };
    let text = match certificate_expiries(pem.as_bytes()).first().copied() {
        None => "contains no certificate, so the personas' kubectl fails".to_owned(),
        Some(end) if end <= facts.now => format!("expired at {}, so the personas' kubectl fails", rfc3339_s(end)),
        Some(end) if end - facts.now < EXPIRY_WARNING => {
            format!("expires at {}; the personas' kubectl will then fail", rfc3339_s(end))
        }
        Some(_) => return,
    };
    section.warning(
        ID,
        PERSONAS_CERTIFICATE,
        text,
        format!("run {} --personas again", platform().credential_program()),
    );
}

/// The finding IDs to report if a file that the agents need is missing or unreadable.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileFindingIds {
    missing: &'static str,
    unreadable: &'static str,
}

const CA_IDS: FileFindingIds = FileFindingIds { missing: "k3s-ca-missing", unreadable: "k3s-ca-unreadable" };
const CERTIFICATE_IDS: FileFindingIds =
    FileFindingIds { missing: "k3s-certificate-missing", unreadable: "k3s-certificate-unreadable" };
const SECRET_IDS: FileFindingIds = FileFindingIds { missing: "k3s-key-missing", unreadable: "k3s-key-unreadable" };

/// Runs the checks for one k3s subject.
struct K3sChecker<'a> {
    facts: &'a K3sCheckInputs<'a>,
    subject: &'a str,
    section: &'a mut ReportSection,
}

impl K3sChecker<'_> {
    fn warn_no_credential(&mut self) {
        let text = "no credential is configured, so the API server answers 401 and its readiness is unknown";
        let fix = format!(
            "run {} on a k3s server and add its output to {}",
            platform().credential_program(),
            platform().configuration_name()
        );
        self.section.warning("k3s-no-credential", self.subject, text, fix);
    }

    /// Checks that `data_dir` exists, if it is configured. The default directory is not checked, because it may be
    /// missing if k3s has never started.
    fn check_data_dir(&mut self, config: &K3sConfig) {
        if let Some(data) = &config.data_dir
            && let Err(FileReadError::Absent) = self.facts.node.steps(data)
        {
            let text = "`data_dir` does not exist, so k3s's disk, keys and datastore are not checked";
            let fix = "set `data_dir` to k3s's --data-dir, or remove it if k3s uses the default";
            self.section.error("k3s-data-missing", &data.display().to_string(), text, fix);
        }
    }

    /// Checks the pinned CA, and compares it with k3s's own CA file at `own`.
    fn check_ca(&mut self, observer: &K3sSettings, own: &Path) {
        let path = &observer.ca;
        let place = observer.ca.display().to_string();
        let Some(pinned) = self.check_and_read(path, CA_IDS) else { return };

        if certificate_expiries(pinned.as_bytes()).is_empty() {
            let text = "contains no certificate, so agents cannot verify the API server";
            return self.section.error(
                "k3s-ca-bad",
                &place,
                text,
                format!("run {} to copy k3s's current CA", platform().credential_program()),
            );
        }

        // Compare the pinned CA with k3s's own CA file, unless they are the same file or k3s's file cannot be read.
        if own != path
            && let Ok(theirs) = self.facts.node.read(own)
            && certificate_bodies(&pinned).is_disjoint(&certificate_bodies(&theirs))
        {
            let text = format!(
                "differs from k3s's CA in {} (was it rotated?), so agents cannot verify the API server",
                own.display()
            );
            let fix = format!(
                "if you did not rotate it, check `findmnt -T {}` first: k3s creates a new cluster on an empty disk. \
                 If you did, run {} to copy k3s's current CA",
                own.display(),
                platform().credential_program()
            );
            self.section.error("k3s-ca-other", &place, text, fix);
        }
    }

    /// Checks that the agents can read their client certificate and key, that the certificate is not about to expire,
    /// and that the two match.
    fn check_client_certificate(&mut self, config: &K3sConfig, certificate: &Path, key: &Path) {
        self.check_secret_file(key);
        let Some(pem) = self.check_and_read(certificate, CERTIFICATE_IDS) else { return };

        let place = certificate.display().to_string();
        let fix = if certificate == CredentialHolder::Agents.certificate_path() {
            CredentialHolder::Agents.mint_instructions(config, config.node.as_deref())
        } else {
            renewal::replace_instructions(certificate)
        };
        let Some(end) = certificate_expiries(pem.as_bytes()).first().copied() else {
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
    fn check_secret_file(&mut self, path: &Path) {
        let Some(steps) = self.check_file_access(path, SECRET_IDS) else { return };
        let K3sCheckInputs { cast, accounts, .. } = self.facts;
        let others =
            cast.accounts(accounts).filter(|(role, account)| !matches!(role, DaemonRole::Agent(_)) && account.uid != 0);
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
            self.section.error("k3s-key-open", &place, text, restrict_key_advice(path));
        }
    }

    /// Checks that all agents can read a file and only root can change it. Returns its path components if it exists.
    fn check_file_access(&mut self, path: &Path, file: FileFindingIds) -> Option<Vec<FileInfo>> {
        let place = path.display().to_string();
        let steps = self.facts.node.steps(path);
        if matches!(steps, Err(FileReadError::Absent)) {
            let task = if file == CA_IDS { "verify" } else { "authenticate to" };
            let fix =
                format!("run {} on a k3s server (add `--for NODE` for a worker)", platform().credential_program());
            self.section.error(file.missing, &place, format!("not found, so agents cannot {task} the API server"), fix);
        }
        let steps = self.section.present_or_record_skip(file.unreadable, &place, steps)?;

        let mut denied_units = Vec::new();
        let mut any_unknown = false;
        for agent in self.facts.agents {
            match self.can_read(agent, &steps) {
                Some(true) => {}
                Some(false) => denied_units.push(agent.unit),
                None => any_unknown = true,
            }
        }

        if !denied_units.is_empty() {
            let who = denied_units.join(", ");
            let fix = if file == SECRET_IDS {
                format!("{}; the agent unit also needs SupplementaryGroups={AGENTS_GROUP}", restrict_key_advice(path))
            } else {
                format!(
                    "run {}, which makes world-readable copies, and put the paths it prints in {}",
                    platform().credential_program(),
                    platform().configuration_name()
                )
            };
            self.section.error(file.unreadable, &place, format!("{who} cannot read it: {NEEDED_FOR_PROBES}"), fix);
        } else if any_unknown {
            self.section.skipped(file.unreadable, &place, "systemd did not report the agents' SupplementaryGroups");
        }

        self.check_only_root_writes(&place, &steps);
        Some(steps)
    }

    /// Whether an agent can read a file. `steps` describes each component of the file's path. `None` if the agent's
    /// user or its unit's groups are unknown.
    fn can_read(&self, agent: &AgentUnit<'_>, steps: &[FileInfo]) -> Option<bool> {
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

    fn check_only_root_writes(&mut self, place: &str, steps: &[FileInfo]) {
        let accounts = self.facts.accounts;
        for weak in weaknesses_to_report(steps) {
            let who = match weak.writer {
                NonRootWriter::User(uid) => accounts.name_of(uid),
                NonRootWriter::Group(gid) => format!("group {}", accounts.group_name(gid)),
                NonRootWriter::Everybody => "every user".to_owned(),
            };
            let at = weak.path.display();
            let text = format!("{who} can modify {at}, and so impersonate the API server or break the agents' probes");
            self.section.error("k3s-file-writable", place, text, weak.fix());
        }
    }

    /// Checks that the agents' IP filters allow the other API servers, which the setting `others` lists.
    fn check_other_servers_allowed(&mut self, observer: &K3sSettings) {
        for agent in self.facts.agents {
            let filter = agent.said.map(IpFilter::of).unwrap_or_default();
            if let Some(blocked) = filter.list_blocked(observer.others.iter().map(std::net::SocketAddr::ip)) {
                let text = format!(
                    "the unit's IP filter blocks {blocked} (listed in `others`). If half of `others` seem down, a \
                     local k3s failure counts as a cluster outage and k3s is not restarted"
                );
                let fix = format!(
                    "mkdir -p {DROP_IN_DIRECTORY} && printf '[Service]\\nIPAddressAllow={blocked}\\n' > {DROP_IN_DIRECTORY}/k3s.conf, \
                     then run `systemctl daemon-reload` and restart the agents"
                );
                let fix = platform().allow_addresses_advice(fix, "k3s.otherServers");
                self.section.error("k3s-others-blocked", agent.unit, text, fix);
            }
        }
    }

    /// On a k3s worker, checks that the agents' IP filters allow the API servers that the worker's load balancer lists.
    fn check_worker_servers_allowed(&mut self, data: &Path) {
        const ID: &str = "k3s-servers-blocked";

        let node = self.facts.node;
        let mut unread = None;
        let servers = read_server_addresses_with(data, |path| match node.read(path) {
            Ok(text) => Some(text.into_bytes()),
            Err(FileReadError::Absent) => None,
            Err(error) => {
                unread = Some(error);
                None
            }
        });
        if servers.is_empty()
            && let Some(error) = unread
        {
            return self.section.skipped(ID, self.subject, format!("the worker's list of servers: {error}"));
        }

        let addresses: BTreeSet<IpAddr> = servers.iter().map(std::net::SocketAddr::ip).collect();
        let all = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");

        for agent in self.facts.agents {
            let filter = agent.said.map(IpFilter::of).unwrap_or_default();
            if let Some(blocked) = filter.list_blocked(addresses.iter().copied()) {
                let text = format!(
                    "the unit's IP filter blocks this worker's servers at {blocked}, so a k3s that is cut off from them \
                     may not be restarted"
                );
                let fix = format!(
                    "mkdir -p {DROP_IN_DIRECTORY} && printf '[Service]\\nIPAddressAllow={all}\\n' > {DROP_IN_DIRECTORY}/k3s-servers.conf && \
                     systemctl daemon-reload, then restart the agents one at a time"
                );
                let fix = platform().allow_addresses_advice(fix, "k3s.otherServers");
                self.section.warning(ID, agent.unit, text, fix);
            }
        }
    }

    /// Checks a file as [`Self::check_file_access`] does, and reads it.
    fn check_and_read(&mut self, path: &Path, file: FileFindingIds) -> Option<String> {
        self.check_file_access(path, file)?;
        self.section.ok_or_record_skip("k3s-unread", &path.display().to_string(), self.facts.node.read(path))
    }
}

/// The base64 body of each certificate in a PEM file.
fn certificate_bodies(pem: &str) -> BTreeSet<String> {
    let parts = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
    let bodies = parts.filter_map(|part| part.split("-----END CERTIFICATE-----").next());
    bodies.map(|body| body.split_whitespace().collect()).collect()
}

/// Whether the PEM texts of a certificate and a private key belong together. False if either cannot be parsed.
fn matches_key(certificate: &str, key: &str) -> bool {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(key.as_bytes())) else { return false };
    rustls::sign::CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).is_ok()
}

/// The fix that lets the agents, and no other user, read a key.
fn restrict_key_advice(key: &Path) -> String {
    zeta_bft_host::permissions::change_advice(
        key,
        "only the agents use it",
        &[&format!("chgrp {AGENTS_GROUP}"), "chmod 640"],
    )
}

#[cfg(test)]
mod tests;
