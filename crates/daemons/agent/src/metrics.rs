//! Metrics of an agent.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::agent::AgentEvent;
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, Timestamp};
use zeta_bft_k3s::Sample;
use zeta_bft_k3s::advice::conditions::PROBLEM_CONDITIONS;
use zeta_bft_k3s::advice::pods::{PodFault, PodReport};
use zeta_bft_k3s::probes::node;
use zeta_bft_k3s::probes::sample::check::HealthCheck;
use zeta_bft_k3s::settings::discovery::eviction::usage::EvictionResource;
use zeta_bft_net::exposition::{Exposition, into_exposition};
use zeta_bft_net::grpc::tls::{HandshakeOutcome, TlsMaterial};
use zeta_bft_net::metrics::committee::{CommitteeMetrics, MetricHelpTexts};
use zeta_bft_net::metrics::{FixedFamily, FloatGauge, new_registry, register, unix_seconds};
use zeta_bft_published::warnings::WarningBoard;

/// An agent's metrics. Clones share the values.
#[derive(Clone, Debug)]
pub struct AgentMetrics {
    exposition: Exposition,
    committee: CommitteeMetrics,
    peer_progress: FixedFamily<FloatGauge, 1>,
    overload_score: Gauge,
    k3s_probe: FixedFamily<Gauge, 2>,
    k3s_workloads: FixedFamily<Gauge, 2>,
    k3s_pods: FixedFamily<Gauge, 1>,
    k3s_warnings: FixedFamily<Gauge, 2>,
    k3s_condition: FixedFamily<Gauge, 2>,
    k3s_headroom: FixedFamily<FloatGauge, 2>,
    tls_handshakes: FixedFamily<Counter, 1>,
    certificate_expiry: FixedFamily<FloatGauge, 1>,
}

impl AgentMetrics {
    /// Registers every series with its initial value. `isolation` says whether each wrapper and agent has its own user.
    pub fn new(policy: &Policy, personas: &[PersonaId], isolation: bool) -> Self {
        let mut registry = new_registry();
        let help_texts = MetricHelpTexts {
            subject_state: "1 for the subject's repair state as last published by the warden, 0 for all others",
            verdict: "1 for this agent's own verdict on the subject, 0 for all others",
            votes: "Votes signed",
        };
        let committee = CommitteeMetrics::new(&mut registry, policy, personas, isolation, &help_texts);
        for subject in policy.subjects.keys() {
            committee.verdict.set([subject.as_str(), Verdict::Unknown.as_str()], 1);
        }

        let help = "Unix time at which the persona's last successful tick ended, as seen by this agent";
        let peer_progress = FixedFamily::with_label(
            &mut registry,
            "zeta_bft_peer_last_progress_timestamp_seconds",
            help,
            "persona",
            personas,
        );
        let help = "This agent's overload score: 0 is healthy, and each point lengthens its timeouts";
        let self_health = register(&mut registry, "zeta_bft_self_health_score", help, Gauge::default());

        let k3s = policy.subjects.iter().filter(|(_, subject)| subject.kind == SubjectKind::K3s);
        let k3s: Vec<_> = k3s.map(|(name, _)| name.as_str()).collect();
        // Registers a gauge for each k3s and label value. It is -1 until the first sample.
        let unknown_gauges = |registry: &mut _, name, help, label, values: &[&str]| {
            let gauges = FixedFamily::<Gauge, 2>::per_subject(registry, name, help, &k3s, label, values);
            for subject in &k3s {
                values.iter().for_each(|value| gauges.set([subject, value], -1));
            }
            gauges
        };

        let help = "Result of this agent's last k3s probe: 1 passed, 0 failed, -1 unknown";
        let checks: Vec<_> = HealthCheck::ALL.iter().map(|check| check.as_str()).collect();
        let k3s_probe = unknown_gauges(&mut registry, "zeta_bft_k3s_probe", help, "check", &checks);

        let help = "This agent's warnings about the k3s node, by cause; -1 if unknown";
        let causes: Vec<_> = Cause::subject_warnings().map(Cause::as_str).collect();
        let k3s_warnings = unknown_gauges(&mut registry, "zeta_bft_k3s_warnings", help, "cause", &causes);

        let help = "A condition of the Node object that reports a problem: 1 true, 0 false, -1 unknown";
        let conditions = PROBLEM_CONDITIONS.map(|(kind, _)| kind);
        let k3s_condition =
            unknown_gauges(&mut registry, "zeta_bft_k3s_node_condition", help, "condition", &conditions);

        let help = "Lowest free share of a resource above the kubelet's eviction threshold; -1 if it is not measured";
        let k3s_headroom = FixedFamily::per_subject(
            &mut registry,
            "zeta_bft_k3s_eviction_headroom_ratio",
            help,
            &k3s,
            "resource",
            EvictionResource::ALL,
        );

        let help = "Workloads with failing pods on this node, by fault; -1 if unknown or not watched";
        let faults: Vec<_> = PodFault::ALL.iter().map(|fault| fault.as_str()).collect();
        let k3s_workloads = unknown_gauges(&mut registry, "zeta_bft_k3s_failing_workloads", help, "fault", &faults);
        let help = "Pods on this node that this agent watches; -1 if none are watched or a namespace cannot be read";
        let k3s_pods: FixedFamily<Gauge, 1> =
            FixedFamily::with_label(&mut registry, "zeta_bft_k3s_pods_watched", help, "subject", &k3s);

        for name in k3s {
            k3s_pods.set([name], -1);
            EvictionResource::ALL.iter().for_each(|resource| k3s_headroom.set_float([name, resource.as_str()], -1.0));
        }

        let help = "Incoming TLS handshakes, by outcome";
        let outcomes = HandshakeOutcome::ALL.iter().map(|outcome| [outcome.as_str()]);
        let tls_handshakes = FixedFamily::new(&mut registry, "zeta_bft_tls_handshakes", help, ["result"], outcomes);
        let help = "Unix time at which this agent's TLS certificate or the CA certificate expires; 0 if there is no usable \
             certificate";
        let tls_end = FixedFamily::with_label(
            &mut registry,
            "zeta_bft_tls_certificate_end_timestamp_seconds",
            help,
            "certificate",
            &["own", "ca"],
        );
        let exposition = into_exposition(registry);
        Self {
            exposition,
            committee,
            peer_progress,
            overload_score: self_health,
            k3s_probe,
            k3s_workloads,
            k3s_pods,
            k3s_warnings,
            k3s_condition,
            k3s_headroom,
            tls_handshakes,
            certificate_expiry: tls_end,
        }
    }

    pub fn exposition(&self) -> Exposition {
        self.exposition.clone()
    }

    /// Updates the metrics for an event from the core.
    pub fn on_event(&self, event: &AgentEvent) {
        match event {
            AgentEvent::Rejected { reason, .. } => self.committee.count_rejection(*reason),
            AgentEvent::VerdictChanged(attestation) => {
                for verdict in Verdict::ALL {
                    let value = (*verdict == attestation.verdict).into();
                    self.committee.verdict.set([attestation.subject.as_str(), verdict.as_str()], value);
                }
            }
            AgentEvent::Voted { subject, kind, .. } => self.committee.votes.increment([subject.as_str(), kind]),
            AgentEvent::Equivocated { persona, .. } => self.committee.equivocations.increment([persona.as_str()]),
            AgentEvent::EpisodeChanged { subject, state } => {
                self.committee.set_subject_state(subject.as_str(), Some(*state));
            }
            AgentEvent::SessionOpened | AgentEvent::Abstains { .. } => {}
        }
    }

    /// Records a heartbeat received just now from a persona's agent.
    pub(crate) fn record_peer_heartbeat(&self, persona: &PersonaId) {
        self.committee
            .peer_heartbeat
            .set_float([persona.as_str()], zeta_bft_host::clock::since_unix_epoch().as_secs_f64());
    }

    /// Records when a persona's last successful tick ended.
    pub(crate) fn record_peer_progress(&self, persona: &PersonaId, at: Timestamp) {
        self.peer_progress.set_float([persona.as_str()], unix_seconds(at));
    }

    /// Records a k3s sample's probe results, node conditions and lowest disk headroom. An unknown value is -1.
    pub(crate) fn record_k3s_sample(&self, subject: &SubjectName, sample: &Sample) {
        for check in HealthCheck::ALL {
            let value = sample.passes(*check).map_or(-1, i64::from);
            self.k3s_probe.set([subject.as_str(), check.as_str()], value);
        }

        for (kind, _) in PROBLEM_CONDITIONS {
            let status =
                sample.conditions.as_deref().and_then(|conditions| node::find_condition(conditions, kind)?.status);
            self.k3s_condition.set([subject.as_str(), kind], status.map_or(-1, i64::from));
        }

        for &resource in EvictionResource::ALL {
            let levels = sample.levels.iter().flatten().filter(|level| level.usage.resource == resource);
            let lowest = levels.map(|level| level.usage.headroom_ratio()).reduce(f64::min);
            self.k3s_headroom.set_float([subject.as_str(), resource.as_str()], lowest.unwrap_or(-1.0));
        }
    }

    /// Records how many warnings `board` has of each cause, or -1 if that is unknown.
    pub(crate) fn record_k3s_warnings(&self, subject: &SubjectName, board: &WarningBoard) {
        for cause in Cause::subject_warnings() {
            let count = board.count(cause).and_then(|count| count.try_into().ok());
            self.k3s_warnings.set([subject.as_str(), cause.as_str()], count.unwrap_or(-1));
        }
    }

    /// Records the number of failing workloads for each fault, and the number of watched pods. An unknown count is -1.
    pub(crate) fn record_pod_report(&self, subject: &SubjectName, report: Option<&PodReport>) {
        let to_gauge_value = |count: Option<usize>| count.and_then(|count| i64::try_from(count).ok()).unwrap_or(-1);
        for &fault in PodFault::ALL {
            let count = report.and_then(|report| report.count_failing_workloads(fault));
            self.k3s_workloads.set([subject.as_str(), fault.as_str()], to_gauge_value(count));
        }
        let complete_report = report.filter(|report| report.is_complete);
        self.k3s_pods.set([subject.as_str()], to_gauge_value(complete_report.map(|report| report.watched_pod_count)));
    }

    pub(crate) fn count_tls_handshake(&self, outcome: HandshakeOutcome) {
        self.tls_handshakes.increment([outcome.as_str()]);
    }

    /// Records the expiry of the certificates in use, or 0 if there are none.
    pub(crate) fn record_certificate_expiry(&self, material: Option<&TlsMaterial>) {
        let own_end = material.map_or(0, |material| material.own_end());
        let ca_end = material.map_or(0, |material| material.ca_end());
        for (certificate, end) in [("own", own_end), ("ca", ca_end)] {
            self.certificate_expiry.set_float([certificate], std::time::Duration::from_secs(end).as_secs_f64());
        }
    }

    /// Records this agent's overload score.
    pub(crate) fn set_overload_score(&self, score: u32) {
        self.overload_score.set(score.into());
    }
}
