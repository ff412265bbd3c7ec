//! The operator's commands for the whole fleet: hold, release, resume, unlock, override.

use super::CONFIRM_PAUSE;
use crate::breaker::Failures;
use crate::connection::{Fleet, etcd_failed};
use crate::etcd::EtcdError;
use crate::etcd::store::SwitchName;
use crate::name_some;
use crate::paths::FleetPaths;
use crate::slot::{Held, Unlock};
use crate::switch::Switch;
use crate::view::{self, NodeView};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::client::connect_quietly;
use zeta_bft_net::v1::FleetOverrideRequest;
use zeta_bft_net::v1::fleet_gate_service_client::FleetGateServiceClient;
use zeta_bft_untrusted as untrusted;

const OVERRIDE_LIMIT: Duration = Duration::from_secs(10);

pub async fn hold(mut fleet: Fleet, on: bool, duration: Option<Duration>, reason: &str) -> Result<ExitCode, Failure> {
    let until_ms = duration.map(|time| u64::try_from((clock::unix() + time).as_millis()).unwrap_or(u64::MAX));
    let is_longer = |earlier: &Switch| until_ms.is_some_and(|until_ms| earlier.is_on(until_ms));
    let change = |earlier: &Switch, next: Switch| match is_longer(earlier) {
        true => Switch { serial: next.serial, ..earlier.clone() },
        false => Switch { on, until_ms, ..next },
    };

    let (earlier, serial) = set(&mut fleet, SwitchName::Hold, change, reason, None).await?;
    if on && earlier.is_on(clock::unix_ms()) {
        let end = earlier.until_ms.map_or_else(|| "released".to_owned(), zeta_bft_host::dates::rfc3339_ms);
        let done = if is_longer(&earlier) { "kept the longer" } else { "replaced the" };
        let text = format!("{done} hold until {end}, set on {}: {}", earlier.by, earlier.reason);
        say!("{}", untrusted::line(&text));
    }

    let what = if on { "the fleet is on hold" } else { "the fleet hold is released" };
    let deadline = clock::deadline(fleet.settings.interval * 2 + Duration::from_secs(5));
    let is_behind = |node: &&NodeView| node.hold_serial < serial;
    let nodes = loop {
        let nodes = view::nodes(&mut fleet)
            .await
            .map_err(|error| Failure::new(format!("{what}, but the nodes' confirmations cannot be read: {error}")))?;
        if !nodes.iter().filter(is_behind).any(|node| !node.stale) || clock::is_past(deadline) {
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
    say!("not confirmed by {}; a node follows as soon as it reaches etcd", name_some(missing));
    Ok(ExitCode::FAILURE)
}

pub async fn resume(mut fleet: Fleet, reason: &str) -> Result<ExitCode, Failure> {
    let failing = fleet.store.survey(&fleet.enrolment).await.map_err(etcd_failed)?.failing;
    set(&mut fleet, SwitchName::Breaker, |_, next| next, reason, Some(&failing)).await?;
    say!("the circuit breaker is reset");
    if !failing.0.is_empty() {
        say!("k3s still fails on {}; those nodes may now restart it in turn", name_some(failing.0.keys()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a new state of the fleet hold or the circuit breaker to etcd. The state is "off" unless `change` turns it on.
/// `change` also gets the previous state. Returns that, and the new serial number.
async fn set(
    fleet: &mut Fleet,
    name: SwitchName,
    change: impl Fn(&Switch, Switch) -> Switch,
    reason: &str,
    acknowledged: Option<&Failures>,
) -> Result<(Switch, u64), Failure> {
    let node = fleet.settings.node.as_str();
    for _ in 0..5 {
        let shared = fleet.store.exchange(node, None).await.map_err(etcd_failed)?;
        let stored = if name == SwitchName::Hold { &shared.hold } else { &shared.breaker };
        let switch = change(&stored.switch, stored.switch.next(false, node, reason, clock::unix_ms()));
        if fleet.store.set(name, stored, &switch, acknowledged).await.map_err(outcome_unknown)? {
            return Ok((stored.switch.clone(), switch.serial));
        }
    }
    Err(Failure::new("the record in etcd keeps changing; nothing was written").hint("try again"))
}

fn outcome_unknown(error: EtcdError) -> Failure {
    match error {
        EtcdError::Unavailable(_) => {
            etcd_failed(error).hint("the change may still take effect; check `zeta-bft fleet`")
        }
        _ => etcd_failed(error),
    }
}

pub async fn unlock(mut fleet: Fleet, which: Option<&str>, reason: String) -> Result<ExitCode, Failure> {
    let by = fleet.settings.node.to_string();
    let now_ms = clock::unix_ms();
    let slots = fleet.store.exchange(&by, None).await.map_err(etcd_failed)?.slots;
    let describe = |held: &Held| untrusted::line(&held.describe(now_ms));
    let is_meant = |held: &&Held| {
        which
            .is_none_or(|which| held.slot.to_string() == which || held.claim().is_some_and(|claim| claim.node == which))
    };
    let [held] = slots.iter().filter(is_meant).collect::<Vec<_>>()[..] else {
        if slots.is_empty() {
            return Err(Failure::new("no slot is held"));
        }
        let all: Vec<_> = slots.iter().map(describe).collect();
        return Err(Failure::new(format!("name one of the held slots: {}", all.join("; "))));
    };
    let record = held.claim().map(|claim| Unlock { claim, by, reason, at_ms: now_ms });
    if !fleet.store.release(held, record.as_ref()).await.map_err(outcome_unknown)? {
        return Err(Failure::new(format!("slot {} has just changed and was not unlocked", held.slot))
            .hint("check `zeta-bft fleet` and try again"));
    }
    say!("unlocked: {}", describe(held));
    Ok(ExitCode::SUCCESS)
}

pub async fn override_slot(paths: &FleetPaths, reason: String) -> Result<ExitCode, Failure> {
    let connection = connect_quietly(&paths.gate_socket()).await;
    let connection = connection.map_err(|error| Failure::new(error).hint("check that the warden is running"))?;
    let mut warden = FleetGateServiceClient::new(connection.channel);
    let answer = tokio::time::timeout(OVERRIDE_LIMIT, warden.r#override(FleetOverrideRequest { reason })).await;
    let answer = answer
        .map_err(|_| Failure::new("the warden did not answer in time").hint("check `zeta-bft history --operator`"))?;
    say!("{}", answer.map_err(|status| Failure::new(untrusted::line(status.message())))?.into_inner().text);
    Ok(ExitCode::SUCCESS)
}
