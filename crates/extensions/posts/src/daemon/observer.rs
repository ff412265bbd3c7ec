//! Gathers the scheduler's [`SchedulerFacts`] from systemd, the warden and the other posts' heartbeats.

use super::GuardPostConfig;
use super::frozen::FrozenWrappers;
use super::warden::{WardenViewQuery, follow_warden};
use crate::facts::{ALL_SUBJECTS, PauseReason, SchedulerFacts, UnrepairableSubject, WardenHealthReport, WardenOrders};
use crate::{holds, status};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_backend::{Backend, BackendEvent};
use zeta_bft_core::protocol::evidence::{ExitZero, Reason, UnitReading, UnitState, classify_unit};
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp, millis};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::wire::Known;
use zeta_bft_harness::pace::untested_repair_id;
use zeta_bft_host::clock;
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_published::pause::TickOrders;
use zeta_bft_status::health::{FirstTick, Health, HealthAssessment};

/// How long the post's main loop waits for one answer from the warden or from systemd.
const ANSWER_WAIT: Duration = Duration::from_millis(400);
/// How long the warden's status report is cached, unless the warden announces a change sooner.
const REPORT_CACHE_LIFE: Duration = Duration::from_secs(30);
/// How long a newly started guard post waits for the warden's list of holds before it starts ticks anyway.
const FIRST_REPORT_LIMIT: Duration = Duration::from_secs(10);
/// Personas fail over once their wrapper has been crashed or hung for this long. Most such faults are repaired within a
/// second.
const LASTING_FAILURE: Duration = Duration::from_secs(5);
/// The minimum interval between routine checks for wrapper units suspended by `systemctl freeze`. Polling is needed
/// because systemd before 256 sends no D-Bus signal for a freeze.
const FREEZE_POLL: Duration = Duration::from_millis(3500);

/// The latest state of each unit that systemd has reported, by subject.
type UnitStates = BTreeMap<String, UnitState>;

pub(super) struct FactsObserver<B> {
    pub backend: Arc<B>,
    config: Arc<GuardPostConfig>,
    units: watch::Receiver<UnitStates>,
    warden_query: WardenViewQuery,
    /// Wakes whenever the warden announces a change. Its value says whether this guard post is currently subscribed to
    /// those announcements.
    announcements: watch::Receiver<bool>,
    /// Whether the warden has announced a change since `report` was last requested.
    is_report_outdated: bool,
    report_asked_at: Timestamp,
    /// When this guard post started waiting for the warden's first report. `None` once the report has arrived.
    unanswered_since: Option<Timestamp>,
    report: Option<(Arc<QuorumView>, WardenHealthReport)>,
    failing_since: BTreeMap<String, Timestamp>,
    frozen: FrozenWrappers,
    frozen_read_at: Timestamp,
}

impl<B: Backend> FactsObserver<B> {
    pub fn new(config: Arc<GuardPostConfig>, backend: B) -> Self {
        let (sender, units) = watch::channel(UnitStates::new());
        tokio::spawn(follow_units(backend.watch(), sender));
        let (sender, announcements) = watch::channel(false);
        tokio::spawn(follow_warden(config.paths.clone(), sender));
        Self {
            backend: Arc::new(backend),
            config,
            units,
            warden_query: WardenViewQuery::default(),
            announcements,
            is_report_outdated: true,
            report_asked_at: Timestamp::ZERO,
            unanswered_since: Some(clock::now()),
            report: None,
            failing_since: BTreeMap::new(),
            frozen: FrozenWrappers::default(),
            frozen_read_at: Timestamp::ZERO,
        }
    }

    /// Waits until a unit or the warden's view changes.
    pub(crate) async fn wait_for_change(&mut self) {
        tokio::select! {
            Ok(()) = self.units.changed() => {}
            Ok(()) = self.announcements.changed(), if !self.is_report_outdated => self.is_report_outdated = true,
            else => std::future::pending().await,
        }
    }

    /// Whether the warden's last report is still current, so that there is no need to ask again.
    fn is_report_current(&self) -> bool {
        // Keep polling while a wrapper is failing but is not yet in `committee.broken`. It must be added there after
        // `LASTING_FAILURE`, and the warden announces nothing when that time is up.
        let is_settled = |(_, committee): &(_, WardenHealthReport)| {
            self.failing_since.keys().all(|name| committee.broken.contains(name))
        };
        let is_subscribed = *self.announcements.borrow();
        !self.is_report_outdated
            && !self.warden_query.is_pending()
            && is_subscribed
            && self.report.as_ref().is_some_and(is_settled)
            && clock::now().saturating_since(self.report_asked_at) < REPORT_CACHE_LIFE
    }

    /// The warden's latest status report, or `None` if the warden is not answering.
    pub(crate) fn warden_view(&self) -> Option<Arc<QuorumView>> {
        self.report.as_ref().map(|(view, _)| Arc::clone(view))
    }

    pub fn is_frozen(&self, member: &str) -> bool {
        self.frozen.contains(member)
    }

    /// Whether a newly started guard post is still waiting for the warden's first report. It waits because the warden
    /// may know of a hold that the posts' shared state file does not show yet.
    pub(crate) fn awaits_first_report(&self) -> bool {
        self.unanswered_since.is_some_and(|since| clock::now().saturating_since(since) < FIRST_REPORT_LIMIT)
    }

    /// Gathers the facts that the scheduler needs. The warden's last answer is reused if it is younger than `max_age`,
    /// or if nothing suggests that it has changed. A `max_age` of zero always waits for an answer.
    pub(crate) async fn gather_facts(&mut self, max_age: Duration) -> SchedulerFacts {
        if clock::now().saturating_since(self.frozen_read_at) >= FREEZE_POLL {
            self.refresh_frozen().await;
        }

        let is_too_old = clock::now().saturating_since(self.report_asked_at) >= max_age;
        if max_age.is_zero() || (is_too_old && !self.is_report_current()) {
            self.refresh_report(max_age.is_zero()).await;
        }

        let GuardPostConfig { number, paths, posts, .. } = &*self.config;
        let others = status::live_posts(paths, posts.plan.post_count).into_iter().map(|(post, _)| post);
        let mut facts = SchedulerFacts {
            now_ms: clock::unix_ms(),
            live_posts: others.chain([*number]).collect(),
            committee: self.report.as_ref().map(|(_, committee)| committee.clone()),
            ..SchedulerFacts::default()
        };

        let units = self.units.borrow_and_update();
        for persona in &posts.plan.personas {
            let name = &persona.name;
            let reading = units.get(name).map(|unit| classify_unit(unit, ExitZero::Operator, clock::now()));
            let has_own_wrapper = persona.vendor.is_some();
            let pause = if !has_own_wrapper {
                holds::is_held(paths, name, facts.now_ms).then_some(PauseReason::Held)
            } else if self.frozen.contains(name) {
                Some(PauseReason::Stopped)
            } else {
                match reading {
                    None => Some(PauseReason::UnitStateUnknown),
                    Some(UnitReading::Operator(_)) => Some(PauseReason::Stopped),
                    Some(_) => None,
                }
            };
            let orders = TickOrders::read(paths, name);
            let ordered = orders
                .pause
                .map(|pause| if pause.ends_running_tick { PauseReason::Held } else { PauseReason::Draining });
            if let Some(pause) = pause.filter(|pause| pause.is_ordered()).or(ordered).or(pause) {
                facts.paused.insert(name.clone(), pause);
            }
            if reading == Some(UnitReading::Running) {
                facts.running_wrappers.insert(name.clone());
            }

            if let Some(active_since) = units.get(name).and_then(|unit| unit.active_since) {
                let uptime = clock::now().saturating_since(active_since);
                facts.wrapper_started_at.insert(name.clone(), facts.now_ms.saturating_sub(millis(uptime)));
            }
            facts.tick_asked_at.extend(orders.tick_asked_ms.map(|at| (name.clone(), at)));
            if let Some(released_at) = holds::released_at(paths, name).max(orders.tick_asked_ms) {
                facts.released_at.insert(name.clone(), released_at);
            }
        }

        facts
    }

    /// Asks the warden for its report, and waits up to [`ANSWER_WAIT`] for it.
    async fn refresh_report(&mut self, is_before_tick: bool) {
        if self.warden_query.start_unless_pending(&self.config.paths) {
            self.announcements.mark_unchanged();
            self.is_report_outdated = false;
        }
        let view = self.warden_query.await_answer(ANSWER_WAIT).await;

        // A warden with a damaged journal may not know all holds. Ignore its view, so that the holds seen earlier stay
        // in force.
        let view = view.filter(|(view, _)| !view.subjects.iter().any(|subject| is_held_by(subject, HeldBy::Journal)));

        // A wrapper paused with `systemctl freeze` looks hung. So, besides the check every `FREEZE_POLL`, ask systemd
        // about this while any wrapper is failing, and just before a tick starts.
        if is_before_tick || !self.failing_since.is_empty() {
            self.refresh_frozen().await;
        }

        // Keep the previous report while the warden may still answer.
        if !self.warden_query.is_pending() {
            self.report = view.map(|(view, seen_at)| {
                let committee = self.committee_from_view(&view, seen_at);
                (Arc::new(view), committee)
            });
        }
        self.report_asked_at = clock::now();
        if self.report.is_some() {
            self.unanswered_since = None;
        }
    }

    /// Updates the set of wrappers whose unit is suspended with `systemctl freeze`. The set stays empty under `zeta-bft
    /// up`, which cannot freeze units.
    async fn refresh_frozen(&mut self) {
        self.frozen_read_at = clock::now();
        let GuardPostConfig { paths, posts, .. } = &*self.config;
        if ServiceManager::for_paths(paths) != ServiceManager::Systemd {
            return;
        }

        let mut queries = Vec::new();
        for member in &posts.catalogue.members {
            let backend = Arc::clone(&self.backend);
            let name = member.name.clone();
            queries.push(async move {
                let unit = backend.read(&SubjectName::new(&name).ok()?).await.ok()?;
                Some((name, unit.frozen))
            });
        }
        self.frozen.update(ANSWER_WAIT, queries).await;
    }

    /// Extracts what the scheduler needs from the warden's `view`, requested at `seen_at` (Unix milliseconds): the
    /// holds and quarantines, the subjects with no repair step left, and which wrappers are broken, repaired or up.
    fn committee_from_view(&mut self, view: &QuorumView, seen_at: u64) -> WardenHealthReport {
        // Ignore a fleet-wide hold. It comes unsigned from etcd, so it is trusted only to pause repairs, not to stop
        // ticks.
        let holds = view.holds.iter().filter(|hold| HoldOwner::decode(hold.uid) != HoldOwner::Fleet);
        let holds = holds.map(|hold| {
            (hold.subject.as_deref().unwrap_or(ALL_SUBJECTS).into(), hold.until.as_deref().and_then(parse_unix_ms))
        });
        let quarantined = view.personas.iter().filter(|agent| agent.quarantined).map(|agent| agent.persona.clone());
        let orders = WardenOrders { seen_at, holds: holds.collect(), quarantined: quarantined.collect() };

        let mut committee = WardenHealthReport { orders, ..WardenHealthReport::default() };
        for subject in &view.subjects {
            let name = &subject.name;
            if is_held_by(subject, HeldBy::Ladder) {
                let episode = subject.episode.clone();
                let vendor = subject.vendor.clone();
                committee.unrepairable.push(UnrepairableSubject { subject: name.clone(), episode, vendor });
            }

            if self.config.posts.plan.persona(name).is_none() {
                continue;
            }
            let repair = untested_repair_id(subject);
            let awaits_tick = repair.is_some();
            if let Some(repair) = repair {
                committee.untested_repairs.insert(name.clone(), repair);
            }

            let assessment = subject.assessment();
            if self.update_and_check_broken(name, &assessment) || awaits_tick {
                committee.broken.insert(name.clone());
            } else if assessment.health == Health::Ok || assessment.first_tick == Some(FirstTick::Running) {
                committee.up.insert(name.clone());
            }
        }

        committee
    }

    /// Whether personas should fail over from the wrapper `member`, because a quorum of agents report it as failing.
    /// Tick and CLI faults count at once, other faults after [`LASTING_FAILURE`]. A unit suspended with `systemctl
    /// freeze` never counts. Also records since when the wrapper has been failing.
    fn update_and_check_broken(&mut self, member: &str, assessment: &HealthAssessment) -> bool {
        use Reason::{CliBroken, TickFailed, TickHollow, TickNotStarted, TickTimeout};
        let now = clock::now();
        let is_failing = assessment.health == Health::Failing || assessment.awaits_cli();
        if !is_failing || self.frozen.contains(member) {
            self.failing_since.remove(member);
            return false;
        }

        let since = *self.failing_since.entry(member.to_owned()).or_insert(now);
        matches!(assessment.reason, Some(TickFailed | TickHollow | TickTimeout | TickNotStarted | CliBroken))
            || now.saturating_since(since) >= LASTING_FAILURE
    }
}

fn is_held_by(subject: &SubjectView, by: HeldBy) -> bool {
    subject.held_by == Some(Known(by))
}

/// Forwards unit states from systemd to `units`. While systemd cannot be reached, each unit keeps its last known state.
async fn follow_units(mut events: mpsc::Receiver<BackendEvent>, units: watch::Sender<UnitStates>) {
    while let Some(event) = events.recv().await {
        if let BackendEvent::Unit(subject, Some(state)) = event {
            units.send_if_modified(|units| units.insert(subject.to_string(), state) != Some(state));
        }
    }
}
