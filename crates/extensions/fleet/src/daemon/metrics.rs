//! Metrics of the fleet process.

use crate::members::{Alarm, EtcdHealth};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use zeta_bft_net::exposition::{Exposition, expose};
use zeta_bft_net::metrics::{Closed, Labels, register, registry};

const NODE_STATES: [&str; 3] = ["enrolled", "stale", "failing"];
const GAUGES: [(&str, &str); 6] = [
    ("zeta_bft_fleet_etcd_up", "1 while the fleet's etcd answers"),
    ("zeta_bft_fleet_slot_held", "1 while this node holds a repair slot"),
    ("zeta_bft_fleet_slot_waiting", "1 while a repair on this node waits for a slot"),
    ("zeta_bft_fleet_slot_age_seconds", "Age of the oldest slot held by any node; 0 if none is held"),
    ("zeta_bft_fleet_hold", "1 during a fleet hold"),
    ("zeta_bft_fleet_breaker_tripped", "1 while the circuit breaker is tripped"),
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Gauges {
    pub etcd_up: bool,
    pub slot_held: bool,
    pub slot_waiting: bool,
    pub oldest_slot_ms: u64,
    pub hold: bool,
    pub breaker: bool,
    /// The numbers of enrolled, stale and failing nodes.
    pub nodes: [usize; 3],
}

#[derive(Clone, Debug)]
pub(crate) struct FleetMetrics {
    exposition: Exposition,
    gauges: [Gauge; 6],
    nodes: Closed<Gauge, 1>,
    /// The health of each etcd member, labelled by endpoint. The endpoints come from the configuration or the signed
    /// node list, never from etcd's replies.
    members: Family<Labels<1>, Gauge>,
    alarms: Closed<Gauge, 1>,
}

impl FleetMetrics {
    pub(crate) fn new() -> Self {
        let mut r = registry();
        let gauges = GAUGES.map(|(name, help)| register(&mut r, name, help, Gauge::default()));
        let help = "Nodes of the fleet; 0 on a node that is not one of its monitors";
        let nodes = Closed::new(&mut r, "zeta_bft_fleet_nodes", help, ["state"], NODE_STATES.map(|state| [state]));
        let help = "1 while this member of the fleet's etcd is healthy; only on monitors and members";
        let members = register(&mut r, "zeta_bft_fleet_etcd_member_up", help, Family::default());
        let help = "1 while the fleet's etcd has raised this alarm";
        let kinds = Alarm::ALL.iter().map(|alarm| [alarm.as_str()]);
        let alarms = Closed::new(&mut r, "zeta_bft_fleet_etcd_alarm", help, ["alarm"], kinds);
        Self { exposition: expose(r), gauges, nodes, members, alarms }
    }

    pub(crate) fn exposition(&self) -> Exposition {
        self.exposition.clone()
    }

    pub(crate) fn set_etcd(&self, etcd: &EtcdHealth) {
        self.members.clear();
        for member in &etcd.members {
            self.members.get_or_create(&[("endpoint", member.endpoint.clone())]).set(member.healthy.into());
        }
        for alarm in Alarm::ALL.iter().filter(|_| etcd.alarms.is_some()) {
            self.alarms.set([alarm.as_str()], etcd.raised().contains(alarm).into());
        }
    }

    pub(crate) fn set(&self, now: &Gauges) {
        let age = i64::try_from(now.oldest_slot_ms / 1000).unwrap_or(i64::MAX);
        let [up, held, waiting, hold, breaker] =
            [now.etcd_up, now.slot_held, now.slot_waiting, now.hold, now.breaker].map(i64::from);
        for (gauge, value) in self.gauges.iter().zip([up, held, waiting, age, hold, breaker]) {
            gauge.set(value);
        }
        for (state, count) in NODE_STATES.into_iter().zip(now.nodes) {
            self.nodes.set([state], i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
