//! `zeta-bft fleet` and its subcommands.

use super::ask::{PATIENCE, block_on};
use super::{config_failure, daemon};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::types::{NodeId, PublicKey};
use zeta_bft_fleet::admin::plan::{FleetChange, InitOptions, split_name_and_address};
use zeta_bft_fleet::commands::{changes, join, orders, setup, show};
use zeta_bft_fleet::enrolment::{EnrolledNode, parse_key};
use zeta_bft_fleet::paths::FleetPaths;
use zeta_bft_fleet::settings::FleetSettings;
use zeta_bft_fleet::slot::SlotGroup;
use zeta_bft_fleet::view::trouble::{self, FleetProblem};
use zeta_bft_host::paths::Paths;
use zeta_bft_settings::duration;

/// The exit status `EX_CONFIG`, after which systemd does not restart the unit.
const NOT_CONFIGURED: u8 = 78;
const MAX_REASON: usize = 200;

/// Show every node of the fleet and the repair slots; set up, hold and unlock the fleet.
///
/// Needs `[fleet]` in the configuration. On a node, run it as root.
///
/// Exit code: 0 healthy, 1 degraded or stale, 2 a node is lost, 3 etcd could not be asked.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print JSON, one line per view.
    #[arg(long)]
    json: bool,
    /// Print again after every change.
    #[arg(long)]
    watch: bool,
    #[command(subcommand)]
    command: Option<FleetCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum FleetCommand {
    /// Pause all repairs on all nodes, for maintenance.
    ///
    /// Waits until the nodes confirm. Exit code 1 if one does not.
    Hold {
        /// For how long, such as `2h`; until `fleet release` if not given.
        #[arg(long = "for", value_name = "TIME", value_parser = duration::parse_argument)]
        duration: Option<Duration>,
        /// Why; shown on every node.
        #[arg(long, value_parser = parse_reason)]
        reason: String,
    },
    /// End the fleet hold. Holds placed on single nodes stay.
    Release {
        /// Why; kept in etcd.
        #[arg(long, value_parser = parse_reason, default_value = "released by the operator")]
        reason: String,
    },
    /// Reset the circuit breaker, and let the nodes that fail now be restarted in turn.
    Resume {
        /// Why; kept in etcd.
        #[arg(long, value_parser = parse_reason, default_value = "resumed by the operator")]
        reason: String,
    },
    /// Free a repair slot whose holder vanished or failed to repair its k3s.
    Unlock {
        /// The slot, such as `server/0`, or the node that holds it. Not needed if only one is held.
        #[arg(value_name = "SLOT|NODE")]
        which: Option<String>,
        /// Why; kept in etcd.
        #[arg(long, value_parser = parse_reason)]
        reason: String,
    },
    /// Let this node's waiting k3s repair go ahead once without a slot. Works without etcd.
    Override {
        /// Why; kept in this node's journal.
        #[arg(long, value_parser = parse_reason)]
        reason: String,
    },
    /// Write certificates, keys and units for a fleet with its own three-member etcd.
    ///
    /// Run it on any machine. To change a running fleet, use `fleet add`, `retire`, `replace` and `renew`.
    Init {
        /// Where to write. It will hold private keys.
        #[arg(value_name = "DIR", default_value = "zeta-bft-fleet")]
        directory: PathBuf,
        /// A node that runs an etcd member; give three. It counts as a k3s server unless it is also named with --worker.
        #[arg(long, value_name = "NAME[=ADDRESS]", value_delimiter = ',')]
        member: Vec<String>,
        /// A further k3s server.
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        server: Vec<String>,
        /// A k3s worker, or a node without k3s.
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        worker: Vec<String>,
        /// A node that leaves the fleet.
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        remove: Vec<String>,
        /// The `cluster` of the nodes' configuration [default: zeta]
        #[arg(long)]
        cluster: Option<String>,
        /// etcd's client port; the members use the next one among themselves [default: 2479]
        #[arg(long)]
        port: Option<u16>,
    },
    /// Install this node's bundle from `fleet init`, and start its units.
    Join {
        /// A copy of `DIR/nodes/NAME`.
        bundle: PathBuf,
        /// Install the files, but start and restart nothing.
        #[arg(long)]
        no_start: bool,
        /// Delete the copy, which holds private keys, after a successful join.
        #[arg(long)]
        delete: bool,
    },
    /// Turn on etcd's access control, so that each node can write only its own status.
    ///
    /// It also publishes the node list. Run it once the members are up, and again after `fleet init` or a restore of etcd.
    Authorize {
        /// The directory of `fleet init`.
        #[arg(value_name = "DIR", default_value = "zeta-bft-fleet")]
        directory: PathBuf,
    },
    /// Print this node's name and status key, as the arguments of `fleet enroll`.
    Key,
    /// Trust another node's status on this node. Not needed after `fleet join`.
    Enroll {
        /// That node's name.
        #[arg(value_parser = NodeId::new)]
        node: NodeId,
        /// Its status key, from `fleet key`.
        #[arg(value_parser = parse_key)]
        key: PublicKey,
        /// It is a k3s server.
        #[arg(long)]
        server: bool,
    },
    /// Add a node to a running fleet. The other nodes learn of it through etcd.
    ///
    /// Exit code 1 if a node does not confirm.
    Add {
        /// The directory of `fleet init`.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The `node` of its configuration.
        #[arg(value_parser = NodeId::new)]
        node: NodeId,
        /// It is a k3s server.
        #[arg(long, required_unless_present = "worker", conflicts_with = "worker")]
        server: bool,
        /// It is a k3s worker, or has no k3s.
        #[arg(long)]
        worker: bool,
        /// It also runs an etcd member, at this host name or IP address.
        #[arg(long, value_name = "ADDRESS")]
        member: Option<String>,
    },
    /// Remove a node and its etcd member, so that the other servers no longer wait for it.
    ///
    /// Refuses if etcd would lose its quorum, or if the node is restarting its k3s. Exit code 1 if a node does not confirm.
    Retire {
        /// The directory of `fleet init`.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The node that leaves.
        #[arg(value_parser = NodeId::new)]
        node: NodeId,
        /// Also free a repair slot that it holds. Make sure first that the machine is off.
        #[arg(long)]
        unlock: bool,
    },
    /// Replace an etcd member that is gone or has lost its data.
    ///
    /// Run it where you ran `fleet init`, then run `fleet join` with the new bundle. If there is no replacement, use
    /// `fleet retire`. Exit code 1 if a node does not confirm.
    Replace {
        /// The directory of `fleet init`.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The member to replace.
        #[arg(value_parser = NodeId::new)]
        node: NodeId,
        /// The machine that takes its place [default: the same name and address]
        #[arg(long, value_name = "NAME[=ADDRESS]")]
        with: Option<String>,
        /// Also free a repair slot that it holds. Make sure first that the machine is off.
        #[arg(long, requires = "with")]
        unlock: bool,
    },
    /// Renew every node's certificate. The nodes fetch it from etcd.
    ///
    /// Exit code 1 if a node does not confirm.
    Renew {
        /// The directory of `fleet init`.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// The fleet process.
    #[command(hide = true)]
    Serve {
        /// The `up` process that started this one.
        #[arg(long, value_name = "PID")]
        parent: Option<u32>,
    },
}

fn parse_reason(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() || text.len() > MAX_REASON || text.chars().any(char::is_control) {
        return Err(format!("give one line of 1 to {MAX_REASON} bytes"));
    }
    Ok(text.to_owned())
}

/// Runs `zeta-bft fleet`. Without a subcommand it shows the fleet's health. An error then exits with 3, because codes 0
/// to 2 report the health.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    use FleetCommand::{Authorize, Enroll, Init, Join, Key};
    let paths = &FleetPaths(paths.clone());
    let Some(command) = args.command else {
        let shown =
            load_fleet_settings(paths).and_then(|settings| block_on(show(paths, settings, args.json, args.watch)));
        return shown.map_err(|failure| failure.code(3));
    };
    if args.json || args.watch {
        return Err(Failure::new("--json and --watch apply only to `zeta-bft fleet` without a subcommand").code(2));
    }

    if matches!(command, Init { .. } | Join { .. } | Authorize { .. } | Key | Enroll { .. }) {
        // The daemons' users must be able to read the public files, whatever the shell's umask.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    }
    let open = || zeta_bft_fleet::connection::FleetConnection::open(paths, load_fleet_settings(paths)?);
    let change = |directory: PathBuf, change, unlock| block_on(changes::run(&directory, &change, unlock));

    match command {
        FleetCommand::Hold { duration: Some(Duration::ZERO), .. } => {
            Err(Failure::new("--for must be longer than 0").hint("leave it out to hold until released").code(2))
        }
        FleetCommand::Hold { duration, reason } => block_on(orders::set_hold(open()?, true, duration, &reason)),
        FleetCommand::Release { reason } => block_on(orders::set_hold(open()?, false, None, &reason)),
        FleetCommand::Resume { reason } => block_on(orders::reset_breaker(open()?, &reason)),
        FleetCommand::Unlock { which, reason } => block_on(orders::unlock_slot(open()?, which.as_deref(), reason)),
        FleetCommand::Override { reason } => {
            load_fleet_settings(paths).and_then(|_| block_on(orders::override_slot(paths, reason)))
        }
        Init { directory, member: members, server: servers, worker: workers, remove, cluster, port } => {
            setup::init(&directory, &InitOptions { cluster, members, port, servers, workers, remove })
        }
        Join { bundle, no_start, delete } => {
            let settings = zeta_bft_config::load_without_fallback(&paths.0).map_err(config_failure)?;
            block_on(join::run(
                paths,
                &settings.cluster,
                &settings.node,
                &bundle,
                join::JoinOptions { no_start, delete },
            ))
        }
        Authorize { directory } => block_on(setup::authorize(&directory)),
        Key => setup::print_key(paths, &load_fleet_settings(paths)?),
        Enroll { node, key, server } => {
            setup::enroll(paths, load_fleet_settings(paths).ok(), &node, EnrolledNode { key, is_server: server })
        }
        FleetCommand::Add { directory, node, server, worker: _, member: host } => {
            let group = if server { SlotGroup::Server } else { SlotGroup::Worker };
            change(directory, FleetChange::Add { node: node.to_string(), group, host }, false)
        }
        FleetCommand::Retire { directory, node, unlock } => {
            change(directory, FleetChange::Retire { node: node.to_string() }, unlock)
        }
        FleetCommand::Replace { directory, node, with, unlock } => {
            let (new, host) = split_name_and_address(with.as_deref().unwrap_or(node.as_str()));
            change(directory, FleetChange::Replace { node: node.to_string(), new, host }, unlock)
        }
        FleetCommand::Renew { directory } => change(directory, FleetChange::Renew, false),
        FleetCommand::Serve { parent } => daemon::patiently(serve(paths.clone(), parent)),
    }
}

/// Reads the fleet's problems, for `status`. There are none if the node is not in a fleet or its configuration cannot
/// be loaded.
pub(super) async fn read_fleet_problems(paths: &Paths) -> Result<Vec<FleetProblem>, String> {
    let paths = FleetPaths(paths.clone());
    let Ok(settings) = load_fleet_settings(&paths) else { return Ok(Vec::new()) };
    trouble::read_problems(&paths, settings, PATIENCE).await
}

/// Runs the fleet daemon.
fn serve(paths: FleetPaths, parent: Option<u32>) -> Result<ExitCode, Failure> {
    daemon::start_log();
    loaded::publish_stamp(&paths.0, &Daemon::Fleet);
    let settings = zeta_bft_config::load(&paths.0).map_err(config_failure)?;
    let Some(fleet) = settings.fleet.clone() else {
        tracing::info!("the configuration has no [fleet]; exiting");
        zeta_bft_host::service_manager::notify(&[sd_notify::NotifyState::Ready]);
        return Ok(ExitCode::from(NOT_CONFIGURED));
    };

    let mode = settings.policy.mode;
    drop(settings);
    daemon::block_on(parent, |shutdown| zeta_bft_fleet::daemon::run(paths, fleet, mode, shutdown))?;
    Ok(ExitCode::SUCCESS)
}

fn load_fleet_settings(paths: &FleetPaths) -> Result<FleetSettings, Failure> {
    let settings = zeta_bft_config::load(&paths.0).map_err(config_failure)?;
    settings.fleet.ok_or_else(|| {
        Failure::new("this node is not in a fleet: its configuration has no [fleet]")
            .hint("see `zeta-bft fleet init --help`")
    })
}
