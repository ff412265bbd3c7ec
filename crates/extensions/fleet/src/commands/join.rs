//! `fleet join`: installs the files that `fleet init` wrote for this node (its bundle), starts its units, and checks
//! that its etcd member stays up.

use crate::admin::bundle::{self, ETCD_UNIT};
use crate::admin::membership::{BundledMember, JoinObstacle};
use crate::paths::FleetPaths;
use crate::settings::UNIT;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::tools::{read_unit_properties, run_tool};
use zeta_bft_core::protocol::types::{ClusterId, NodeId};
use zeta_bft_host::clock;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_host::tools::journalctl;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_untrusted as untrusted;

/// An etcd member that runs this long counts as started, because a member that cannot start exits much sooner.
const STAYS_UP_FOR: Duration = Duration::from_secs(5);
/// How long a new etcd member may take to join the others, if they have a quorum.
const JOINS_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct JoinOptions {
    /// Install the files, but start no unit.
    pub no_start: bool,
    /// Delete the copy of the bundle after the node has joined.
    pub delete: bool,
}

/// Checks and installs `bundle`, and then starts the fleet's units if systemd runs this node.
pub async fn run(
    paths: &FleetPaths,
    cluster: &ClusterId,
    node: &NodeId,
    bundle: &Path,
    JoinOptions { no_start, delete }: JoinOptions,
) -> Result<ExitCode, Failure> {
    let on_nixos = ServiceManager::for_paths(&paths.0) == ServiceManager::Systemd && current_platform().is_nixos();
    let unit_dir = if ServiceManager::for_paths(&paths.0) == ServiceManager::Up {
        paths.public_config_dir()
    } else {
        "/etc/systemd/system".into()
    };
    let owner = format!("{cluster}/{node}");
    bundle::check_owner(bundle, &owner)?;

    let mut member = BundledMember::read(bundle, paths, cluster.as_str())?;
    if let Some(member) = &mut member
        && let Some(obstacle) = member.find_obstacle().await
    {
        let replace = format!("run `zeta-bft fleet replace DIR {node}` where you ran `fleet init`");
        let hint = match obstacle {
            JoinObstacle::OutdatedBundle => format!("join with a new copy of DIR/nodes/{node}"),
            JoinObstacle::DataLost => format!("{replace}, then join with a new copy of the bundle"),
        };
        if !no_start {
            return Err(Failure::new(format!("{obstacle}; nothing was installed")).hint(hint));
        }
        complain!("warning: {obstacle}; {hint}");
    }

    bundle::install(bundle, paths, if on_nixos { None } else { Some(&*unit_dir) })?;
    say!("installed the fleet bundle of {owner}");
    if on_nixos {
        let etcd = if member.is_some() { " and zeta.bft.fleet.etcd.enable" } else { "" };
        say!("set zeta.bft.fleet.endpoints{etcd}, then rebuild");
    } else if ServiceManager::for_paths(&paths.0) == ServiceManager::Up || no_start {
        say!("it takes effect when the warden and the fleet process next start");
    } else {
        start_units(member).await?;
    }

    if delete {
        let done = if bundle::delete_copy(bundle)? { "deleted" } else { "kept the original bundle" };
        say!("{done} {}", bundle.display());
    }
    Ok(ExitCode::SUCCESS)
}

/// Enables and starts the etcd member, if this node has one, and the fleet process. Then waits for the member.
async fn start_units(member: Option<BundledMember>) -> Result<(), Failure> {
    systemctl(&["daemon-reload"]).await?;

    // Start this node's etcd member, if any. A running member need not restart, because etcd reloads renewed
    // certificates. The warden, in contrast, is restarted below, because it reads `[fleet]` only at start-up.
    if let Some(member) = &member {
        if !Path::new("/usr/bin/etcd").exists() {
            return Err(Failure::new("this node is an etcd member, but /usr/bin/etcd is missing")
                .hint("run `systemctl mask etcd && apt-get install etcd-server`, then join again"));
        }
        systemctl(&["enable", "--quiet", ETCD_UNIT]).await?;
        // If the etcd member being installed has no data yet, any etcd running here must be the old member that it
        // replaces. In that case use `restart` instead of `start`.
        systemctl(&[if member.has_data() { "start" } else { "restart" }, ETCD_UNIT]).await?;
    }

    systemctl(&["enable", "--quiet", UNIT]).await?;
    systemctl(&["try-restart", "zeta-bft-warden.service"]).await?;
    systemctl(&["restart", UNIT]).await?;

    let in_quorum = match member {
        Some(member) => await_member_in_quorum(member).await?,
        None => true,
    };
    if in_quorum {
        say!("started; see `zeta-bft fleet`");
    } else {
        say!("the etcd member is running, but has no quorum yet; join the other members, then see `zeta-bft fleet`");
    }
    Ok(())
}

/// Waits for this node's etcd member. Returns true once it is in a quorum, or false if it keeps running but etcd has no
/// quorum yet. Fails if it exits, or does not join an existing quorum within [`JOINS_WITHIN`].
async fn await_member_in_quorum(mut member: BundledMember) -> Result<bool, Failure> {
    let see_log = format!("see `journalctl -u {ETCD_UNIT}`");
    let main_pid = async || {
        let shown = read_unit_properties(ETCD_UNIT, "MainPID").await;
        shown.ok()?.get("MainPID")?.parse::<u32>().ok().filter(|pid| *pid != 0)
    };

    let first_pid = main_pid().await;
    let stable_at = clock::deadline(STAYS_UP_FOR);
    let deadline = clock::deadline(JOINS_WITHIN);

    loop {
        let health = member.probe_etcd().await;
        if first_pid.is_none() || main_pid().await != first_pid {
            let log = journalctl::last_messages("_SYSTEMD_UNIT", ETCD_UNIT, 1).await.unwrap_or_default();
            let problem =
                format!("the etcd member exits after it starts; its last message: {}", untrusted::safe_line(&log));
            return Err(Failure::new(problem).hint(see_log));
        } else if member.is_up_in(&health) {
            return Ok(true);
        } else if health.up_count() == 0 && clock::is_past(stable_at) {
            return Ok(false);
        } else if clock::is_past(deadline) {
            let problem = format!("the etcd member is running, but has not joined the others within {JOINS_WITHIN:?}");
            return Err(Failure::new(problem).hint(format!("check the firewall, and {see_log}")));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn systemctl(args: &[&str]) -> Result<String, Failure> {
    run_tool("systemctl", args).await.map_err(Failure::new)
}
