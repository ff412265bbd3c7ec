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
use link::WardenClient;
use member::EtcdLoop;
use member_pages::DownMemberPager;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::{feed_watchdog, notify, set_status};
use zeta_bft_net::http::{self, DaemonHealth};
use zeta_bft_net::v1;

/// Time between two reports to the warden.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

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
    let health = DaemonHealth::starting();
    let address_file = paths.0.metrics_address("fleet");
    let never = std::future::pending();
    let web = http::routes(metrics.exposition.clone(), health.clone());
    http::serve(settings.metrics_address, http::IfPortBusy::Retry, address_file, web, never).await?;

    let mut link = WardenClient::new(paths.clone());
    let (findings_sender, findings) = tokio::sync::watch::channel(None);
    let probes = etcd_watch::run(&paths, &settings, key.public(), findings_sender);
    let mut etcd_loop = EtcdLoop::new(paths.clone(), settings.clone(), mode, key);
    let mut reminder = expiry::ExpiryReminder::default();
    let mut member_pager = DownMemberPager::new(&settings);
    notify(&[sd_notify::NotifyState::Ready]);

    let work = async {
        let mut report = v1::FleetReport { hold: etcd_loop.fleet_hold(), ..v1::FleetReport::default() };
        loop {
            let poll = link.report_and_poll(report.clone()).await;
            let certificates_end = etcd_loop.applied_updates().certificates_end;
            let mut next = etcd_loop.run_round(&poll).await;
            // If a certificate was renewed in this round, check the expiry dates again at once.
            if etcd_loop.applied_updates().certificates_end != certificates_end {
                reminder = expiry::ExpiryReminder::default();
            }
            reminder.update_report(&mut next, || expiry::read_certificate_expiries(&paths, &settings));

            etcd_loop.set_metrics(&metrics, &poll);
            if let Some(findings) = &*findings.borrow() {
                etcd_loop.set_own_down_member(findings.own_member_fault.as_ref().map(|own| own.endpoint.clone()));
                member_pager.update_report(
                    &mut next,
                    findings,
                    etcd_loop.latest_survey(),
                    etcd_loop.is_on_hold(),
                    clock::now(),
                );
                findings.update_alarm_alert(&mut next);
                metrics.set_etcd_health(&findings.health);
            }

            match etcd_loop.outage_error() {
                Some(problem) => health.not_ready(format!("etcd is unreachable: {problem}")),
                None => health.ready(),
            }
            set_status(|| match etcd_loop.outage_error() {
                Some(_) => "etcd is unreachable; see the log for the error".to_owned(),
                None => "connected to etcd".to_owned(),
            });

            // A grant or a changed hold goes to the warden at once.
            if next.grant.is_none() && next.hold == report.hold {
                tokio::time::sleep(REPORT_INTERVAL).await;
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
