//! The fleet process: an unprivileged relay between one node's warden and the fleet's etcd.
//!
//! Once a second it polls the warden ([`link`]), syncs with etcd ([`member`]), and reports the result to the warden.
//! It can refuse a repair slot (the permission to restart k3s), pass on a fleet hold and ask for a page. It cannot
//! start a repair.

mod absences;
mod alerts;
mod describe;
mod etcd_watch;
mod link;
mod member;
mod member_pages;
mod metrics;
mod saved;
pub mod simulated;
mod updates;
mod view_socket;

use crate::daemon::metrics::FleetMetrics;
use crate::identity::{self, expiry};
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use link::Link;
use member::Member;
use member_pages::MemberPages;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::{feed_watchdog, notify, set_status};
use zeta_bft_net::http::{self, Health};
use zeta_bft_net::v1;

/// Time between two reports to the warden.
const TICK: Duration = Duration::from_secs(1);

/// Runs the fleet process until `shutdown` completes. A repair slot that this node holds is not released at shutdown.
pub async fn run(
    paths: FleetPaths,
    settings: FleetSettings,
    mode: Mode,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Failure> {
    tokio::spawn(view_socket::serve(paths.clone(), settings.clone()));
    let key = identity::load_or_create_key(&paths)?;
    let metrics = FleetMetrics::new();
    let health = Health::starting();
    let announce = paths.0.metrics_address("fleet");
    let never = std::future::pending();
    let web = http::routes(metrics.exposition.clone(), health.clone());
    http::serve(settings.metrics, http::IfBusy::Retry, announce, web, never).await?;
    let mut link = Link::new(paths.clone());
    let (probed, findings) = tokio::sync::watch::channel(None);
    let probes = etcd_watch::run(&paths, &settings, key.public(), probed);
    let mut member = Member::new(paths.clone(), settings.clone(), mode, key);
    let mut reminder = expiry::Reminder::default();
    let mut member_pages = MemberPages::new(&settings);
    notify(&[sd_notify::NotifyState::Ready]);

    let work = async {
        let mut report = v1::FleetReport { hold: member.hold(), ..v1::FleetReport::default() };
        loop {
            let local = link.exchange(report.clone()).await;
            let certificates_end = member.applied().certificates_end;
            let mut next = member.round(&local).await;
            if member.applied().certificates_end != certificates_end {
                reminder = expiry::Reminder::default();
            }
            reminder.add_to(&mut next, || expiry::read(&paths, &settings));
            member.set_metrics(&metrics, &local);
            if let Some(findings) = &*findings.borrow() {
                member.set_down_member(findings.own.as_ref().map(|own| own.endpoint.clone()));
                member_pages.add_to(&mut next, findings, member.survey(), member.is_on_hold(), clock::now());
                findings.add_alarm_to(&mut next);
                metrics.set_etcd(&findings.health);
            }
            match member.outage() {
                Some(problem) => health.not_ready(format!("etcd is unreachable: {problem}")),
                None => health.ready(),
            }
            set_status(|| match member.outage() {
                Some(_) => "etcd is unreachable; see the log for the error".to_owned(),
                None => "connected to etcd".to_owned(),
            });
            if next.grant.is_none() && next.hold == report.hold {
                tokio::time::sleep(TICK).await;
            }
            report = next;
        }
    };
    tokio::select! {
        () = shutdown => Ok(()),
        never = feed_watchdog() => match never {},
        never = probes => match never {},
        ended = work => ended,
    }
}
