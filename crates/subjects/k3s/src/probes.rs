//! Stage 4: an agent takes one [`Sample`] of k3s. It reads files first, then probes all ports at once, within
//! [`K3sSettings::longest_look`].
//!
//! * The unit's invocation id is read before and after the sample. If k3s restarted in between, the sample is unusable.
//! * Files are read on a separate thread, because a disk can hang. On a timeout the sample omits the files and uses the
//!   CA that was read last. No second thread is started while the first is stuck.
//! * Facts that only root can read come from the collector's report, if there is a collector. If the report lags behind
//!   a start or exit of k3s, it is read again. If it still lags, [`K3sObserver::is_behind`] is true.
//! * That wait ends after [`COLLECTOR_WAIT`]. The exit is then classified without its fatal line, like that of a killed
//!   k3s. Steps that move or copy files need evidence of their own, so a missing line can only lead to a restart.
//! * If a signal killed k3s, it logged no fatal line, so the observer does not wait for one. A last line that looks
//!   fatal is ignored, because it may only quote a pod's response.
//! * Other nodes are probed only after a sample that was unhealthy or showed a certificate near expiry, because a
//!   repair then depends on their health. Healthy servers only ask their [`peers`] once a minute.
//! * A probe passes or fails by its HTTP status; the body only says which checks failed. A 401 shows that the server
//!   responds, but not whether it is healthy.
//! * A response counts only if the pinned CA verifies the server. Any other listener is [`Probe::Stranger`], which is
//!   unknown and never a fault. Neither is anything that could not be checked.

pub(crate) mod address_conflict;
mod clock_sync;
pub mod dns;
pub(crate) mod endpoint;
mod file_reader;
pub(crate) mod flannel;
pub(crate) mod listener;
pub mod node;
pub(crate) mod peers;
pub(crate) mod pod_network;
pub mod pressure;
pub(crate) mod request;
pub mod sample;
pub(crate) mod server_wait;
pub mod service;
mod supervisor;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod tls;

use crate::collector::files::{FileFacts, K3sFileChecker};
use crate::collector::report::fingerprint::Fingerprint;
use crate::collector::report::{CollectedFile, RestartFacts, RootDetails, RootFacts, SeenRun};
use crate::collector::worker::BlockingWorker;
use crate::log::fatal::parse_invocation_id;
use crate::settings::config::K3sConfig;
use crate::settings::discovery::K3sSetup;
use crate::settings::discovery::cluster_dns::ClusterDns;
use crate::settings::discovery::lint::ConfigMistake;
use crate::settings::{K3sSettings, NodeRole, SettingsError};
use address_conflict::AddressConflict;
use clock_sync::ClockSyncProber;
use endpoint::Endpoint;
use file_reader::{DiskFacts, SampleFileReader};
use flannel::{LinkWatch, network_obstacle};
use futures_util::future::join_all;
use listener::ListenerLookup;
use node::NodeStatus;
use peers::ServerList;
use pressure::ResourceTrends;
use sample::service_outage::ServiceOutage;
use sample::{CutOff, Probe, RestartProspects, Sample};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use supervisor::SupervisorProber;
use tls::{IdentityLoader, TlsIdentity};
use zeta_bft_core::protocol::forecast::RestartObjection;
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};
use zeta_bft_host::clock;

/// The path of the API server's liveness probe. It excludes the etcd check, which takes two seconds to fail and would
/// look like a hang. `/readyz` covers etcd.
const LIVEZ_PATH: &str = "/livez?exclude=etcd";

/// Within this many seconds of a certificate's expiry, k3s may be restarted to renew it. Matches the rule in
/// `faults.toml`.
const RENEWAL_SECONDS: u64 = 30 * 24 * 3600;

/// How long samples wait for the collector to report on a start or exit of k3s.
pub(crate) const COLLECTOR_WAIT: Duration = crate::collector::report::FRESH;

/// The current invocation of the k3s unit, according to systemd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnitRun {
    pub run: Incarnation,
    /// How long k3s has been starting or running; `None` if it is doing neither.
    pub age: Option<Duration>,
    /// Whether k3s was killed by a signal.
    pub killed: bool,
}

/// The API server and credential that the health probes last used.
#[derive(Clone)]
pub(crate) struct ApiTarget {
    pub(crate) address: SocketAddr,
    pub(crate) node: Option<String>,
    pub(crate) identity: Result<Arc<TlsIdentity>, String>,
    /// Whether the API server was ready. Until then it may answer 403, because it has not loaded its RBAC rules.
    pub(crate) is_ready: bool,
}

/// The API server's answer about a Node of an earlier name.
#[derive(Debug)]
pub(crate) struct FormerNode {
    pub(crate) name: String,
    pub(crate) answer: Probe,
    pub(crate) is_ready: Option<bool>,
}

/// A source of facts, which may be unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FactSource {
    /// The collector's report, which carries the facts from k3s's log and files.
    Report,
    Log,
    Files,
}

/// What an agent has learnt about this node, and must still know after a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeExperience {
    /// The cluster address at which the `kubernetes` Service has answered.
    pub(crate) service: Option<IpAddr>,
    /// The outage of that Service, until it answers again.
    pub(crate) service_outage: Option<ServiceOutage>,
    /// The Nodes as which this host has registered, and that may still exist.
    pub(crate) nodes: BTreeSet<String>,
    /// The DNS query that has passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dns: Option<ClusterDns>,
    /// Whether the warning about the cluster's DNS is raised.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_dns_down: bool,
    /// The query for the root zone that has passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) upstream_dns: Option<ClusterDns>,
    /// Whether that query has had another answer than REFUSED.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_upstream_dns_answered: bool,
    /// Whether the warning about that query is raised.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_upstream_dns_down: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_addresses: Option<pod_network::HeldAddresses>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) this_boot: Option<pod_network::BootMemory>,
    pub(crate) peers: peers::KnownPeers,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) servers: Option<ServerList>,
}

/// Takes samples of this node's k3s. Dropping it closes its connections.
pub struct K3sObserver {
    settings: K3sSettings,
    api: Endpoint,
    /// `None` if `api` is the supervisor's port.
    supervisor: Option<SupervisorProber>,
    kubelet: Option<Endpoint>,
    kube_proxy: Option<Endpoint>,
    other_servers: Vec<Endpoint>,
    /// The servers that the cluster lists, if neither `others` nor a fleet says which they are.
    pub(crate) derived_servers: Option<ServerList>,
    file_reader: BlockingWorker<SampleFileReader, DiskFacts>,
    has_collector: bool,
    identity: Result<Arc<TlsIdentity>, String>,
    clock_prober: Option<ClockSyncProber>,
    /// Whether the last sample found the API server ready.
    is_api_ready: bool,
    pub(crate) should_probe_other_servers: bool,
    /// Whether to probe the k3s servers directly. True if this node is a worker and its last Kubernetes API query
    /// failed.
    should_query_servers_directly: bool,
    cut_off_since: Option<Timestamp>,
    flannel_links: LinkWatch,
    pub(crate) network: pod_network::PodNetworkFacts,
    trends: ResourceTrends,
    read_errors: Vec<String>,
    is_awaiting_collector: bool,
    /// When the collector's report began to lag. A restart of k3s does not reset it, or the wait would never end in a
    /// crash loop.
    pub(crate) report_lags_since: Option<Timestamp>,
    /// The last invocation of k3s that was killed by a signal.
    last_killed_run: Option<InvocationId>,
    /// The k3s options from `node.toml`, needed to update the probe addresses when the collector reports k3s's own
    /// configuration. With `None`, the addresses never change.
    config: Option<K3sConfig>,
    /// k3s's own configuration, as the collector last reported it.
    setup: Option<K3sSetup>,
    /// The invocation id of the k3s that `setup` describes.
    setup_run: Option<String>,
    /// The fingerprint of k3s's binary and configuration, as the collector reported it at the last sample.
    pub(crate) fingerprint: Option<Fingerprint>,
    /// The mistakes in k3s's configuration files, from the same report.
    pub(crate) config_mistakes: Option<Vec<ConfigMistake>>,
    /// The unit of the other role, if it is enabled or running too.
    pub(crate) other_unit: Option<String>,
    restartable: Result<RestartFacts, RestartObjection>,
    has_lost_cni_file: bool,
    /// The sources that the last sample could not read, each with its error.
    pub(crate) unreadable_sources: BTreeMap<FactSource, String>,
    /// The names as which this host has registered.
    pub(crate) node_names: BTreeSet<String>,
    /// What the API server said, at the last sample, about the names that this host no longer has.
    pub(crate) former_nodes: Vec<FormerNode>,
}

impl K3sObserver {
    /// Creates an observer. If `collector` is set, facts about files and log lines come from its report, and the
    /// observer reads files itself only while that report is unusable. Probe addresses that `config` does not set are
    /// taken from k3s's own configuration.
    pub(crate) fn start(
        settings: K3sSettings,
        collector: Option<CollectedFile>,
        config: Option<K3sConfig>,
    ) -> Result<Self, SettingsError> {
        settings.check()?;
        let (api, kubelet, kube_proxy) = local_endpoints(&settings);
        Ok(Self {
            api,
            supervisor: None,
            kubelet,
            kube_proxy,
            other_servers: settings
                .others
                .iter()
                .map(|address| Endpoint::new(*address, None, settings.shared_connection_wait()))
                .collect(),
            derived_servers: None,
            has_collector: collector.is_some(),
            file_reader: BlockingWorker::new(SampleFileReader {
                collector,
                files: K3sFileChecker::new(&settings),
                identity_loader: IdentityLoader::new(&settings),
            }),
            identity: Err("the CA file has not been read yet".to_owned()),
            clock_prober: settings.clock.then(ClockSyncProber::default),
            is_api_ready: false,
            should_probe_other_servers: false,
            should_query_servers_directly: false,
            cut_off_since: None,
            flannel_links: LinkWatch::default(),
            network: pod_network::PodNetworkFacts::default(),
            trends: ResourceTrends::default(),
            read_errors: Vec::new(),
            is_awaiting_collector: false,
            report_lags_since: None,
            last_killed_run: None,
            config,
            setup: None,
            setup_run: None,
            fingerprint: None,
            config_mistakes: None,
            other_unit: None,
            restartable: Err(RestartObjection::Unseen),
            has_lost_cni_file: false,
            unreadable_sources: BTreeMap::new(),
            node_names: BTreeSet::new(),
            former_nodes: Vec::new(),
            settings,
        })
    }

    /// Points the probes at the addresses in k3s's own configuration, as the collector reports it.
    fn retarget_probes(&mut self, details: &RootDetails) {
        let (Some(config), Some(setup)) = (&self.config, &details.setup) else { return };
        // Take k3s's configuration from the collector only once per run of k3s. A restarted collector reads the files
        // again, and may report edits that the running k3s has not loaded.
        if self.setup_run.is_some() && self.setup_run == details.run {
            return;
        }

        self.setup_run.clone_from(&details.run);
        if self.setup.as_ref() != Some(setup) {
            self.settings = setup.probe_settings(config);
            (self.api, self.kubelet, self.kube_proxy) = local_endpoints(&self.settings);
            self.setup = Some(setup.clone());
        }
        self.supervisor = setup
            .supervisor_address(self.settings.address)
            .map(|address| SupervisorProber::new(address, &self.settings));
    }

    /// Fetches this node's Node object from an API server. If the node name is unknown, a worker only checks that a
    /// server is reachable, and a server does nothing.
    async fn query_api(&self, api: &Endpoint) -> (Option<Probe>, Option<NodeStatus>) {
        let K3sSettings { node, role, limit, .. } = &self.settings;
        match (node, role) {
            (Some(node), _) => {
                let (probe, status) = request::fetch_node(api, &self.identity, node, *limit).await;
                (Some(probe), status)
            }
            (None, NodeRole::Agent) => {
                (Some(request::probe_https(api, &self.identity, "/version", *limit).await), None)
            }
            (None, NodeRole::Server) => (None, None),
        }
    }

    /// Asks a ready API server about each Node as which this host was registered under an earlier name.
    async fn query_former_nodes(&self) -> Vec<FormerNode> {
        let ask = async |name: &String| {
            let (answer, status) = request::fetch_node(&self.api, &self.identity, name, self.settings.limit).await;
            FormerNode {
                name: name.clone(),
                answer,
                is_ready: status.and_then(|status| node::is_ready(&status.conditions)),
            }
        };
        let former =
            self.node_names.iter().filter(|name| self.is_api_ready && self.settings.node.as_ref() != Some(name));
        let queries: Vec<_> = former.map(|name| Box::pin(ask(name))).collect();
        join_all(queries).await
    }

    /// The hosts of k3s's external datastore.
    pub(crate) fn datastore_hosts(&self) -> Option<&str> {
        self.setup.as_ref().filter(|setup| setup.server)?.etcd.external_hosts.as_deref()
    }

    /// Sends the API query directly to a worker's servers, bypassing its load balancer. Returns the first server that
    /// answers, or a message for the operator. `None` unless the worker's last API query failed.
    async fn query_servers_directly(&self, known_servers: &[SocketAddr]) -> Option<Result<SocketAddr, String>> {
        if !self.should_query_servers_directly {
            return None;
        }

        let servers: BTreeSet<_> = known_servers.iter().chain(&self.settings.others).copied().collect();
        let ask = async |address: SocketAddr| {
            let (probe, _) =
                self.query_api(&Endpoint::new(address, None, self.settings.shared_connection_wait())).await;
            matches!(probe, Some(Probe::Status { code: 200 | 401 | 403 | 404, .. })).then_some(address)
        };
        let queries: Vec<_> = servers.iter().map(|address| Box::pin(ask(*address))).collect();
        let answering = join_all(queries).await.into_iter().flatten().next();
        Some(answering.ok_or_else(|| {
            format!(
                "whether only k3s is cut off: none of the known servers {servers:?} answers directly. The agents' unit \
                 needs IPAddressAllow= for each, and `others` can list more"
            )
        }))
    }

    /// Detects that a worker's k3s has lost contact with its servers: its API query fails although `answering_server`
    /// has just answered directly, or its kubelet runs while the Node's Ready condition is Unknown.
    fn detect_cut_off(&mut self, sample: &Sample, answering_server: Option<SocketAddr>) -> Option<CutOff> {
        // A `k3s server` with its API server disabled is probed like a worker. Do not count it as one here, because it
        // may be an etcd member.
        let is_worker = self.settings.role == NodeRole::Agent && self.setup.as_ref().is_none_or(|setup| !setup.server);
        self.should_query_servers_directly = is_worker && sample.failed_api_query().is_some();
        let answering_server = if self.should_query_servers_directly { answering_server } else { None };

        let ready = sample.conditions.as_deref().and_then(|conditions| node::find_condition(conditions, "Ready"));
        let is_ready_unknown = is_worker && sample.kubelet.is_ok() && ready.is_some_and(|ready| ready.status.is_none());
        if answering_server.is_none() && !is_ready_unknown {
            self.cut_off_since = None;
            return None;
        }

        let since = *self.cut_off_since.get_or_insert(sample.at);
        // Cap the duration at `sample.age`, so that it starts from zero after a k3s restart or a suspend.
        Some(CutOff { server: answering_server, lasted: sample.at.saturating_since(since).min(sample.age?) })
    }

    /// The API server, node name and credential of the last sample.
    pub(crate) fn api_target(&self) -> ApiTarget {
        ApiTarget {
            address: self.settings.address,
            node: self.settings.node.clone(),
            identity: self.identity.clone(),
            is_ready: self.is_api_ready,
        }
    }

    /// Whether a restart of k3s would be safe and what it would restore, judged by the files at the last sample and by
    /// the network as it is now.
    pub(crate) fn restart_prospects(&self) -> RestartProspects {
        let interface = self.setup.as_ref().and_then(|setup| setup.flannel_interface.as_deref());
        RestartProspects {
            restartable: if network_obstacle(interface).is_some() {
                Err(RestartObjection::NoNetwork)
            } else {
                self.restartable
            },
            restores_cni_file: self.has_lost_cni_file,
        }
    }

    /// Whether the collector has found that this server is the only one.
    pub(crate) fn is_sole_server(&self) -> bool {
        self.restartable.is_ok_and(|facts| !facts.has_peers)
    }

    /// One message for each thing that the last sample could not read.
    pub fn unseen(&self) -> &[String] {
        &self.read_errors
    }

    /// Whether the last sample should be repeated shortly, because it may lack k3s's fatal log line. This happens when
    /// systemd has reported a start or exit of k3s that the collector's report does not show yet.
    ///
    /// Also true after an exit if the collector's report is rejected or systemd's journal is unreadable. Always false
    /// without a collector, and once the report has lagged for 20 s.
    pub fn is_behind(&self) -> bool {
        self.is_awaiting_collector
    }

    /// Takes one health sample of k3s. The `current_run` callback returns the unit's current run. It is called before
    /// and after probing, to detect a restart in between.
    pub(crate) async fn take_sample(&mut self, current_run: impl Fn() -> Option<UnitRun>) -> Sample {
        let run_before = current_run();
        let mut root_facts = self.read_root_facts().await;
        self.retarget_probes(&root_facts.details);
        let clock_synchronised = self.clock_prober.as_mut().and_then(ClockSyncProber::poll_synchronised);

        let this = &*self;
        let timeout = this.settings.limit;
        let api = async |path: &str| match this.settings.role {
            NodeRole::Server => request::probe_https(&this.api, &this.identity, path, timeout).await,
            NodeRole::Agent => Probe::Off,
        };
        let ping = async || match &this.supervisor {
            Some(supervisor) => Box::pin(supervisor.ping(&this.identity, timeout)).await,
            None => api("/ping").await,
        };
        let readiness = async || match this.settings.role {
            NodeRole::Server => request::probe_readyz(&this.api, &this.identity, this.settings.readyz_timeout()).await,
            NodeRole::Agent => Probe::Off,
        };
        // The API probes share one connection and use it in this order.
        let (
            ping,
            livez,
            readyz,
            (api_query, status),
            kubelet,
            kube_proxy,
            others,
            derived_others,
            direct_answer,
            former_nodes,
        ) = tokio::join!(
            ping(),
            api(LIVEZ_PATH),
            readiness(),
            this.query_api(&this.api),
            request::probe_http(this.kubelet.as_ref(), "/healthz", timeout),
            request::probe_http(this.kube_proxy.as_ref(), "/livez", timeout),
            this.probe_other_servers(),
            this.probe_derived_servers(),
            this.query_servers_directly(&root_facts.details.servers),
            this.query_former_nodes(),
        );
        self.former_nodes = former_nodes;

        let run_after = current_run();
        let is_same_run = run_before.map(|unit| unit.run) == run_after.map(|unit| unit.run);
        if self.is_report_outdated(&root_facts, run_after) {
            root_facts = self.read_root_facts().await;
        }
        self.is_awaiting_collector = self.should_wait_for_collector(&root_facts, run_after);
        if let Some(killed) = [run_after, run_before].into_iter().flatten().find(|unit| unit.killed) {
            self.last_killed_run = Some(killed.run.invocation);
        }

        let RootFacts { files, fatal, mut details, .. } = root_facts;
        let mut certificates = files.certificates;
        if let Ok(identity) = &self.identity {
            certificates.extend(identity.authorities.iter().cloned());
        }
        certificates.extend(self.api.server_certificate());
        let ca_start = self.identity.as_ref().ok().and_then(|identity| identity.ca_not_before);

        let unix = clock::since_unix_epoch().as_secs();
        let any_probe_fails = [&ping, &livez, &readyz, &kubelet, &kube_proxy].into_iter().any(Probe::fails);
        self.should_probe_other_servers =
            any_probe_fails || certificates.iter().any(|leaf| !leaf.is_ca && leaf.not_after <= unix + RENEWAL_SECONDS);

        self.network.update(&details, status.as_ref());
        let conditions = status.map(|status| status.conditions);
        self.fingerprint = details.fingerprint.take();
        self.other_unit = details.other_unit.take();
        self.config_mistakes = details.mistakes.take();
        let logged_by = details.run.as_deref().and_then(parse_invocation_id);
        if logged_by == self.last_killed_run {
            details.log.last_error = None;
        }

        self.read_errors = [files.unseen, details.unseen].concat();
        self.read_errors.extend(api_query.as_ref().and_then(|query| self.query_problem(query)));
        let mismatches =
            self.setup.as_ref().zip(self.config.as_ref()).map(|(setup, config)| setup.describe_mismatches(config));
        self.read_errors.extend(direct_answer.clone().and_then(Result::err));

        let at = clock::now();
        let sampled_run = if is_same_run { run_after } else { None };
        let run = sampled_run.map(|unit| unit.run);
        let is_report_current = logged_by == run.map(|run| run.invocation);

        let flannel_setup = if is_report_current { details.flannel } else { None };
        let invalid_file = self.config_mistakes.iter().flatten().find_map(|mistake| match mistake {
            ConfigMistake::Invalid { file, .. } => Some(file.as_str()),
            ConfigMistake::UnknownKey { .. } => None,
        });
        let lost_link =
            flannel_setup.and_then(|flannel_setup| self.flannel_links.find_lost_link(at, &flannel_setup, invalid_file));

        let sample = Sample {
            at,
            run,
            age: sampled_run.and_then(|unit| unit.age),
            ping,
            livez,
            readyz,
            kubelet,
            kube_proxy,
            node_ready: conditions.as_deref().and_then(node::is_ready),
            certificates,
            certificates_start: details.certificates_start.max(ca_start),
            empty_files: files.empty_files,
            keys_seen: files.keys_seen,
            mounts: files.mounts,
            clock_synchronised,
            unix,
            fatal: fatal.filter(|fatal| Some(fatal.run) != self.last_killed_run),
            others: count_probed_and_failing(&others),
            own_address: match &self.derived_servers {
                Some(servers) => servers.own_address,
                None => others.iter().find_map(|(server, _)| source_address(server.ip())),
            },
            other_answers: others,
            derived_others,
            address_conflict: details.etcd_address.and_then(AddressConflict::find),
            node_name: self.settings.node.clone(),
            log: logged_by.map(|run| (run, details.log)),
            api_query,
            mismatches: mismatches.unwrap_or_default(),
            empty_password: details.empty_password,
            has_tombstone: details.has_tombstone,
            conditions,
            levels: details.disks.map(|disks| self.trends.add_readings(at, [disks, details.memory_and_pids].concat())),
            runtime: if is_report_current { details.runtime } else { None },
            lost_link,
            etcd: details.etcd,
            ..Sample::default()
        };
        self.should_probe_other_servers |= sample.node_ready == Some(false) || sample.has_failing_component();
        self.should_probe_other_servers |= sample.lost_link.is_some();

        let is_reported = details.setup.is_some() && is_report_current;
        self.restartable = if is_reported {
            details.restartable.ok_or(RestartObjection::Edited)
        } else {
            Err(RestartObjection::Unseen)
        };
        self.has_lost_cni_file = is_reported && details.has_lost_cni_file;
        self.is_api_ready = matches!(sample.readiness_probe(), Some(Probe::Status { code: 200 | 404, .. }));
        Sample { cut_off: self.detect_cut_off(&sample, direct_answer.and_then(Result::ok)), ..sample }
    }

    /// A message for the operator if the API query could not be made, or if the request for the Node object got a 4xx
    /// status.
    fn query_problem(&self, query: &Probe) -> Option<String> {
        match query {
            Probe::Unable(why) => Some(format!("the node's API access: {why}")),
            Probe::Status { code: code @ 400..500, .. } if self.settings.node.is_some() => {
                Some(format!("the node's Ready condition: the API server returns HTTP {code}"))
            }
            _ => None,
        }
    }

    /// Probes `/readyz` on the other nodes' API servers, if the last sample called for that.
    async fn probe_other_servers(&self) -> Vec<(SocketAddr, Probe)> {
        if !self.should_probe_other_servers {
            return Vec::new();
        }
        let timeout = self.settings.readyz_timeout();
        let queries = self.other_servers.iter().map(|other| request::probe_readyz(other, &self.identity, timeout));
        let answers = join_all(queries).await;
        self.settings.others.iter().copied().zip(answers).collect()
    }

    /// The same for the derived servers. Each has the result [`Probe::Off`] if it was not asked.
    async fn probe_derived_servers(&self) -> Option<Vec<(SocketAddr, Probe)>> {
        let ask = async |address: SocketAddr| {
            if !self.should_probe_other_servers {
                return (address, Probe::Off);
            }
            let server = Endpoint::new(address, None, self.settings.shared_connection_wait());
            (address, request::probe_readyz(&server, &self.identity, self.settings.readyz_timeout()).await)
        };
        let queries: Vec<_> = self.derived_servers.as_ref()?.others.iter().map(|other| Box::pin(ask(*other))).collect();
        Some(join_all(queries).await)
    }

    /// Asks this server and its `others` which cluster they belong to. Returns `None` without `others` or a CA.
    pub(crate) async fn ask_peers(&self) -> Option<peers::PeerRound> {
        if self.other_servers.is_empty() {
            return None;
        }
        let identity = self.identity.as_ref().ok()?;
        Some(peers::PeerRound::query_servers(&self.api, &self.other_servers, identity).await)
    }

    /// Whether the collector's facts lag, and have done so for less than [`COLLECTOR_WAIT`].
    fn should_wait_for_collector(&mut self, root_facts: &RootFacts, unit: Option<UnitRun>) -> bool {
        let now = clock::now();
        if self.is_report_outdated(root_facts, unit) {
            return now.saturating_since(*self.report_lags_since.get_or_insert(now)) < COLLECTOR_WAIT;
        }

        if root_facts.journal {
            self.report_lags_since = None;
        }
        false
    }

    /// Whether the collector's facts (`root`) are out of date compared with systemd's view of k3s (`unit`). They are if
    /// they show another invocation or state, or if k3s has exited and they lack its log. Always false if k3s was
    /// killed, because it then logs no fatal line to wait for.
    fn is_report_outdated(&self, root: &RootFacts, unit: Option<UnitRun>) -> bool {
        let Some(unit) = unit.filter(|unit| !unit.killed) else { return false };
        let expected = SeenRun { invocation: unit.run.invocation, goes_on: unit.age.is_some() };
        let is_journal_unreadable = self.has_collector && !root.journal;
        if is_journal_unreadable {
            return !expected.goes_on;
        }

        match root.run {
            Some(run) => run != expected,
            // The collector started after k3s had exited and never saw an invocation, so there is nothing to wait for.
            None => false,
        }
    }

    /// Returns the facts in the collector's report. Without a usable report, reads the k3s files that this process may
    /// read. Also reloads the probes' CA and credential. On a timeout, those keep their old values.
    async fn read_root_facts(&mut self) -> RootFacts {
        // Tests wait longer, so that a slow disk does not fail them.
        let wait = if cfg!(test) { Duration::from_secs(10) } else { K3sSettings::FILES_WAIT };
        let Some(read) = self.file_reader.run_with_timeout(wait, SampleFileReader::read).await else {
            let files = FileFacts::timed_out(K3sSettings::FILES_WAIT);
            self.unreadable_sources.insert(FactSource::Files, files.unseen.concat());
            return RootFacts { files, ..RootFacts::default() };
        };

        self.identity = read.identity;
        self.unreadable_sources = read.unreadable;
        read.root
    }
}

/// Counts the other servers that were probed, and those that fail, for [`Sample::others`]. A server that cannot be
/// verified is in neither count.
fn count_probed_and_failing(answers: &[(SocketAddr, Probe)]) -> (u32, u32) {
    let judged = answers.iter().filter(|(_, probe)| probe.answers() || probe.fails());
    judged.fold((0, 0), |(asked, failing), (_, probe)| (asked + 1, failing + u32::from(probe.fails())))
}

/// The API server, kubelet and kube-proxy of this node.
fn local_endpoints(settings: &K3sSettings) -> (Endpoint, Option<Endpoint>, Option<Endpoint>) {
    let listeners = settings.listener_uid.map(ListenerLookup::expecting_uid);
    let endpoint = |address| Endpoint::new(address, listeners.clone(), settings.shared_connection_wait());
    (endpoint(settings.address), settings.kubelet.map(endpoint), settings.kube_proxy.map(endpoint))
}

/// The address from which this host reaches `destination`. No packet is sent.
pub(crate) fn source_address(destination: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;

    socket.connect((destination, 1)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
