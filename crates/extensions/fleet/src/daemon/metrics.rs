//! Metrics of the fleet process.

use crate::members::{Alarm, EtcdHealth};
use crate::survey::FleetSurvey;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use zeta_bft_net::exposition::{Exposition, into_exposition};
use zeta_bft_net::metrics::{FixedFamily, Labels, new_registry, register};

const NODE_STATES: [&str; 3] = ["enrolled", "stale", "failing"];

#[derive(Debug)]
pub(super) struct FleetMetrics {
    pub(super) exposition: Exposition,
    pub(super) etcd_up: Gauge,
    pub(super) slot_held: Gauge,
    pub(super) slot_waiting: Gauge,
    pub(super) slot_age: Gauge,
    pub(super) hold: Gauge,
    pub(super) breaker_tripped: Gauge,
    nodes: FixedFamily<Gauge, 1>,
    /// The health of each etcd member, labelled by endpoint. The endpoints come from the configuration or the signed
    /// node list, never from etcd's replies.
    members: Family<Labels<1>, Gauge>,
    alarms: FixedFamily<Gauge, 1>,
}

impl FleetMetrics {
    pub(super) fn new() -> Self {
        let mut r = new_registry();
        let mut gauge = |name, help| register(&mut r, name, help, Gauge::default());
        let etcd_up = gauge("zeta_bft_fleet_etcd_up", "1 while the fleet's etcd answers");
        let slot_held = gauge("zeta_bft_fleet_slot_held", "1 while this node holds a repair slot");
        let slot_waiting = gauge("zeta_bft_fleet_slot_waiting", "1 while a repair on this node waits for a slot");
        let slot_age =
            gauge("zeta_bft_fleet_slot_age_seconds", "Age of the oldest slot held by any node; 0 if none is held");
        let hold = gauge("zeta_bft_fleet_hold", "1 during a fleet hold");
        let breaker_tripped = gauge("zeta_bft_fleet_breaker_tripped", "1 while the circuit breaker is tripped");

        let help = "Nodes of the fleet; 0 on a node that is not one of its monitors";
        let nodes = FixedFamily::new(&mut r, "zeta_bft_fleet_nodes", help, ["state"], NODE_STATES.map(|state| [state]));
        let help = "1 while this member of the fleet's etcd is healthy; only on monitors and members";
        let members = register(&mut r, "zeta_bft_fleet_etcd_member_up", help, Family::default());
        let help = "1 while the fleet's etcd has raised this alarm";
        let kinds = Alarm::ALL.iter().map(|alarm| [alarm.as_str()]);
        let alarms = FixedFamily::new(&mut r, "zeta_bft_fleet_etcd_alarm", help, ["alarm"], kinds);
        Self {
            exposition: into_exposition(r),
            etcd_up,
            slot_held,
            slot_waiting,
            slot_age,
            hold,
            breaker_tripped,
            nodes,
            members,
            alarms,
        }
    }

    pub(super) fn set_etcd_health(&self, etcd: &EtcdHealth) {
        self.members.clear();
        for member in &etcd.members {
            self.members.get_or_create(&[("endpoint", member.endpoint.clone())]).set(member.healthy.into());
        }

        // If the alarms could not be read, their gauges keep the last values.
        if etcd.alarms.is_some() {
            for alarm in Alarm::ALL.iter() {
                self.alarms.set([alarm.as_str()], etcd.active_alarms().contains(alarm).into());
            }
        }
    }

    /// Sets the numbers of enrolled, stale and failing nodes.
    pub(super) fn set_node_counts(&self, survey: Option<&FleetSurvey>) {
        let counts =
            survey.map_or([0; 3], |survey| [survey.enrolled_count, survey.stale.len(), survey.failing.0.len()]);
        for (state, count) in NODE_STATES.into_iter().zip(counts) {
            self.nodes.set([state], i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
