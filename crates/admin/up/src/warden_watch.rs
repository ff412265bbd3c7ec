//! Pages about a warden that stays down, and sends the daily digest, as `zeta-bft-page@warden.service` does on an
//! installed node.

use super::delivery;
use super::pid1::{UnitName, UnitSupervisor};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::evidence::{LastExit, UnitState};
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, with_config_fallback};
use zeta_bft_host::systemd::BackendError;
use zeta_bft_paging::courier::Courier;
use zeta_bft_paging::digest::DigestSchedule;
use zeta_bft_paging::pager::outside::{ANSWER_LIMIT, WardenCheck, WardenWatch};
use zeta_bft_report::{client, error_watch};

/// Checks the warden at intervals and pages if it stays down. Also sends the daily digest. Runs until it is dropped.
pub(super) async fn run(supervisor: &UnitSupervisor, settings: &Settings, dir: &Path) -> Infallible {
    let paths = with_config_fallback(settings.paths.clone());
    let mut watch =
        WardenWatch::load(&paths, Arc::clone(&settings.policy), settings.has_fixed_repeats, settings.page.routes());
    let courier = Courier::new((supervisor.clone(), dir.to_owned()), |(supervisor, dir), notice| async move {
        delivery::deliver(&supervisor, &dir, &notice).await.map_err(BackendError::Refused)
    });

    let digests = send_digests(&paths, watch.check_interval(), &courier);
    let checks = async {
        loop {
            tokio::join!(
                tokio::time::sleep(watch.check_interval()),
                error_watch::run(settings, watch.check_interval())
            );
            if let Ok(current) = config::load(&paths) {
                watch.set_routes(current.page.routes());
            }

            let answer = tokio::time::timeout(ANSWER_LIMIT, client::fetch_quorum(&paths)).await;
            if let Some(state) = supervisor.state(&UnitName::Warden) {
                let has_answered = matches!(answer, Ok(Some(_)));
                watch.update(&warden_observation(has_answered, &state), &courier).await;
            }
        }
    };

    tokio::select! {
        never = checks => never,
        never = digests => never,
    }
}

/// Checks at every `interval` whether the daily digest is due under the current configuration, and sends it if so.
async fn send_digests(paths: &Paths, interval: Duration, courier: &Courier) -> Infallible {
    let mut schedule = DigestSchedule::load(paths);
    loop {
        tokio::time::sleep(interval).await;
        if let Ok(current) = config::load(paths) {
            schedule.send_due(&current.page, courier).await;
        }
    }
}

/// Describes the warden for the pager, from whether it `has_answered` and from the state of its unit.
fn warden_observation(has_answered: bool, state: &UnitState) -> WardenCheck {
    if has_answered {
        let crashed_at = state.active_since.filter(|_| state.restarts > 0);
        return WardenCheck::Answers { since_crash: crashed_at.map(|at| clock::now().saturating_since(at)) };
    }

    let how = match state.last_exit {
        LastExit::Code(code) => format!("it exited with status {code}"),
        LastExit::Signal(signal) => format!("it was killed by signal {signal}"),
        _ => "it does not answer".to_owned(),
    };
    WardenCheck::Silent { how }
}
