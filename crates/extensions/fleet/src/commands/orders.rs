//! The operator's commands for the whole fleet: hold, release, resume, unlock, override.

use super::CONFIRM_PAUSE;
use crate::abbreviate_names;
use crate::breaker::FailingNodes;
use crate::connection::{FleetConnection, etcd_failure};
use crate::etcd::EtcdError;
use crate::etcd::store::SwitchName;
use crate::paths::FleetPaths;
use crate::slot::{HeldSlot, UnlockRecord};
use crate::switch::FleetSwitch;
use crate::view::{self, NodeView};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::client::{connect_with_rare_pings, sudo_uid};
use zeta_bft_net::v1::FleetOverrideRequest;
use zeta_bft_net::v1::fleet_gate_service_client::FleetGateServiceClient;
use zeta_bft_untrusted as untrusted;

const OVERRIDE_LIMIT: Duration = Duration::from_secs(10);

/// Puts the fleet on hold, or releases the hold if `on` is false. Then waits for the nodes to confirm.
///
/// A hold with a `duration` does not shorten an earlier hold that lasts longer.
pub async fn set_hold(
    mut fleet: FleetConnection,
    on: bool,
    duration: Option<Duration>,
    reason: &str,
) -> Result<ExitCode, Failure> {
    let until_ms =
        duration.map(|time| u64::try_from((clock::since_unix_epoch() + time).as_millis()).unwrap_or(u64::MAX));
    let outlasts_new_hold = |earlier: &FleetSwitch| until_ms.is_some_and(|until_ms| earlier.is_on(until_ms));
    let change = |earlier: &FleetSwitch, next: FleetSwitch| {
        if outlasts_new_hold(earlier) {
            FleetSwitch { serial: next.serial, ..earlier.clone() }
        } else {
            FleetSwitch { on, until_ms, ..next }
        }
    };

    let (earlier, serial) = write_switch(&mut fleet, SwitchName::Hold, change, reason, None).await?;
    if on && earlier.is_on(clock::unix_ms()) {
        let end = earlier.until_ms.map_or_else(|| "released".to_owned(), zeta_bft_host::dates::rfc3339_ms);
        let done = if outlasts_new_hold(&earlier) { "kept the longer" } else { "replaced the" };
        let text = format!("{done} hold until {end}, set on {}: {}", earlier.by, earlier.reason);
        say!("{}", untrusted::safe_line(&text));
    }

    let what = if on { "the fleet is on hold" } else { "the fleet hold is released" };
    let deadline = clock::deadline(fleet.settings.status_interval * 2 + Duration::from_secs(5));
    let is_behind = |node: &&NodeView| node.hold_serial < serial;
    let nodes = loop {
        let nodes = view::read_nodes(&mut fleet)
            .await
            .map_err(|error| Failure::new(format!("{what}, but the nodes' confirmations cannot be read: {error}")))?;
        let awaits_live_node = nodes.iter().filter(is_behind).any(|node| !node.stale);
        if !awaits_live_node || clock::is_past(deadline) {
            break nodes;
        }
        tokio::time::sleep(CONFIRM_PAUSE).await;
    };

    let enrolled: Vec<_> = nodes.iter().filter(|node| node.enrolled).collect();
    let missing: Vec<_> =
        enrolled.iter().filter(|node| !node.verified || is_behind(node)).map(|node| &node.node).collect();
    say!("{what}; {} of {} nodes have confirmed", enrolled.len() - missing.len(), enrolled.len());

    if missing.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    say!("not confirmed by {}; a node follows as soon as it reaches etcd", abbreviate_names(missing));
    Ok(ExitCode::FAILURE)
}

/// Resets the circuit breaker, and acknowledges the current k3s failures so that they do not trip it again.
pub async fn reset_breaker(mut fleet: FleetConnection, reason: &str) -> Result<ExitCode, Failure> {
    let failing = fleet.store.survey_nodes(&fleet.enrolment).await.map_err(etcd_failure)?.failing;
    write_switch(&mut fleet, SwitchName::Breaker, |_, switched_off| switched_off, reason, Some(&failing)).await?;
    say!("the circuit breaker is reset");
    if !failing.0.is_empty() {
        say!("k3s still fails on {}; those nodes may now restart it in turn", abbreviate_names(failing.0.keys()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a new state of the fleet hold or the circuit breaker to etcd. Returns the previous state and the new serial
/// number.
///
/// `change` gets the previous state and a next state that is off, and returns the state to write.
async fn write_switch(
    fleet: &mut FleetConnection,
    name: SwitchName,
    change: impl Fn(&FleetSwitch, FleetSwitch) -> FleetSwitch,
    reason: &str,
    acknowledged: Option<&FailingNodes>,
) -> Result<(FleetSwitch, u64), Failure> {
    let node = fleet.settings.node.as_str();
    // The write fails if another node has written since the read. Then read again and retry.
    for _ in 0..5 {
        let shared = fleet.store.publish_and_read(node, None).await.map_err(etcd_failure)?;
        let stored = if name == SwitchName::Hold { &shared.hold } else { &shared.breaker };
        let switch = change(&stored.switch, stored.switch.next_record(false, node, reason, clock::unix_ms()));
        if fleet.store.write_switch(name, stored, &switch, acknowledged).await.map_err(write_failure)? {
            return Ok((stored.switch.clone(), switch.serial));
        }
    }
    Err(Failure::new("the record in etcd keeps changing; nothing was written").hint("try again"))
}

/// Converts the error of a write to etcd. If etcd was unavailable, the hint warns that the write may still take effect.
fn write_failure(error: EtcdError) -> Failure {
    match error {
        EtcdError::Unavailable(_) => {
            etcd_failure(error).hint("the change may still take effect; check `zeta-bft fleet`")
        }
        _ => etcd_failure(error),
    }
}

/// Frees one repair slot. `which` names the slot or its holder, and may be left out if only one slot is held.
pub async fn unlock_slot(mut fleet: FleetConnection, which: Option<&str>, reason: String) -> Result<ExitCode, Failure> {
    let by = fleet.settings.node.to_string();
    let now_ms = clock::unix_ms();
    let slots = fleet.store.publish_and_read(&by, None).await.map_err(etcd_failure)?.slots;
    let describe = |held: &HeldSlot| untrusted::safe_line(&held.describe(now_ms));

    let is_selected = |held: &&HeldSlot| match which {
        Some(name) => held.slot.to_string() == name || held.parse_claim().is_some_and(|claim| claim.node == name),
        None => true,
    };
    let [held] = slots.iter().filter(is_selected).collect::<Vec<_>>()[..] else {
        if slots.is_empty() {
            return Err(Failure::new("no slot is held"));
        }
        let all: Vec<_> = slots.iter().map(describe).collect();
        return Err(Failure::new(format!("name one of the held slots: {}", all.join("; "))));
    };

    let record = held.parse_claim().map(|claim| UnlockRecord { claim, by, reason, at_ms: now_ms });
    if !fleet.store.release_slot(held, record.as_ref()).await.map_err(write_failure)? {
        return Err(Failure::new(format!("slot {} has just changed and was not unlocked", held.slot))
            .hint("check `zeta-bft fleet` and try again"));
    }
    say!("unlocked: {}", describe(held));
    Ok(ExitCode::SUCCESS)
}

/// Asks this node's warden to let the waiting k3s repair go ahead without a repair slot.
pub async fn override_slot(paths: &FleetPaths, reason: String) -> Result<ExitCode, Failure> {
    let connection = connect_with_rare_pings(&paths.gate_socket()).await;
    let connection = connection.map_err(|error| Failure::new(error).hint("check that the warden is running"))?;
    let mut warden = FleetGateServiceClient::new(connection.channel);

    let answer =
        tokio::time::timeout(OVERRIDE_LIMIT, warden.r#override(FleetOverrideRequest { reason, sudo_uid: sudo_uid() }))
            .await;
    let answer = answer
        .map_err(|_| Failure::new("the warden did not answer in time").hint("check `zeta-bft history --operator`"))?;
    let response = answer.map_err(|status| Failure::new(untrusted::safe_line(status.message())))?;
    say!("{}", response.into_inner().text);
    Ok(ExitCode::SUCCESS)
}
