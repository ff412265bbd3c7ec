//! `FleetGateService`: the socket on which the fleet process tells the warden when it may repair k3s. It is served only
//! if `[fleet]` is configured.
//!
//! The fleet hold (a fleet-wide pause of repairs) is kept in its own file. So the hold applies as soon as the warden
//! starts, even if etcd and the fleet process are down.

use super::mailbox::{Mailbox, WardenStopping};
use super::operator_socket::{accepted_seq, checked_reason};
use super::settings::FleetGateSettings;
use prost::Message as _;
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_core::protocol::types::{EpisodeId, Timestamp};
use zeta_bft_core::protocol::warden::gate::{
    FleetAlert, FleetCause, FleetHold, FleetOptions, FleetReport, NodeAbsence, SlotGrant, last_restart_seq,
};
use zeta_bft_core::protocol::warden::{RecoveredJournal, WardenAnswer, WardenInput};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_net::grpc::error::ServeError;
use zeta_bft_net::grpc::server::{KEEP_ALIVE, UnixServer, calling_process, ordering_user, serve};
use zeta_bft_net::v1;
use zeta_bft_net::v1::fleet_gate_service_server::{FleetGateService, FleetGateServiceServer, SERVICE_NAME};
use zeta_bft_untrusted as untrusted;

struct FleetSocket {
    user: &'static str,
    /// The uid of the fleet process; `None` if its user does not exist.
    reporter_uid: Option<u32>,
    /// The uid, besides root, that may let a waiting repair proceed without the fleet's permission.
    operator_uid: Option<u32>,
    hold_file: PathBuf,
    /// The current content of `hold_file`.
    saved_hold: Mutex<v1::FleetHold>,
    mailbox: Mailbox,
}

/// Serves the fleet's socket. Under `zeta-bft up` the fleet process runs as the warden's own user.
pub(super) fn listen(fleet: &FleetGateSettings, paths: &Paths, mailbox: Mailbox) -> Result<UnixServer, ServeError> {
    let user = fleet.user;
    let hold_file = fleet.hold_file.clone();
    let own_uid = if ServiceManager::for_paths(paths) == ServiceManager::Up {
        Some(rustix::process::geteuid().as_raw())
    } else {
        None
    };
    let reporter = own_uid.or_else(|| uzers::get_user_by_name(user).map(|account| account.uid()));
    if reporter.is_none() {
        tracing::error!("user {user} does not exist, so no fleet slot can be granted; run `systemd-sysusers`");
    }

    let saved = Mutex::new(read_hold(&hold_file));
    let socket =
        FleetSocket { user, reporter_uid: reporter, operator_uid: own_uid, hold_file, saved_hold: saved, mailbox };
    let routes = Routes::new(FleetGateServiceServer::new(socket));
    let mode = if own_uid.is_some() { 0o600 } else { 0o666 };
    serve(&fleet.socket, mode, reporter, &[SERVICE_NAME], routes, KEEP_ALIVE)
}

/// The fleet's settings for the core, with the saved fleet hold.
pub(super) fn load_core_options(fleet: &FleetGateSettings, recovered: &RecoveredJournal) -> FleetOptions {
    FleetOptions {
        last_restart: fleet.k3s.as_ref().map_or(0, |k3s| last_restart_seq(recovered, k3s, &Proto)),
        hold: active_hold(&read_hold(&fleet.hold_file)),
    }
}

/// Reads the saved fleet hold. If the file is unreadable, the hold is assumed to be on until the fleet process rewrites
/// the file.
fn read_hold(file: &Path) -> v1::FleetHold {
    let read = match files::read_regular(file, files::SMALL_FILE) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return v1::FleetHold::default(),
        read => read.ok().and_then(|bytes| v1::FleetHold::decode(&bytes[..]).ok()),
    };
    read.unwrap_or_else(|| v1::FleetHold {
        on: true,
        reason: format!("{} is unreadable", file.display()),
        ..v1::FleetHold::default()
    })
}

/// Converts the fleet's hold record to the core's type, with its reason sanitised. `None` if the hold is off.
fn active_hold(hold: &v1::FleetHold) -> Option<FleetHold> {
    if !hold.on {
        return None;
    }
    Some(FleetHold { reason: format!("fleet hold: {}", untrusted::safe_line(&hold.reason)), until: hold.until })
}

/// Whether the `reported` hold is older than the active `saved` one, and could end or shorten it. This happens when the
/// fleet process has lost its state and etcd was restored from a backup.
fn is_hold_outdated(reported: &v1::FleetHold, saved: &v1::FleetHold) -> bool {
    saved.on && reported.serial < saved.serial && (!reported.on || reported.until.is_some())
}

fn decode_absence(reported: &v1::FleetAbsence) -> NodeAbsence {
    let v1::FleetAbsence { node, since_ms, first_ms, count } = reported;
    NodeAbsence { node: untrusted::safe_line(node), since_ms: *since_ms, first_ms: *first_ms, count: *count }
}

impl FleetSocket {
    /// Applies a fleet-wide hold on repairs, or its release, and saves it to disk. An outdated record is ignored.
    /// Returns the serial number of the record that is now on disk.
    async fn apply_hold(&self, hold: Option<v1::FleetHold>) -> Result<u64, WardenStopping> {
        let mut saved = self.saved_hold.lock().await;
        let Some(hold) = hold.filter(|hold| !is_hold_outdated(hold, &saved)) else { return Ok(saved.serial) };
        let applied = active_hold(&hold);
        self.mailbox.request(|reply| WardenInput::FleetHoldSet { hold: applied, reply }).await?;

        if hold != *saved {
            let file = self.hold_file.clone();
            let bytes = hold.encode_to_vec();
            let written = tokio::task::spawn_blocking(move || files::replace(&file, &bytes, 0o600)).await;
            match written.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => {
                    tracing::info!(on = hold.on, reason = untrusted::safe_line(&hold.reason), "fleet hold changed");
                    *saved = hold;
                }
                Err(error) => tracing::error!(%error, "cannot save the fleet hold; a restart would lose it"),
            }
        }
        Ok(saved.serial)
    }
}

#[tonic::async_trait]
impl FleetGateService for FleetSocket {
    /// Passes the fleet process's hold, slot grant and alerts to the core, and replies with the state of the k3s
    /// repair. Only the fleet's user may call this, and causes that are not fleet alerts are dropped.
    async fn report(&self, request: Request<v1::FleetReport>) -> Result<Response<v1::FleetGate>, Status> {
        if Some(calling_process(&request)?.uid) != self.reporter_uid {
            return Err(Status::permission_denied(format!("only user {} may report", self.user)));
        }
        let v1::FleetReport { grant, hold, blocker, alerts, cleared } = request.into_inner();
        let hold_serial = self.apply_hold(hold).await?;

        let parse_fleet_cause = FleetCause::from_word;
        let decode_alert = |alert: &v1::FleetAlert| {
            Some(FleetAlert {
                cause: parse_fleet_cause(&alert.cause)?,
                text: untrusted::safe_line(&alert.text),
                since_ms: alert.since_ms,
                absences: alert.absences.iter().map(decode_absence).collect(),
            })
        };
        let report = FleetReport {
            grant: grant.map(|grant| SlotGrant {
                episode: EpisodeId(grant.episode),
                until: Timestamp::from_nanos(grant.until_ns),
            }),
            blocker: blocker.as_deref().map(untrusted::safe_line),
            alerts: alerts.iter().filter_map(decode_alert).collect(),
            cleared: cleared.iter().filter_map(|cause| parse_fleet_cause(cause)).collect(),
        };

        let answer = self.mailbox.request(|reply| WardenInput::FleetReported { report, reply }).await?;
        let WardenAnswer::Gate(Some(status)) = answer else {
            return Err(Status::unavailable("it is starting, or its journal is unusable"));
        };
        Ok(Response::new(v1::FleetGate {
            at_ns: status.at.as_nanos(),
            episode: status.episode.0,
            wants_slot: status.wants_slot,
            acting: status.is_repairing,
            last_restart: status.last_restart,
            healthy: status.is_healthy,
            hold_serial,
        }))
    }

    /// Lets the waiting k3s repair go ahead without a fleet slot, on the operator's order.
    async fn r#override(
        &self,
        request: Request<v1::FleetOverrideRequest>,
    ) -> Result<Response<v1::OperatorResponse>, Status> {
        let uid = calling_process(&request)?.uid;
        if uid != 0 && Some(uid) != self.operator_uid {
            return Err(Status::permission_denied(format!("only root may override, not uid {uid}")));
        }

        let uid = ordering_user(&request, request.get_ref().sudo_uid)?;
        let reason = checked_reason(&request.get_ref().reason)?;
        let mut changes = self.mailbox.news();
        let answer = self.mailbox.request(|reply| WardenInput::SlotOverridden { uid, reason, reply }).await?;
        let seq = accepted_seq(answer)?;

        // Reply only once the override's record is on disk.
        while self.mailbox.look(|snapshot| snapshot.durable).await? < seq {
            changes.changed().await.map_err(|_| WardenStopping)?;
        }

        let text =
            "the waiting repair goes ahead without a fleet slot; this is recorded in `zeta-bft history --operator`"
                .into();
        Ok(Response::new(v1::OperatorResponse { text }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_record_ends_or_shortens_a_fleet_hold() {
        let record = |serial, on, until| v1::FleetHold { serial, on, until, reason: String::new() };
        let hold = record(5, true, None);
        for (reported, outdated) in [
            (record(0, false, None), true),
            (record(4, false, None), true),
            (record(4, true, Some(1)), true),
            (record(0, true, None), false),
            (record(5, true, None), false),
            (record(6, true, Some(1)), false),
            (record(6, false, None), false),
        ] {
            assert_eq!(is_hold_outdated(&reported, &hold), outdated, "{reported:?}");
        }
        assert!(!is_hold_outdated(&record(4, true, Some(1)), &record(5, false, None)));
    }
}
