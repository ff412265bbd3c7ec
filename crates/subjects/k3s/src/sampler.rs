//! Samples k3s periodically and for each challenge, and passes each classified sample to the protocol core.
//!
//! * A sample is taken every [`crate::settings::K3sSettings::interval`], when the unit's state changes, and when a challenge arrives. A
//!   challenge is answered from the sample that it triggered.
//! * When the unit's state changes, the last sample is reclassified at once, so that no vote is based on an outdated
//!   state.
//! * After a suspend, earlier samples are discarded and the grace period starts again, because k3s needs time to
//!   recover.
//! * Facts that only root can read come from the collector. If its report lags behind systemd, the sample counts as
//!   unknown and is repeated soon.

use crate::advice::changes::Changes;
use crate::advice::changes::record::Record;
use crate::advice::clock as clock_advice;
use crate::advice::credential::{self, Monitor};
use crate::advice::dns::{self as dns_advice, DnsPath};
use crate::advice::observation::Observation;
use crate::advice::peers::Peers;
use crate::advice::pods::{Sandboxes, Watcher};
use crate::advice::renamed::{self, Renames};
use crate::advice::tunnels::Tunnels;
use crate::advice::unreadable::Unreadable;
use crate::advice::{conditions, eviction, spare_address};
use crate::collector::report::CollectedFile;
use crate::decision::classify::{Finding, Unit};
use crate::decision::{Decider, Decision, Input, causes, restart_trial};
use crate::probes::peers::{self, Membership};
use crate::probes::sample::Sample;
use crate::probes::server_wait::ServerWait;
use crate::probes::service::{self, Round};
use crate::probes::{Experience, Observer, Source, Target, UnitRun};
use crate::probes::{dns, pod_network};
use crate::settings::config::K3sConfig;
use crate::settings::discovery::lint::Mistake;
use crate::settings::pods::PodSettings;
use crate::settings::rules::CLUSTER_DNS;
use crate::settings::{Credential, Role, SettingsError};
use std::mem::{Discriminant, discriminant};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};
use zeta_bft_backend::starvation::{Processes, Service, Starvation};
use zeta_bft_backend::suspend::SuspendWatch;
use zeta_bft_core::protocol::cpu::Kept;
use zeta_bft_core::protocol::evidence::{Activity, ExitZero, FaultClass, LastExit, ServiceReading, UnitState};
use zeta_bft_core::protocol::types::{Incarnation, Nonce, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::LookView;
use zeta_bft_host::clock;
use zeta_bft_published::warnings::Board;

/// Delay before an incomplete sample is retried, and the maximum number of consecutive retries.
const RETRY_DELAY: Duration = Duration::from_millis(300);
const MAX_RETRIES: u32 = 8;

/// What a [`Sampler`] needs from the agent that runs it.
pub trait Agent: Clone {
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
    fn board(&self) -> &Board;
}

/// Samples one k3s subject.
pub struct Sampler {
    subject: SubjectName,
    exit_zero: ExitZero,
    observer: Observer,
    decider: Decider,
    credential: Monitor,
    starvation: Starvation,
    record: Option<Record>,
    /// It outlasts this process only if there is a `record`.
    experience: Experience,
    service: service::Monitor,
    service_rounds: watch::Sender<Option<Round>>,
    membership: Membership,
    peers: Peers,
    server_wait: ServerWait,
    tunnels: Tunnels,
    dns: dns::Prober,
    dns_reading: Option<dns::Reading>,
    dns_monitor: dns_advice::Monitor,
    pod_network: pod_network::Watch,
    renames: Renames,
    unreadable: Unreadable,
    /// Tells the pod watcher and the Service's prober where and how to connect.
    target: watch::Sender<Option<Target>>,
    sandboxes: watch::Sender<Sandboxes>,
    every: Duration,
    config: K3sConfig,
    has_credential: bool,
    unit: Option<UnitState>,
    /// When the unit entered its current state.
    since: Timestamp,
    last: Option<Sample>,
    suspend: SuspendWatch,
    /// When the node last resumed from suspend.
    resumed: Option<Timestamp>,
    /// The rule and class of the last finding that was logged, and whether it was withheld.
    logged: Option<(String, Option<FaultClass>, bool)>,
}

impl Sampler {
    /// Creates a sampler. `collector` is the collector's report file, if any. `record` tracks changes to k3s's setup,
    /// and works only with a collector.
    pub fn new(
        subject: SubjectName,
        exit_zero: ExitZero,
        config: &K3sConfig,
        collector: Option<CollectedFile>,
        record: Option<Record>,
        restart: restart_trial::Policy,
    ) -> Result<Self, SettingsError> {
        let settings = config.observer();
        Ok(Self {
            subject,
            exit_zero,
            every: settings.interval,
            config: config.clone(),
            has_credential: config.credential != Credential::Nobody,
            // Only the collector reads the log.
            sandboxes: watch::Sender::new(if collector.is_some() { Sandboxes::Unknown } else { Sandboxes::Quiet }),
            observer: Observer::start(settings, collector, Some(config.clone()))?,
            decider: Decider::new(config, restart),
            credential: Monitor::new(config),
            starvation: Starvation::default(),
            experience: record.as_ref().map(Record::experience).unwrap_or_default(),
            record,
            service: service::Monitor::new(config.grace),
            service_rounds: watch::Sender::new(None),
            membership: Membership::default(),
            peers: Peers::new(config.role == Role::Server && !config.others.is_empty()),
            server_wait: ServerWait::default(),
            tunnels: Tunnels::new(config),
            dns: dns::Prober::default(),
            dns_reading: None,
            dns_monitor: dns_advice::Monitor::default(),
            pod_network: pod_network::Watch::new(config),
            renames: Renames::default(),
            unreadable: Unreadable::new(config.grace),
            target: watch::Sender::new(None),
            unit: None,
            since: clock::now(),
            last: None,
            suspend: SuspendWatch::begin(),
            resumed: None,
            logged: None,
        })
    }

    /// A watcher for this node's pods. It uses the same API server and credential as the samples.
    pub fn pod_watcher(&self, settings: PodSettings) -> Watcher {
        Watcher::new(settings, self.config.role, self.target.subscribe(), self.sandboxes.subscribe())
    }

    /// Samples until `challenges` is closed. Each challenge triggers a sample at once.
    pub async fn run(mut self, mut agent: impl Agent, mut challenges: mpsc::Receiver<Nonce>) {
        let mut ticks = interval(self.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut retries = 0;

        let mut prober = JoinSet::new();
        if self.has_credential {
            prober.spawn(service::prober::run(self.target.subscribe(), self.service_rounds.clone()));
        }

        loop {
            let mut challenge = None;
            let retry = (1..=MAX_RETRIES).contains(&retries);
            tokio::select! {
                biased;
                asked = challenges.recv() => match asked {
                    Some(nonce) => challenge = Some(nonce),
                    None => return,
                },
                () = agent.unit_changed() => {
                    if !self.note_unit(&agent) {
                        continue;
                    }
                    retries = 0;
                    self.reclassify(&agent).await;
                }
                () = tokio::time::sleep(RETRY_DELAY), if retry => {}
                _ = ticks.tick() => retries = 0,
            }

            self.note_unit(&agent);
            // Box this 40 KiB future. Otherwise it would be stored inline in its callers' futures, and take up stack in
            // every agent, even on a node without k3s.
            let Some(complete) = Box::pin(self.sample(&mut agent, &mut challenges, challenge)).await else { return };
            retries = if complete { 0 } else { retries + 1 };
        }
    }

    /// Takes one sample. Returns whether it is complete: k3s did not restart meanwhile, and the collector's report was
    /// current. Returns `None` if `challenges` was closed.
    ///
    /// If the warden sends a challenge, the sample in progress is abandoned and a new one starts. The answer needs a
    /// fresh sample, and there is no time to finish both. Sampling also starts again if the unit's state changes,
    /// because a sample that spans two states is unusable. Without that, a crash-looping k3s whose probes time out
    /// would never be classified.
    async fn sample(
        &mut self,
        agent: &mut impl Agent,
        challenges: &mut mpsc::Receiver<Nonce>,
        mut challenge: Option<Nonce>,
    ) -> Option<bool> {
        let reader = agent.clone();
        self.observer.node_names.clone_from(&self.experience.nodes);
        let (mut sample, peers) = loop {
            if self.note_unit(agent) {
                self.reclassify(agent).await;
            }
            self.note_resume();
            let begun = shape_of(self.unit);
            let resumed = self.resumed;
            let has_time = challenge.is_none();
            let sampling = pin!(async {
                let sample = self.observer.sample(|| run_of(reader.unit()?, resumed)).await;
                let peers =
                    if has_time && self.membership.is_due(&sample) { self.observer.ask_peers().await } else { None };
                (sample, peers)
            });
            tokio::select! {
                biased;
                asked = challenges.recv() => challenge = Some(asked?),
                sample = sampling => break sample,
                () = another_shape(agent, begun) => {}
            }
        };

        sample.starved = self.starved(&sample).await;
        self.note_cluster(&mut sample, peers.as_ref());
        let round = self.service_rounds.borrow().clone();
        sample.service_outage = self.service.note(&sample, round, &mut self.experience).filter(|_| self.has_credential);
        self.probe_pod_network(&mut sample);
        self.observer.needs_others |= sample.service_outage.is_some() || !sample.host_faults.is_empty();

        self.note_unit(agent);
        // Clearing `run` marks the sample as unusable. If the machine was suspended, part of the sample may be stale.
        // If the collector's report lags, the sample may lack k3s's fatal log line, which decides whether a restart can
        // help.
        if self.note_resume() || self.observer.is_behind() {
            sample.run = None;
        }

        let loaded = self.observer.target().identity.map(|identity| identity.expires);
        self.credential.note(&sample, self.unit.as_ref(), loaded);
        if let Some((finding, unit)) = self.report(agent, &sample, challenge).await.zip(self.unit) {
            self.decider.record(&finding, &sample, &unit);
        }

        self.publish_warnings(agent.board(), &sample);
        if let Some(save) = self.record.as_mut().and_then(|record| record.pending_write(&self.experience)) {
            tokio::task::spawn_blocking(save);
        }
        self.target.send_replace(Some(self.observer.target()));
        agent.measure(&sample);
        Some(self.last.insert(sample).run.is_some())
    }

    /// Adds to `sample` what this and earlier samples show of the other servers.
    fn note_cluster(&mut self, sample: &mut Sample, round: Option<&peers::Round>) {
        if let Some(round) = round {
            self.membership.note(sample, round, &mut self.experience.peers);
            if self.membership.split.is_none() {
                self.peers.note(sample.at, round, &self.experience.peers);
            }
        }

        sample.split = self.membership.split;
        sample.awaits_server = self.config.role == Role::Agent && self.server_wait.note(sample, self.config.grace);
    }

    fn probe_pod_network(&mut self, sample: &mut Sample) {
        let passed = &mut self.experience.dns;
        let facts = &self.observer.network;

        let known = facts.dns.clone().or_else(|| passed.clone());
        let wanted = known.filter(|_| !self.config.ignored.iter().any(|name| name == CLUSTER_DNS));
        self.dns_reading = wanted.map(|dns| self.dns.poll(sample.at, dns, passed));
        self.pod_network.probe(sample, facts, self.dns_reading.as_ref(), self.decider.table(), &mut self.experience);
    }

    /// Why k3s had no chance to answer, if a probe timed out. Other samples cost no read of `/proc`.
    async fn starved(&mut self, sample: &Sample) -> Option<Kept> {
        let Some(main_pid) = self.unit.and_then(|unit| unit.main_pid).filter(|_| sample.has_time_out()) else {
            self.starvation = Starvation::default();
            return None;
        };

        match self.starvation.observe(Service::Main(main_pid)).await {
            Processes::Kept(kept) => Some(kept),
            Processes::Stuck => Some(Kept::Blocked),
            Processes::Running | Processes::Stopped => None,
        }
    }

    fn publish_warnings(&mut self, board: &Board, sample: &Sample) {
        let is_starting = sample.age.is_none_or(|age| age < self.config.grace);
        let unknown = conditions::unknown(sample.conditions.as_deref().unwrap_or_default(), is_starting);
        board.set_unknown(PageCause::NodeCondition, unknown);
        board.set(
            PageCause::NodeCondition,
            sample.conditions.as_deref().and_then(|all| conditions::warnings(all, is_starting)),
        );
        board.set(
            PageCause::EvictionNear,
            sample.levels.as_deref().and_then(|all| eviction::warnings(all, self.has_credential)),
        );
        board.set(PageCause::Credential, self.credential.credential_warnings(self.observer.target().node.as_deref()));
        board.set_checked(PageCause::K3sPeer, self.peers.checked.clone());
        let is_log_read = !self.observer.unreadable.contains_key(&Source::Log);
        board.set_checked(PageCause::K3sTunnel, self.tunnels.check(sample).filter(|_| is_log_read));
        self.publish_failing_checks(board, sample);
        self.publish_mistakes(board, sample);
        self.publish_dns(board, sample);
        if let Some((_, log)) = sample.log.as_ref().filter(|_| is_log_read) {
            self.sandboxes.send_replace(Sandboxes::of(log, sample.age));
        }

        if let Some(write) = board.pending_write(sample.at) {
            tokio::task::spawn_blocking(|| write().inspect_err(|error| warn!(%error, "cannot publish the warnings")));
        }
    }

    fn publish_dns(&mut self, board: &Board, sample: &Sample) {
        let Some(reading) = &self.dns_reading else {
            // The probe is off. If it is turned on again, a failure must last its full time.
            self.experience.is_dns_down = false;
            return;
        };
        let backend = self.observer.network.flannel.as_ref().and_then(|flannel| flannel.backend.as_deref());
        let has_peers = self.pod_network.has_peers() || !self.config.others.is_empty();
        let path = if has_peers { DnsPath::BetweenNodes { backend } } else { DnsPath::Local };
        board.set(
            PageCause::ClusterDns,
            self.dns_monitor.warnings(sample, reading, path, &mut self.experience.is_dns_down),
        );
    }

    fn publish_failing_checks(&mut self, board: &Board, sample: &Sample) {
        let (mut warnings, mut undecided) = self.unreadable.warnings(sample.at, &self.observer.unreadable);
        let lost = self.record.as_ref().map(Record::lost_addresses).unwrap_or_default();
        warnings.extend(self.service.notice(sample.at, self.config.data(), &lost));
        if self.has_credential && self.service.is_undecided(sample.at) {
            undecided.push(service::KEY.to_owned());
        }
        if sample.age.is_some_and(|age| age >= self.config.grace) {
            let has_cilium = self.service_rounds.borrow().as_ref().is_some_and(|round| round.has_cilium);
            warnings.extend(self.dns_reading.as_ref().and_then(|reading| dns_advice::notice(reading, has_cilium)));
        }
        match self.credential.probe_warnings(sample) {
            Some(failing) => warnings.extend(failing),
            None => undecided.push(credential::PROBES_KEY.to_owned()),
        }

        board.set_unknown(PageCause::CheckFails, undecided);
        board.set(PageCause::CheckFails, Some(warnings));
    }

    fn publish_mistakes(&mut self, board: &Board, sample: &Sample) {
        let registered = self.observer.target().node.filter(|_| sample.conditions.is_some());
        let names = &mut self.experience.nodes;
        let renamed =
            registered.and_then(|name| self.renames.warnings(sample.at, names, &name, &self.observer.former_nodes));
        let undecided = names.iter().filter(|_| renamed.is_none() && names.len() > 1).map(|name| renamed::key(name));
        let of_clock = clock_advice::warnings(sample, self.decider.table());
        let undecided = undecided.chain(of_clock.is_none().then(|| clock_advice::KEY.to_owned()));
        board.set_unknown(PageCause::K3sConfig, undecided.collect());

        let addresses = self.pod_network.lost_spare_addresses.iter().map(spare_address::notice);
        let of_host = renamed.into_iter().chain(of_clock).flatten().chain(addresses);
        // A start counts as accepting the files, so the warning must not end unless k3s works.
        let mistakes = self.observer.mistakes.as_ref().filter(|_| !sample.livez.fails() && !sample.kubelet.fails());
        let warnings = mistakes.map(|all| all.iter().map(Mistake::warning).chain(of_host).collect());
        board.set(PageCause::K3sConfig, warnings);
    }

    /// Reads the unit's current state. Returns whether it changed.
    fn note_unit(&mut self, agent: &impl Agent) -> bool {
        let now = agent.unit();
        if shape_of(now) != shape_of(self.unit) {
            self.since = clock::now();
        }
        if let Some(unit) = &now {
            self.decider.follow(unit);
        }
        std::mem::replace(&mut self.unit, now) != now
    }

    /// Returns whether the node was suspended since the last call, and if so invalidates earlier samples.
    fn note_resume(&mut self) -> bool {
        let slept = self.suspend.resumed();
        if slept {
            self.resumed = Some(clock::now());
            self.decider.forget_samples();
            if let Some(last) = &mut self.last {
                last.run = None;
            }
        }
        slept
    }

    /// Reclassifies the last sample with the unit's current state.
    async fn reclassify(&mut self, agent: &impl Agent) {
        self.note_resume();
        if let Some(sample) = self.last.take() {
            self.report(agent, &sample, None).await;
            self.last = Some(sample);
        }
    }

    /// Classifies a sample and sends the result to the protocol core. `None` if the unit's state is unknown.
    async fn report(&mut self, agent: &impl Agent, sample: &Sample, challenge: Option<Nonce>) -> Option<Finding> {
        let state = self.unit?;
        let now = clock::now();
        let unit = Unit { state: &state, since: self.since, exit_zero: self.exit_zero };
        if let Some((record, seen)) = self.record.as_mut().zip(self.observer.fingerprint.as_ref()) {
            record.follow(seen);
        }

        let may_fail = sample.shows_failure(&state) || sample.service_outage.is_some();
        let input = Input {
            sample,
            unit,
            prospects: may_fail.then(|| self.observer.prospects()),
            credential_fails: self.credential.fails(),
            datastore_hosts: self.observer.datastore_hosts(),
            has_untried_volume: self.record.as_ref().is_some_and(Record::has_untried_volume),
        };
        let Decision { finding, shown, forecast, reading, has_failed } = self.decider.decide(now, input);

        let changes = self.changes(sample, &shown);
        self.note_change(&shown);

        let dns = self.dns_reading.as_ref().and_then(dns_advice::fact);
        let facts = facts(sample).into_iter().chain(self.service.fact()).chain(dns).collect();
        agent.show(sample.at, Observation { finding: view(&shown, self.observer.unseen()), changes, facts });

        let rule = Some(finding.row.as_str()).filter(|name| self.decider.table().is_built_in(name));
        agent.diagnose(state.incarnation, rule, has_failed);

        agent.board().set_forecast(forecast);
        agent.report(reading, challenge).await;
        Some(finding)
    }

    /// Updates the record of k3s's last stable setup. Returns what has changed since then.
    fn changes(&mut self, sample: &Sample, finding: &Finding) -> Option<Changes> {
        let record = self.record.as_mut()?;
        if let Some(seen) = &self.observer.fingerprint {
            let healthy = finding.class.is_none() && seen.run == sample.run.map(|run| run.invocation.to_string());
            record.note_health(sample.at, healthy);
        }
        record.changes_for(finding)
    }

    /// Logs the finding if it differs from the last one in its rule, its fault class or whether it may be acted on.
    /// When k3s becomes healthy, also frees the regexes that were compiled during the fault.
    fn note_change(&mut self, finding: &Finding) {
        let subject = &self.subject;
        let row = &finding.row;
        if self.logged.replace((row.clone(), finding.class, finding.withheld.is_some())) != self.logged {
            match finding.class {
                None => {
                    info!(%subject, row, "{finding}");
                    self.decider.table().release_patterns();
                    causes::release_patterns();
                }
                Some(_) => warn!(%subject, row, "{finding}"),
            }
        }
    }
}

/// Describes the Node's conditions, the state of containerd and the free resources, whether or not they show a problem.
fn facts(sample: &Sample) -> Vec<String> {
    let conditions = sample.conditions.as_ref().map(|conditions| {
        format!("conditions: {}", conditions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    });
    let runtime = sample.runtime.as_ref().map(|runtime| runtime.state.to_string());
    let levels = sample.levels.iter().flatten().map(|level| level.describe().to_string());
    conditions.into_iter().chain(runtime).chain(levels).collect()
}

fn view(finding: &Finding, unseen: &[String]) -> LookView {
    LookView {
        row: finding.row.clone(),
        fault_class: finding.class.map(Known),
        says: finding.says.clone(),
        seen: finding.detail.clone(),
        held_back: finding.withheld.as_ref().map(ToString::to_string),
        unseen: unseen.to_vec(),
        ..LookView::default()
    }
}

/// The parts of a unit's state that are compared to detect a change: its invocation and its kind of activity. The other
/// fields can differ between readings even if nothing has happened.
type Shape = (Incarnation, Discriminant<Activity>);

fn shape_of(unit: Option<UnitState>) -> Option<Shape> {
    unit.map(|unit| (unit.incarnation, discriminant(&unit.activity)))
}

/// Waits until the unit's invocation or activity differs from `shape`.
async fn another_shape(agent: &mut impl Agent, shape: Option<Shape>) {
    while shape_of(agent.unit()) == shape {
        agent.unit_changed().await;
    }
}

fn run_of(unit: UnitState, resumed: Option<Timestamp>) -> Option<UnitRun> {
    let lives = matches!(unit.activity, Activity::Active | Activity::Activating);
    let age = age(&unit, resumed, clock::now()).filter(|_| lives);
    let killed = !lives && matches!(unit.last_exit, LastExit::Signal(_));
    Some(UnitRun { run: unit.incarnation, age, killed })
}

/// Time since k3s started, became ready or resumed from suspend, whichever is latest. The age is reset at readiness
/// because many components of k3s start only then, however long k3s waited for its datastore.
fn age(unit: &UnitState, resumed: Option<Timestamp>, now: Timestamp) -> Option<Duration> {
    let began = unit.active_since.or(unit.began_at)?;
    Some(now.saturating_since(resumed.map_or(began, |resumed| resumed.max(began))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aged(began: Option<u64>, ready: Option<u64>, resumed: Option<u64>, now: u64) -> u64 {
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        let began_at = began.map(at);
        let active_since = ready.map(at);
        let unit = UnitState { began_at, active_since, ..UnitState::never_started(Incarnation::default()) };
        age(&unit, resumed.map(at), at(now)).expect("it has begun").as_secs()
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
