//! One node's etcd loop. It publishes the node's status, follows the fleet hold and the circuit breaker, and manages
//! the repair slot (the permission to restart k3s). On a monitor, a node that pages for the whole fleet, it also checks
//! the other nodes.

use super::absences::{self, NodeAbsences};
use super::link::WardenPoll;
use super::metrics::FleetMetrics;
use super::saved::{SavedFleetState, StateFile};
use super::{alerts, describe, updates};
use crate::breaker::{self, FailingNodes};
use crate::enrolment::Enrolment;
use crate::etcd::EtcdError;
use crate::etcd::store::{FleetStore, SharedFleetState, SwitchName};
use crate::identity;
use crate::list::AppliedUpdates;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::slot::{SlotGroup, SlotKeeper, SlotStep, SlotStepInput};
use crate::status::{FleetNodeStatus, STALE_INTERVALS};
use crate::survey::FleetSurvey;
use tracing::{info, warn};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::gate::FleetCause;
use zeta_bft_core::protocol::warden::gate::{FleetGateStatus, SlotGrant};
use zeta_bft_host::clock;
use zeta_bft_net::v1;
use zeta_bft_untrusted as untrusted;

/// A survey of all nodes, and what it means for the circuit breaker.
struct BreakerCheck {
    survey: FleetSurvey,
    /// The failures that the operator has acknowledged with `fleet resume`.
    acknowledged: FailingNodes,
    /// Why the breaker should trip, if too many nodes are failing.
    trip_reason: Option<String>,
}

/// The state of one node's periodic exchange with the fleet's etcd.
pub(super) struct EtcdLoop {
    paths: FleetPaths,
    settings: FleetSettings,
    mode: Mode,
    key: SigningKey,
    group: SlotGroup,
    store: FleetStore,
    slot_keeper: SlotKeeper,
    saved: SavedFleetState,
    state_file: StateFile,
    /// The status that this node last wrote to etcd. `None` makes the next round write one.
    published_status: Option<FleetNodeStatus>,
    next_heartbeat_at: Timestamp,
    /// The fleet's shared state (repair slots, hold and circuit breaker), as last read from etcd.
    shared: SharedFleetState,
    /// The start time and latest error of the current etcd outage.
    outage: Option<(Timestamp, String)>,
    /// The end of the grace period after this process starts, or after an etcd outage or restore. Until then no restart
    /// is granted, so that other nodes can publish their statuses and take their slots again.
    grace_ends_at: Timestamp,
    /// After a k3s restart was refused as unsafe, this node does not try to take a repair slot again before this time.
    retry_slot_at: Timestamp,
    /// Why the pending k3s repair has not been given a repair slot.
    blocker: Option<String>,
    /// The latest summary of all nodes' statuses. Set only on a monitor (a node that pages for the whole fleet).
    survey: Option<FleetSurvey>,
    /// True once the node list shows that this node does not monitor the other nodes.
    skips_survey: bool,
    absences: NodeAbsences,
    /// The endpoint of this node's own etcd member, while it is down.
    down_member: Option<String>,
    applied_updates: AppliedUpdates,
    /// The etcd revision of the last node-list or certificate update that this node processed, even if it rejected the
    /// update.
    processed_update_revision: i64,
    /// Why a newer node list or certificate could not be saved.
    update_error: Option<String>,
}

impl EtcdLoop {
    pub(super) fn new(paths: FleetPaths, settings: FleetSettings, mode: Mode, key: SigningKey) -> Self {
        let now = clock::now();
        let (file, saved) = StateFile::open(paths.state_dir().join("state.json"));
        let group = settings.k3s.as_ref().map_or(SlotGroup::Worker, |(_, group)| *group);
        let node = settings.node.to_string();
        let slots = settings.slot_count(group);

        Self {
            store: identity::open_store(&paths, &settings),
            slot_keeper: SlotKeeper::new(node, key.public().to_string(), group, slots, saved.slot, now),
            published_status: None,
            next_heartbeat_at: now,
            shared: SharedFleetState::default(),
            outage: None,
            grace_ends_at: now + settings.status_interval * 2,
            retry_slot_at: now,
            blocker: None,
            survey: None,
            skips_survey: false,
            absences: NodeAbsences::default(),
            down_member: None,
            applied_updates: updates::read_applied_updates(&paths, &settings),
            processed_update_revision: 0,
            update_error: None,
            paths,
            settings,
            mode,
            key,
            group,
            saved,
            state_file: file,
        }
    }

    /// Builds this node's status from `poll`, syncs with etcd if anything needs it, and saves the state. Returns the
    /// next report for the warden.
    pub(super) async fn run_round(&mut self, poll: &WardenPoll) -> v1::FleetReport {
        if let Some(gate) = poll.fleet_gate_status() {
            self.slot_keeper.track_restart(gate);
        }

        let restarting = self.slot_keeper.is_restarting(poll.fleet_gate_status());
        let status = describe::node_status(
            &self.paths,
            &self.settings,
            self.mode,
            poll,
            restarting,
            &mut self.saved.failing_since_ms,
        );
        // Naming its member tells the monitors that this node pages for it. Without its warden, it cannot page.
        let down_member = if poll.fleet_gate_status().is_some() { self.down_member.clone() } else { None };
        let status = FleetNodeStatus { down_member, ..status };

        let is_heartbeat_due = clock::now() >= self.next_heartbeat_at;
        let should_publish =
            is_heartbeat_due || self.published_status.as_ref().is_none_or(|earlier| status.has_changed_since(earlier));
        let needs_etcd =
            should_publish || restarting || poll.wants_slot() || self.holds_slot() || self.outage.is_some();
        let mut grant = None;
        if needs_etcd {
            match self.sync_with_etcd(poll, should_publish.then_some(status), is_heartbeat_due).await {
                Ok(granted) => {
                    grant = granted;
                    if self.outage.take().is_some() {
                        info!("etcd answers again");
                    }
                }
                Err(error) => self.record_outage(&error),
            }
        }

        if let Err(error) = self.save_state()
            && is_heartbeat_due
        {
            warn!(error, "the fleet state is not saved");
        }
        if !poll.wants_slot() {
            self.blocker = None;
        }

        v1::FleetReport {
            grant: grant.map(|grant| v1::FleetGrant { episode: grant.episode.0, until_ns: grant.until.as_nanos() }),
            hold: self.fleet_hold(),
            blocker: self.blocker.as_deref().map(untrusted::safe_line),
            alerts: self.active_alerts(poll),
            cleared: self.cleared_alerts(),
        }
    }

    /// Publishes `status`, if given, reads the fleet's shared state and acts on it. Returns the permission to restart
    /// k3s, if this node has just obtained it.
    async fn sync_with_etcd(
        &mut self,
        poll: &WardenPoll,
        status: Option<FleetNodeStatus>,
        is_heartbeat_due: bool,
    ) -> Result<Option<SlotGrant>, EtcdError> {
        let signed = status.as_ref().map(|status| status.sign(self.applied_updates, &self.key));
        let shared = self.store.publish_and_read(self.settings.node.as_str(), signed).await?;
        let went_back = shared.revision < self.shared.revision;
        if went_back {
            warn!(
                from = self.shared.revision,
                to = shared.revision,
                "etcd went back in time; it was probably restored"
            );
        }
        if went_back || self.outage.is_some() {
            self.grace_ends_at = clock::now() + self.settings.status_interval * 2;
            // Read the node list and certificate from etcd again. etcd may have been restored from a backup and be
            // reusing revision numbers, so an unchanged number proves nothing.
            self.processed_update_revision = 0;
        }

        self.shared = shared;
        if status.is_some() {
            self.published_status = status;
        }
        if is_heartbeat_due {
            self.next_heartbeat_at = clock::now() + self.settings.status_interval;
        }

        self.adopt_updates().await?;
        self.sync_switch(SwitchName::Hold).await?;
        self.sync_switch(SwitchName::Breaker).await?;

        let grant = match poll.fleet_gate_status() {
            Some(gate) => self.manage_slot(gate).await?,
            None => None,
        };
        if is_heartbeat_due && grant.is_none() {
            self.monitor_fleet().await?;
        }
        Ok(grant)
    }

    /// Notes that an etcd call has failed. The outage keeps its first start time, and is logged only once.
    fn record_outage(&mut self, error: &EtcdError) {
        if self.outage.is_none() {
            warn!(%error, "etcd is unreachable");
        }
        let since = self.outage.as_ref().map_or_else(clock::now, |(since, _)| *since);
        self.blocker = Some(format!("etcd is unreachable ({error})"));
        self.outage = Some((since, error.to_string()));
        self.survey = None;
    }

    /// Applies a new node list or certificate from etcd, if there is one. Call this before making any decision that
    /// depends on them.
    async fn adopt_updates(&mut self) -> Result<(), EtcdError> {
        if self.shared.update_revision == self.processed_update_revision {
            self.update_error = None;
            return Ok(());
        }

        let published = self.store.read_updates(self.settings.node.as_str()).await?;
        let error = updates::save_if_newer(&self.paths, &self.settings, &published).err();
        match &error {
            None => {
                self.processed_update_revision = self.shared.update_revision;
                self.published_status = None;
                self.applied_updates = updates::read_applied_updates(&self.paths, &self.settings);
                self.store = identity::open_store(&self.paths, &self.settings);
            }
            Some(error) if self.update_error.is_none() => warn!(error, "cannot take over the fleet's changes"),
            Some(_) => {}
        }
        self.update_error = error;
        Ok(())
    }

    /// Synchronises one fleet-wide switch, the hold or the circuit breaker, with etcd. This node adopts the value last
    /// read from etcd, unless its own copy is newer, in which case it writes that copy to etcd.
    async fn sync_switch(&mut self, name: SwitchName) -> Result<(), EtcdError> {
        let (known, stored) = match name {
            SwitchName::Hold => (&mut self.saved.hold, &self.shared.hold),
            SwitchName::Breaker => (&mut self.saved.breaker, &self.shared.breaker),
        };
        match known.as_ref().filter(|known| known.supersedes(&stored.switch)) {
            Some(known) => {
                warn!(switch = ?name, on = known.on, "etcd has an older record; writing ours back");
                self.store.write_switch(name, stored, known, None).await?;
            }
            None => *known = Some(stored.switch.clone()),
        }
        Ok(())
    }

    /// Takes, waits for or releases a repair slot, as the [`SlotKeeper`] decides. Returns the permission to restart
    /// k3s, if a slot was taken for a restart and the restart is safe.
    async fn manage_slot(&mut self, gate: &FleetGateStatus) -> Result<Option<SlotGrant>, EtcdError> {
        let now = clock::now();
        let now_ms = clock::unix_ms();
        let forbidden = self.why_restart_is_forbidden(now, now_ms);
        let round = SlotStepInput {
            held_slots: &self.shared.slots,
            unlock: self.shared.last_unlock.as_ref(),
            may_restart: forbidden.is_none() && now >= self.retry_slot_at,
            now_ms,
            new_claim_id: getrandom::u64().unwrap_or(now.as_nanos()),
        };

        let step = self.slot_keeper.step(gate, round);
        if gate.wants_slot
            && let Some(why) = forbidden
        {
            self.set_blocker(why);
        }

        match step {
            SlotStep::Nothing => {}
            SlotStep::Wait => {
                let taken = self.shared.slots.iter().find(|held| held.slot.group == self.group);
                self.blocker = taken.map(|held| held.describe(now_ms));
            }
            SlotStep::Release(held) => {
                if self.store.release_slot(&held, None).await? {
                    info!(slot = %held.slot, "slot released");
                    self.shared.slots.retain(|other| *other != held);
                }
            }
            SlotStep::Take { slot, replaces, claim, for_restart } => {
                if let Err(error) = self.save_state() {
                    self.set_blocker(error);
                } else if self.store.take_slot(slot, replaces.as_ref(), &claim, &self.shared).await? {
                    info!(%slot, episode = claim.episode, for_restart, "slot taken");
                    // Clearing `published_status` makes the next round contact etcd. That round then sees that this
                    // node holds the slot, even if the warden no longer wants it.
                    self.published_status = None;
                    if for_restart {
                        return self.grant_restart_if_safe(gate, now).await;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Why this node may not restart k3s even if it gets a repair slot. `None` if nothing forbids a restart.
    fn why_restart_is_forbidden(&self, now: Timestamp, now_ms: u64) -> Option<String> {
        if let Some(hold) = self.saved.hold.as_ref().filter(|hold| hold.is_on(now_ms)) {
            Some(format!("the fleet is on hold ({})", hold.reason))
        } else if let Some(breaker) = self.saved.breaker.as_ref().filter(|breaker| breaker.on) {
            Some(format!("the circuit breaker has tripped ({})", breaker.reason))
        } else if let Some(error) = &self.update_error {
            Some(format!("the node list is out of date ({error})"))
        } else if now < self.grace_ends_at {
            Some("the other nodes are given time to report".to_owned())
        } else {
            None
        }
    }

    /// Permits the k3s restart unless the fleet's state makes it unsafe. This node must have just taken a repair slot.
    /// After a refusal, the next poll of etcd releases the slot.
    async fn grant_restart_if_safe(
        &mut self,
        gate: &FleetGateStatus,
        sent_at: Timestamp,
    ) -> Result<Option<SlotGrant>, EtcdError> {
        let objection = match self.read_enrolment() {
            Err(error) => Some(error),
            Ok(enrolment) => {
                let BreakerCheck { survey, acknowledged, trip_reason } =
                    self.survey_and_check_breaker(&enrolment).await?;
                let node = self.settings.node.as_str();
                let slots = self.settings.slot_count(self.group);
                trip_reason.or_else(|| survey.restart_objection(node, self.group, slots, &acknowledged))
            }
        };

        if let Some(why) = objection {
            self.retry_slot_at = clock::now() + self.settings.status_interval * 2;
            self.set_blocker(why);
            return Ok(None);
        }
        self.blocker = None;
        Ok(Some(self.slot_keeper.issue_grant(gate, sent_at)))
    }

    /// Records why the k3s repair has to wait, and logs the reason if it is new.
    fn set_blocker(&mut self, why: String) {
        if self.blocker.as_ref() != Some(&why) {
            info!(why, "the repair waits");
        }
        self.blocker = Some(why);
    }

    /// Surveys all nodes and records the absent ones, if this node is a monitor and the grace period is over.
    async fn monitor_fleet(&mut self) -> Result<(), EtcdError> {
        self.survey = None;
        let enrolment =
            self.read_enrolment().inspect_err(|error| warn!(error, "cannot watch the fleet")).unwrap_or_default();
        let is_monitor = enrolment.0.len() > 1 && enrolment.is_monitor(self.settings.node.as_str());
        self.skips_survey = !is_monitor && !enrolment.0.is_empty();

        if is_monitor && clock::now() >= self.grace_ends_at {
            let survey = self.survey_and_check_breaker(&enrolment).await?.survey;
            self.record_absences(&survey);
            self.survey = Some(survey);
        }
        Ok(())
    }

    /// Records the nodes that `survey` shows to be silent. Only the first monitor also records the nodes that have not
    /// joined in time, so that they are paged for only once.
    fn record_absences(&mut self, survey: &FleetSurvey) {
        let since_ms = &mut self.saved.unreported_since_ms;
        let overdue =
            absences::track_overdue_joins(since_ms, &survey.unreported, self.settings.join_grace(), clock::unix_ms());
        let unjoined = if survey.is_first_monitor(self.settings.node.as_str()) { overdue } else { Default::default() };
        self.absences.update(survey, unjoined, clock::now(), clock::unix_ms());
    }

    /// Reads every node's status, and trips the circuit breaker if too many nodes are failing and the fleet is not on
    /// hold.
    async fn survey_and_check_breaker(&mut self, enrolment: &Enrolment) -> Result<BreakerCheck, EtcdError> {
        let survey = self.store.survey_nodes(enrolment).await?;
        let acknowledged = if survey.failing.0.is_empty() {
            FailingNodes::default()
        } else {
            self.store.read_acknowledged_failures().await?
        };
        let reason = breaker::trip_reason(&survey.failing, survey.enrolled_count, &acknowledged);

        let stored = &self.shared.breaker;
        if let Some(reason) = &reason
            && !stored.switch.on
            && !self.is_on_hold()
        {
            let tripped = stored.switch.next_record(true, self.settings.node.as_str(), reason, clock::unix_ms());
            if self.store.write_switch(SwitchName::Breaker, stored, &tripped, None).await? {
                warn!(reason, "circuit breaker tripped");
                self.saved.breaker = Some(tripped);
            }
        }
        Ok(BreakerCheck { survey, acknowledged, trip_reason: reason })
    }

    fn read_enrolment(&self) -> Result<Enrolment, String> {
        identity::enrolment_with_self(&self.paths, &self.settings, Some(self.key.public()))
            .map_err(|error| error.to_string())
    }

    fn save_state(&mut self) -> Result<(), String> {
        self.saved.slot = self.slot_keeper.memory();
        self.state_file.save(&self.saved)
    }

    fn holds_slot(&self) -> bool {
        self.shared.slots.iter().any(|held| self.slot_keeper.owns(held))
    }

    pub(super) fn set_own_down_member(&mut self, endpoint: Option<String>) {
        self.down_member = endpoint;
    }

    pub(super) fn latest_survey(&self) -> Option<&FleetSurvey> {
        self.survey.as_ref()
    }

    pub(super) fn applied_updates(&self) -> AppliedUpdates {
        self.applied_updates
    }

    pub(super) fn is_on_hold(&self) -> bool {
        self.saved.hold.as_ref().is_some_and(|hold| hold.is_on(clock::unix_ms()))
    }

    /// The problems that this node should page about. A few nodes page for the whole fleet (see `is_monitor`); the rest
    /// page only for their own problems. Empty while the fleet is on hold.
    fn active_alerts(&self, poll: &WardenPoll) -> Vec<v1::FleetAlert> {
        if self.is_on_hold() {
            return Vec::new();
        }

        if let Some((since, problem)) = &self.outage {
            let outage = clock::now().saturating_since(*since);
            let is_worker = self.settings.k3s.is_some() && self.group == SlotGroup::Worker;
            let urgent = poll.wants_slot() && outage >= self.settings.status_interval * STALE_INTERVALS;
            let should_page = urgent || (!is_worker && outage >= self.settings.page_after);
            return if should_page { vec![alerts::etcd_unreachable(outage, problem)] } else { Vec::new() };
        }

        let watches_fleet = self.survey.is_some() || poll.wants_slot();
        let slots = self.shared.slots.iter().filter(|held| watches_fleet || self.slot_keeper.owns(held));
        let breaker = if watches_fleet { self.saved.breaker.as_ref().and_then(alerts::breaker_tripped) } else { None };
        let stuck = alerts::stuck_slot(slots, self.settings.page_after, clock::unix_ms());
        let stale = self.survey.as_ref().and_then(|survey| alerts::stale_nodes(&self.absences, survey.enrolled_count));
        [breaker, stuck, stale].into_iter().flatten().collect()
    }

    /// The alerts that etcd's last answer shows to be resolved.
    fn cleared_alerts(&self) -> Vec<String> {
        if self.outage.is_some() || self.shared.revision == 0 {
            return Vec::new();
        }

        let stuck = alerts::stuck_slot(self.shared.slots.iter(), self.settings.page_after, clock::unix_ms());
        // A node that is no longer a monitor has no survey, and clears the alert for stale nodes.
        let is_stale_cleared =
            if self.survey.is_some() { self.absences.is_no_node_missing() } else { self.skips_survey };
        let checks = [
            (FleetCause::Unreachable, true),
            (FleetCause::Breaker, self.saved.breaker.as_ref().is_none_or(|breaker| !breaker.on)),
            (FleetCause::SlotStuck, stuck.is_none()),
            (FleetCause::Stale, is_stale_cleared),
        ];
        checks.into_iter().filter(|(_, cleared)| *cleared).map(|(alert, _)| alert.to_string()).collect()
    }

    /// The latest state of the fleet-wide hold, on or off, to send to the warden. `None` until it is known.
    pub(super) fn fleet_hold(&self) -> Option<v1::FleetHold> {
        self.saved.hold.as_ref().map(|hold| v1::FleetHold {
            serial: hold.serial,
            on: hold.on,
            reason: untrusted::safe_line(&format!("{} (set on {})", hold.reason, hold.by)),
            until: hold.until_ms.map(|until| until.div_ceil(1000)),
        })
    }

    pub(super) fn outage_error(&self) -> Option<&str> {
        self.outage.as_ref().map(|(_, problem)| problem.as_str())
    }

    pub(super) fn set_metrics(&self, metrics: &FleetMetrics, poll: &WardenPoll) {
        let claims = self.shared.slots.iter().filter_map(|held| held.parse_claim());
        let oldest_slot_ms = claims.map(|claim| clock::unix_ms().saturating_sub(claim.since_ms)).max().unwrap_or(0);

        metrics.etcd_up.set(self.outage.is_none().into());
        metrics.slot_held.set(self.holds_slot().into());
        metrics.slot_waiting.set(poll.wants_slot().into());
        metrics.slot_age.set(i64::try_from(oldest_slot_ms / 1000).unwrap_or(i64::MAX));
        metrics.hold.set(self.is_on_hold().into());
        metrics.breaker_tripped.set(self.saved.breaker.as_ref().is_some_and(|breaker| breaker.on).into());
        metrics.set_node_counts(self.latest_survey());
    }
}
