//! Samples k3s periodically and for each challenge, and passes each classified sample to the protocol core.
//!
//! * A sample is taken every [`crate::settings::K3sSettings::interval`], when the unit's state changes, and when a
//!   challenge arrives. A challenge is answered from the sample that it triggered.
//! * When the unit's state changes, the last sample is reclassified at once, so that no vote is based on an outdated
//!   state.
//! * After a suspend, earlier samples are discarded and the grace period starts again, because k3s needs time to
//!   recover.
//! * Facts that only root can read come from the collector. If its report lags behind systemd, the sample counts as
//!   unknown and is repeated soon.

mod warnings;

use crate::advice::changes::ChangeSummary;
use crate::advice::changes::record::StabilityRecord;
use crate::advice::credential::CredentialMonitor;
use crate::advice::dns as dns_advice;
use crate::advice::nodes::NodeWatch;
use crate::advice::observation::Observation;
use crate::advice::peers::PeerMonitor;
use crate::advice::pods::{PodReportFile, PodWatcher, SandboxHealth};
use crate::advice::renamed::RenameMonitor;
use crate::advice::server_list::ServerListWatch;
use crate::advice::tunnels::TunnelMonitor;
use crate::advice::unreadable::UnreadableSources;
use crate::collector::report::CollectedFile;
use crate::decision::classify::{Finding, ObservedUnit};
use crate::decision::{Decision, DecisionInput, K3sDecider, causes, restart_trial};
use crate::probes::peers::{self, MembershipWatch};
use crate::probes::pod_network;
use crate::probes::sample::Sample;
use crate::probes::server_wait::ServerRestartWait;
use crate::probes::service::{self, ServiceRound};
use crate::probes::{ApiTarget, K3sObserver, NodeExperience, UnitRun};
use crate::settings::config::K3sConfig;
use crate::settings::pods::PodSettings;
use crate::settings::{ApiCredential, NodeRole, SettingsError};
use std::mem::{Discriminant, discriminant};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};
use zeta_bft_backend::starvation::{ProcessCondition, ServiceProcesses, StarvationDetector};
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_core::protocol::cpu::SilenceExcuse;
use zeta_bft_core::protocol::evidence::{Activity, ExitZero, FaultClass, LastExit, ServiceReading, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, Nonce, SubjectName, Timestamp};
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::LookView;
use zeta_bft_host::clock;
use zeta_bft_published::warnings::WarningBoard;

/// Delay before an incomplete sample is retried, and the maximum number of consecutive retries.
const RETRY_DELAY: Duration = Duration::from_millis(300);
const MAX_RETRIES: u32 = 8;

/// What a [`K3sSampler`] needs from the agent that runs it.
pub trait SamplerHost: Clone {
    /// The latest state of k3s's unit, if systemd has reported one.
    fn unit(&self) -> Option<UnitState>;
    /// Completes when the unit's state may have changed. Cancel safe.
    fn unit_changed(&mut self) -> impl Future<Output = ()> + Send;
    /// Passes a classified sample to the protocol core.
    fn report(&self, reading: ServiceReading, challenge: Option<Nonce>) -> impl Future<Output = ()> + Send;
    /// Stores what `zeta-bft explain` shows for the sample taken `at`.
    fn show(&self, at: Timestamp, observation: Observation);
    /// Tells the runbook voter which built-in rule matched, if any, and whether `run` itself has failed.
    fn diagnose(&self, run: Incarnation, rule: Option<&str>, has_failed: bool);
    /// Updates the metrics from a new sample.
    fn measure(&self, sample: &Sample);
    /// The store to which warnings about the node are reported.
    fn board(&self) -> &WarningBoard;
}

/// Samples one k3s subject.
pub struct K3sSampler {
    subject: SubjectName,
    exit_zero: ExitZero,
    observer: K3sObserver,
    decider: K3sDecider,
    credential: CredentialMonitor,
    starvation: StarvationDetector,
    stability_record: Option<StabilityRecord>,
    /// What the agent has learnt about this node. It survives a restart of the agent only in a stability record.
    experience: NodeExperience,
    service_monitor: service::ServiceMonitor,
    service_rounds: watch::Sender<Option<ServiceRound>>,
    membership: MembershipWatch,
    peers: PeerMonitor,
    /// `None` on a worker, and if `others` or a fleet says which servers there are.
    server_list: Option<ServerListWatch>,
    server_wait: ServerRestartWait,
    tunnels: TunnelMonitor,
    nodes: NodeWatch,
    dns: dns_advice::DnsWatch,
    pod_network: pod_network::PodNetworkWatch,
    renames: RenameMonitor,
    unreadable: UnreadableSources,
    /// Tells the Service's prober where and how to connect, and the pod watcher whether the API server is ready.
    api_target: watch::Sender<Option<ApiTarget>>,
    sandboxes: watch::Sender<SandboxHealth>,
    sample_interval: Duration,
    config: K3sConfig,
    has_credential: bool,
    /// The last known status of that condition of the Node.
    has_disk_pressure: bool,
    unit: Option<UnitState>,
    /// When the unit entered its current state.
    unit_state_since: Timestamp,
    last_sample: Option<Sample>,
    suspend: SuspendWatch,
    /// When the node last resumed from suspend.
    resumed_at: Option<Timestamp>,
    /// The rule and class of the last finding that was logged, and whether it was withheld.
    last_logged_finding: Option<(String, Option<FaultClass>, bool)>,
}

impl K3sSampler {
    /// Creates a sampler. `collector` is the collector's report file, if any. `record` tracks changes to k3s's setup,
    /// and works only with a collector.
    pub fn new(
        subject: SubjectName,
        exit_zero: ExitZero,
        config: &K3sConfig,
        collector: Option<CollectedFile>,
        record: Option<StabilityRecord>,
        restart_policy: restart_trial::TrialRestartPolicy,
    ) -> Result<Self, SettingsError> {
        let settings = config.observer();
        Ok(Self {
            subject,
            exit_zero,
            sample_interval: settings.interval,
            config: config.clone(),
            has_credential: config.credential != ApiCredential::Nobody,
            has_disk_pressure: false,
            // Only the collector reads the log.
            sandboxes: watch::Sender::new(if collector.is_some() {
                SandboxHealth::Unknown
            } else {
                SandboxHealth::NoFailures
            }),
            observer: K3sObserver::start(settings, collector, Some(config.clone()))?,
            decider: K3sDecider::new(config, restart_policy),
            credential: CredentialMonitor::new(config),
            starvation: StarvationDetector::default(),
            experience: record.as_ref().map(StabilityRecord::experience).unwrap_or_default(),
            stability_record: record,
            service_monitor: service::ServiceMonitor::new(config.grace),
            service_rounds: watch::Sender::new(None),
            membership: MembershipWatch::default(),
            peers: PeerMonitor::new(config.role == NodeRole::Server && !config.others.is_empty()),
            server_list: (config.role == NodeRole::Server && config.others.is_empty() && !restart_policy.has_fleet)
                .then(ServerListWatch::default),
            server_wait: ServerRestartWait::default(),
            tunnels: TunnelMonitor::new(config),
            nodes: NodeWatch::default(),
            dns: dns_advice::DnsWatch::default(),
            pod_network: pod_network::PodNetworkWatch::new(config),
            renames: RenameMonitor::default(),
            unreadable: UnreadableSources::new(config.grace),
            api_target: watch::Sender::new(None),
            unit: None,
            unit_state_since: clock::now(),
            last_sample: None,
            suspend: SuspendWatch::begin(),
            resumed_at: None,
            last_logged_finding: None,
        })
    }

    /// A watcher for this node's pods. `report` is the pod reader's file, if there is a reader.
    pub fn pod_watcher(&self, settings: PodSettings, report: Option<PodReportFile>) -> PodWatcher {
        let mut watcher = PodWatcher::new(settings, report, self.api_target.subscribe(), self.sandboxes.subscribe());
        watcher.coredns = self.dns.coredns.clone();
        watcher
    }

    /// Samples until `challenges` is closed. Each challenge triggers a sample at once.
    pub async fn run(mut self, mut agent: impl SamplerHost, mut challenges: mpsc::Receiver<Nonce>) {
        let mut ticks = interval(self.sample_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut retries = 0;

        let mut prober = JoinSet::new();
        if self.has_credential {
            prober.spawn(service::prober::run(self.api_target.subscribe(), self.service_rounds.clone()));
        }

        loop {
            let mut challenge = None;
            let should_retry = (1..=MAX_RETRIES).contains(&retries);
            tokio::select! {
                biased;
                received = challenges.recv() => match received {
                    Some(nonce) => challenge = Some(nonce),
                    None => return,
                },
                () = agent.unit_changed() => {
                    if !self.refresh_unit(&agent) {
                        continue;
                    }
                    retries = 0;
                    self.reclassify(&agent).await;
                }
                () = tokio::time::sleep(RETRY_DELAY), if should_retry => {}
                _ = ticks.tick() => retries = 0,
            }

            self.refresh_unit(&agent);
            // Box this 40 KiB future. Otherwise it would be stored inline in its callers' futures, and take up stack in
            // every agent, even on a node without k3s.
            let Some(is_complete) = Box::pin(self.sample_and_report(&mut agent, &mut challenges, challenge)).await
            else {
                return;
            };
            retries = if is_complete { 0 } else { retries + 1 };
        }
    }

    /// Takes one sample. Returns whether it is complete: k3s did not restart meanwhile, and the collector's report was
    /// current. Returns `None` if `challenges` was closed.
    ///
    /// If the warden sends a challenge, the sample in progress is abandoned and a new one starts. The answer needs a
    /// fresh sample, and there is no time to finish both. Sampling also starts again if the unit's state changes,
    /// because a sample that spans two states is unusable. Without that, a crash-looping k3s whose probes time out
    /// would never be classified.
    async fn sample_and_report(
        &mut self,
        agent: &mut impl SamplerHost,
        challenges: &mut mpsc::Receiver<Nonce>,
        mut challenge: Option<Nonce>,
    ) -> Option<bool> {
        let unit_source = agent.clone();
        self.observer.node_names.clone_from(&self.experience.nodes);
        let (mut sample, peers) = loop {
            if self.refresh_unit(agent) {
                self.reclassify(agent).await;
            }
            self.detect_resume();
            let initial_phase = unit_phase(self.unit);
            let resumed = self.resumed_at;
            let has_time_for_peers = challenge.is_none();
            let sampling = pin!(async {
                let sample = self.observer.take_sample(|| to_unit_run(unit_source.unit()?, resumed)).await;
                let peers = if has_time_for_peers && self.membership.is_round_due(&sample) {
                    self.observer.ask_peers().await
                } else {
                    None
                };
                (sample, peers)
            });
            tokio::select! {
                biased;
                received = challenges.recv() => challenge = Some(received?),
                sample = sampling => break sample,
                () = wait_for_phase_change(agent, initial_phase) => {}
            }
        };

        self.add_process_condition(&mut sample).await;
        self.add_cluster_state(&mut sample, peers.as_ref());
        let round = self.service_rounds.borrow().clone();
        let outage = self.service_monitor.record_round(&sample, round, &mut self.experience);
        sample.service_outage = if self.has_credential { outage } else { None };
        self.probe_pod_network(&mut sample);
        self.observer.should_probe_other_servers |= sample.service_outage.is_some() || !sample.host_faults.is_empty();
        self.derive_other_servers(sample.at);

        self.refresh_unit(agent);
        // Clearing `run` marks the sample as unusable. If the machine was suspended, part of the sample may be stale.
        // If the collector's report lags, the sample may lack k3s's fatal log line, which decides whether a restart can
        // help.
        if self.detect_resume() || self.observer.is_behind() {
            sample.run = None;
        }

        let loaded_expiry = self.observer.api_target().identity.map(|identity| identity.certificate_expiry);
        self.credential.note_sample(&sample, self.unit.as_ref(), loaded_expiry);
        let finding = self.classify_and_report(agent, &sample, challenge).await;
        if let (Some(finding), Some(unit)) = (finding, self.unit) {
            self.decider.record_sample(&finding, &sample, &unit);
        }

        self.publish_warnings(agent.board(), &sample);
        if let Some(save) =
            self.stability_record.as_mut().and_then(|record| record.take_pending_write(&self.experience))
        {
            tokio::task::spawn_blocking(save);
        }
        self.api_target.send_replace(Some(self.observer.api_target()));
        agent.measure(&sample);

        let is_complete = sample.run.is_some();
        self.last_sample = Some(sample);
        Some(is_complete)
    }

    /// Adds to `sample` what this and earlier samples show of the other servers.
    fn add_cluster_state(&mut self, sample: &mut Sample, round: Option<&peers::PeerRound>) {
        if let Some(round) = round {
            self.membership.record_round(sample, round, &mut self.experience.peers);
            if self.membership.split.is_none() {
                self.peers.note_round(sample.at, round, &self.experience.peers);
            }
        }

        sample.split = self.membership.split;
        sample.awaits_server =
            self.config.role == NodeRole::Agent && self.server_wait.record_sample(sample, self.config.grace);
    }

    /// Keeps the cluster's list of its servers up to date, and gives it to the observer.
    fn derive_other_servers(&mut self, now: Timestamp) {
        let Some(watch) = &mut self.server_list else { return };
        let is_urgent = self.observer.should_probe_other_servers;

        if self.has_credential && (is_urgent || !self.observer.is_sole_server()) {
            watch.poll(now, self.observer.api_target(), is_urgent, &mut self.experience.servers);
        }
        self.observer.derived_servers.clone_from(&self.experience.servers);
    }

    /// Polls the cluster's DNS, unless the operator ignores that rule, and adds the host's network faults to `sample`.
    fn probe_pod_network(&mut self, sample: &mut Sample) {
        let facts = &self.observer.network;
        self.dns.poll(sample.at, facts, &self.config.ignored, &mut self.experience);
        self.pod_network.add_host_faults(
            sample,
            facts,
            self.dns.reading.as_ref(),
            self.decider.rule_table(),
            &mut self.experience,
        );
    }

    /// If a probe timed out, adds to `sample` whether k3s was kept from running, and why. For other samples, this does
    /// not read `/proc`.
    async fn add_process_condition(&mut self, sample: &mut Sample) {
        let Some(main_pid) = self.unit.and_then(|unit| unit.main_pid).filter(|_| sample.has_timed_out_probe()) else {
            self.starvation = StarvationDetector::default();
            return;
        };

        match self.starvation.observe(ServiceProcesses::Main(main_pid)).await {
            ProcessCondition::CouldNotRun(kept) => sample.starved = Some(kept),
            ProcessCondition::Stuck => sample.starved = Some(SilenceExcuse::Blocked),
            ProcessCondition::Stopped => sample.is_stopped = true,
            ProcessCondition::Running => {}
        }
    }

    /// Reads the unit's current state. Returns whether it changed.
    fn refresh_unit(&mut self, agent: &impl SamplerHost) -> bool {
        let current = agent.unit();
        if unit_phase(current) != unit_phase(self.unit) {
            self.unit_state_since = clock::now();
        }
        if let Some(unit) = &current {
            self.decider.follow_unit(unit);
        }

        let has_changed = self.unit != current;
        self.unit = current;
        has_changed
    }

    /// Returns whether the node was suspended since the last call, and if so invalidates earlier samples.
    fn detect_resume(&mut self) -> bool {
        let slept = self.suspend.resumed();
        if slept {
            self.resumed_at = Some(clock::now());
            self.decider.reset_failure_streak();
            if let Some(last) = &mut self.last_sample {
                last.run = None;
            }
        }
        slept
    }

    /// Reclassifies the last sample with the unit's current state.
    async fn reclassify(&mut self, agent: &impl SamplerHost) {
        self.detect_resume();
        if let Some(sample) = self.last_sample.take() {
            self.classify_and_report(agent, &sample, None).await;
            self.last_sample = Some(sample);
        }
    }

    /// Classifies a sample and sends the result to the protocol core. `None` if the unit's state is unknown.
    async fn classify_and_report(
        &mut self,
        agent: &impl SamplerHost,
        sample: &Sample,
        challenge: Option<Nonce>,
    ) -> Option<Finding> {
        let state = self.unit?;
        let now = clock::now();
        let unit = ObservedUnit { state: &state, since: self.unit_state_since, exit_zero: self.exit_zero };
        if let (Some(record), Some(fingerprint)) = (&mut self.stability_record, &self.observer.fingerprint) {
            record.note_fingerprint(fingerprint);
        }

        let may_fail = sample.shows_failure(&state) || sample.service_outage.is_some();
        let input = DecisionInput {
            sample,
            unit,
            restart_prospects: may_fail.then(|| self.observer.restart_prospects()),
            credential_fails: self.credential.is_failing(),
            datastore_hosts: self.observer.datastore_hosts(),
            has_data_volume_changed: self
                .stability_record
                .as_ref()
                .is_some_and(StabilityRecord::has_data_volume_changed),
        };
        let Decision {
            finding,
            shown_finding: shown,
            forecast,
            reading_to_sign: reading,
            has_current_run_failed: has_failed,
        } = self.decider.decide(now, input);

        let changes = self.track_setup_changes(sample, &shown);
        self.log_if_changed(&shown);

        let dns = self.dns.reading.as_ref().and_then(dns_advice::describe_latest_query);
        let facts = describe_sample(sample)
            .into_iter()
            .chain(self.service_monitor.describe_latest_answer())
            .chain(dns)
            .collect();
        agent.show(
            sample.at,
            Observation {
                finding: finding_view(&shown, self.observer.unseen(), self.observer.other_unit.as_deref()),
                changes,
                facts,
                has_only_our_words: false,
            },
        );

        let rule = self.decider.rule_table().is_built_in(&finding.row).then_some(finding.row.as_str());
        agent.diagnose(state.incarnation, rule, has_failed);

        // A page can follow the report at once, and must have the forecast that belongs to it.
        if agent.board().set_forecast(forecast)
            && let Some(writing) = start_write(agent.board(), now)
        {
            let _ = writing.await;
        }
        agent.report(reading, challenge).await;
        Some(finding)
    }

    /// Updates the record of k3s's last stable setup. Returns what has changed since then.
    fn track_setup_changes(&mut self, sample: &Sample, finding: &Finding) -> Option<ChangeSummary> {
        let record = self.stability_record.as_mut()?;
        if let Some(fingerprint) = &self.observer.fingerprint {
            let healthy =
                finding.class.is_none() && fingerprint.run == sample.run.map(|run| run.invocation.to_string());
            record.note_health(sample.at, healthy);
        }
        record.changes_for(finding)
    }

    /// Logs the finding if it differs from the last one in its rule, its fault class or whether it may be acted on.
    /// When k3s becomes healthy, also frees the regexes that were compiled during the fault.
    fn log_if_changed(&mut self, finding: &Finding) {
        let subject = &self.subject;
        let row = &finding.row;
        let current = Some((row.clone(), finding.class, finding.withheld.is_some()));
        if self.last_logged_finding == current {
            return;
        }
        self.last_logged_finding = current;

        match finding.class {
            None => {
                info!(%subject, row, "{finding}");
                self.decider.rule_table().free_compiled_patterns();
                causes::free_compiled_patterns();
            }
            Some(_) => warn!(%subject, row, "{finding}"),
        }
    }
}

/// Writes the board in the background, if that is due.
fn start_write(board: &WarningBoard, now: Timestamp) -> Option<JoinHandle<()>> {
    let write = board.take_pending_write(now)?;
    Some(tokio::task::spawn_blocking(|| write().unwrap_or_else(|error| warn!(%error, "cannot publish the warnings"))))
}

/// Describes the Node's conditions, the state of containerd and the free resources, whether or not they show a problem.
fn describe_sample(sample: &Sample) -> Vec<String> {
    let conditions = sample.conditions.as_ref().map(|conditions| {
        format!("conditions: {}", conditions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    });
    let runtime = sample.runtime.as_ref().map(|runtime| runtime.state.to_string());
    let levels = sample.levels.iter().flatten().map(|level| level.describe().to_string());
    conditions.into_iter().chain(runtime).chain(levels).collect()
}

/// Converts a finding to the message that `explain` receives. Beside k3s's `other_unit`, any rule may match, and its
/// advice would mislead.
fn finding_view(finding: &Finding, read_errors: &[String], other_unit: Option<&str>) -> LookView {
    let says = match other_unit {
        Some(unit) if finding.class.is_some() => format!(
            "{unit} is enabled or running too, and both units need the same ports and files. If this node should not \
             have that role, run `systemctl disable --now {unit}` before anything else."
        ),
        _ => finding.says.clone(),
    };
    LookView {
        row: finding.row.clone(),
        fault_class: finding.class.map(Known),
        says,
        seen: finding.detail.clone(),
        held_back: finding.withheld.as_ref().map(ToString::to_string),
        unseen: read_errors.to_vec(),
        ..LookView::default()
    }
}

/// The parts of a unit's state that are compared to detect a change: its invocation and its kind of activity. The other
/// fields can differ between readings even if nothing has happened.
type UnitPhase = (Incarnation, Discriminant<Activity>);

fn unit_phase(unit: Option<UnitState>) -> Option<UnitPhase> {
    unit.map(|unit| (unit.incarnation, discriminant(&unit.activity)))
}

/// Waits until the unit's invocation or activity differs from `phase`.
async fn wait_for_phase_change(agent: &mut impl SamplerHost, phase: Option<UnitPhase>) {
    while unit_phase(agent.unit()) == phase {
        agent.unit_changed().await;
    }
}

/// Describes the unit's current run: its age if k3s is starting or running, and otherwise whether a signal killed it.
fn to_unit_run(unit: UnitState, resumed_at: Option<Timestamp>) -> Option<UnitRun> {
    let is_alive = matches!(unit.activity, Activity::Active | Activity::Activating);
    let age = if is_alive { run_age(&unit, resumed_at, clock::now()) } else { None };
    let killed = !is_alive && matches!(unit.last_exit, LastExit::Signal(_));
    Some(UnitRun { run: unit.incarnation, age, killed })
}

/// Time since k3s started, became ready or resumed from suspend, whichever is latest. The age is reset at readiness
/// because many components of k3s start only then, however long k3s waited for its datastore.
fn run_age(unit: &UnitState, resumed_at: Option<Timestamp>, now: Timestamp) -> Option<Duration> {
    let began = unit.active_since.or(unit.began_at)?;
    Some(now.saturating_since(resumed_at.map_or(began, |resumed_at| resumed_at.max(began))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aged(began: Option<u64>, ready: Option<u64>, resumed: Option<u64>, now: u64) -> u64 {
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        let began_at = began.map(at);
        let active_since = ready.map(at);
        let unit = UnitState { began_at, active_since, ..UnitState::never_started(Incarnation::default()) };
        run_age(&unit, resumed.map(at), at(now)).expect("it has begun").as_secs()
    }

    #[test]
    fn a_runs_age_restarts_after_a_suspend() {
        let aged = |began, resumed: Option<u64>, now| aged(Some(began), None, resumed, now);
        assert_eq!(aged(100, None, 120), 20);
        let night = 8 * 3600;
        assert_eq!(aged(100, Some(120 + night), 125 + night), 5, "it slept through the night");
        assert_eq!(aged(130 + night, Some(120 + night), 150 + night), 20, "it began after that");
        assert_eq!(aged(200, None, 100), 0);
    }

    #[test]
    fn a_slow_start_does_not_shorten_the_grace_after_readiness() {
        // Simulate a server that starts at 100 s and waits for its datastore until 690 s. Its age, which the grace
        // period is compared with, restarts from zero when it becomes ready.
        assert_eq!(aged(Some(100), None, None, 700), 600, "it is starting");
        assert_eq!(aged(Some(100), Some(690), None, 700), 10, "it is ready");
        assert_eq!(aged(None, Some(690), None, 700), 10);
    }
}
