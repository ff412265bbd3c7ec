//! Builds the test node: `init`'s configuration plus guarded services, their runbooks and a webhook.
//!
//! No budget, ladder or timing is changed, except that the rollback of k3s's configuration has shorter waits.

use super::subjects::{Kind, Restart, SUBJECTS, Subject};
use crate::system::lab::{Done, Machine, Unavailable};
use crate::system::node::Node;
use crate::system::stage::Stage;
use crate::webhook::Webhook;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::os::fd::AsFd as _;

/// The log in which the subjects record what they do.
pub const EVENTS: &str = "/srv/events";
const CALL: &str = "/opt/outcomes/call.sh";
pub(super) const SCRIPTS: [(&str, &str); 7] = [
    ("call.sh", include_str!("guest/call.sh")),
    ("cli.sh", include_str!("guest/cli.sh")),
    ("damage.sh", include_str!("guest/damage.sh")),
    ("functions.sh", include_str!("guest/functions.sh")),
    ("k3s", include_str!("guest/k3s.sh")),
    ("refusals.sh", include_str!("../kube/refusals.sh")),
    ("service.pl", include_str!("guest/service.pl")),
];

const K3S_UNIT: &str = "[Install]
WantedBy=multi-user.target
[Service]
ExecStart=/opt/outcomes/k3s agent
Restart=always
RestartSec=5s
";
/// The node shares the host's clock, which may be unsynchronised.
const K3S_CONFIG: &str = "[subjects.k3s]
kind = 'k3s'
role = 'agent'
kube_proxy = false
ignored_faults = ['clock-unsynchronised', 'clock-unsynchronised-but-well']
[runbooks.roll-back-config]
unedited_for = '20s'
verify = '30s'
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supervisor<'a> {
    ZetaBft {
        /// Top-level keys of `node.toml`.
        config: &'a str,
    },
    /// zeta-bft does not run, and each persona's unit runs its CLI from a shell loop.
    SystemdAlone,
}

/// Boots a node and waits until every subject works.
pub fn boot(stage: &'static Stage, supervisor: Supervisor<'_>) -> Result<(Node, Webhook), Unavailable> {
    let machine = stage.with_committee()?;
    prepare(&machine, supervisor)?;
    machine.boot()?;

    let node = Node::on(machine);
    let webhook = listen_in(&node)?;
    node.ask(&["chmod", "666", EVENTS]);
    node.ask(&["chmod", "755", CALL, "/opt/outcomes/k3s"]);

    for subject in SUBJECTS {
        let script = match subject.kind {
            Kind::Service { .. } | Kind::K3s => "systemctl enable --no-reload --now $UNIT",
            Kind::Persona { .. } => {
                "runuser -u zeta-$NAME -- mkdir -p /var/lib/zeta/$NAME/.local/bin; ln -s /bin/bash node; install_release good; install_hook"
            }
            Kind::Agent => continue,
        };
        run_script(&node, subject, script).expect_ok();
    }

    match supervisor {
        Supervisor::ZetaBft { config } => start_committee(&node, config, &webhook)?,
        Supervisor::SystemdAlone => {
            for persona in SUBJECTS.iter().filter(|subject| subject.is_persona()) {
                node.ask(&["systemctl", "start", persona.unit]);
            }
        }
    }

    for subject in SUBJECTS.iter().filter(|subject| subject.is_workload() || subject.is_k3s()) {
        let event = format!("{} works", subject.name);
        node.await_until(&event, || fs::read_to_string(node.file(EVENTS)).is_ok_and(|log| log.contains(&event)));
    }
    Ok((node, webhook))
}

/// Runs a script as root in the subject's directory, with the functions of `guest/functions.sh`.
pub fn run_script(node: &Node, subject: &Subject, script: &str) -> Done {
    node.exec(&[&format!("UNIT={}", subject.unit), CALL, subject.name, "eval", script])
}

fn prepare(machine: &Machine<'_>, supervisor: Supervisor<'_>) -> Result<(), Unavailable> {
    for (name, text) in SCRIPTS {
        machine.prepare(&format!("/opt/outcomes/{name}"), text)?;
    }
    machine.prepare(EVENTS, "")?;

    let mut mounts = String::new();
    for subject @ Subject { name, unit, kind } in SUBJECTS {
        let mut drop_in = format!(
            "[Service]\nExecStartPre=\nExecStartPre=+{CALL} {name} before_start\nExecStopPost=+{CALL} {name} record exits\n"
        );
        match *kind {
            Kind::Service { restart, probe_port } => prepare_service(machine, subject, restart, probe_port)?,
            Kind::Persona { cli, version } => {
                prepare_recordings(machine, name, cli, version)?;
                if supervisor == Supervisor::SystemdAlone {
                    let _ = writeln!(
                        drop_in,
                        "Type=simple\nExecStart=\nExecStart=/bin/sh -c 'while :; do {cli} tick; sleep 60; done'"
                    );
                }
            }
            Kind::K3s => prepare_k3s(machine, unit)?,
            Kind::Agent => {
                let _ = writeln!(drop_in, "ExecStartPost=+{CALL} {name} record works");
            }
        }

        machine.prepare(&format!("/etc/systemd/system/{unit}.d/record.conf"), &drop_in)?;
        machine.prepare(&format!("/srv/{name}/version"), "0\n")?;
        if subject.is_workload() {
            let _ = writeln!(mounts, "tmpfs /srv/{name}/data tmpfs size=256k 0 0");
        }
    }
    machine.prepare("/etc/fstab", &mounts)
}

fn prepare_service(
    machine: &Machine<'_>,
    subject: &Subject,
    restart: Restart,
    probe_port: Option<u16>,
) -> Result<(), Unavailable> {
    let Subject { name, unit, .. } = subject;
    let port = probe_port.map(|port| port.to_string()).unwrap_or_default();
    let restart = match restart {
        Restart::Never => "",
        Restart::UntilStartLimit => "Restart=always\n",
        Restart::Forever => "Restart=always\nRestartSec=5s\n[Unit]\nStartLimitIntervalSec=0\n",
    };
    let unit_file = format!(
        "[Install]\nWantedBy=multi-user.target\n\
         [Service]\nExecStart=/usr/bin/perl /opt/outcomes/service.pl {name} {port}\n{restart}"
    );
    machine.prepare(&format!("/etc/systemd/system/{unit}"), &unit_file)?;

    let mut config = format!("[subjects.{name}]\nkind = 'unit'\nunit = '{unit}'\n");
    if subject.has_probe() {
        let _ = writeln!(config, "probe.http = 'http://127.0.0.1:{port}/healthz'");
    }
    for file in ["token", "certificate"] {
        machine.prepare(&format!("/srv/{name}/{file}"), "valid\n")?;
        let _ = writeln!(
            config,
            "[runbooks.{name}-{file}]\n\
             subject = '{name}'\n\
             description = 'Restore an empty {file}.'\n\
             check = ['/usr/bin/test', '!', '-s', '/srv/{name}/{file}']\n\
             run = ['{CALL}', '{name}', 'restore_file', '{file}']\n\
             undo = ['{CALL}', '{name}', 'undo_restore_file', '{file}']\n\
             chosen_by = 'check'"
        );
    }
    machine.prepare(&format!("/etc/zeta-bft/conf.d/50-{name}.toml"), &config)
}

pub(super) fn prepare_k3s(machine: &Machine<'_>, unit: &str) -> Result<(), Unavailable> {
    for file in ["token", "certificate", "data/job"] {
        machine.prepare(&format!("/srv/k3s/{file}"), "valid\n")?;
    }
    machine.prepare("/etc/rancher/k3s/config.yaml.d/server.yaml", "server: https://127.0.0.1:6443\n")?;
    machine.prepare(&format!("/etc/systemd/system/{unit}"), K3S_UNIT)?;
    machine.prepare("/etc/zeta-bft/conf.d/50-k3s.toml", K3S_CONFIG)
}

/// Unpacks the recorded ticks that the stand-in CLI replays.
pub(super) fn prepare_recordings(
    machine: &Machine<'_>,
    name: &str,
    cli: &str,
    version: &str,
) -> Result<(), Unavailable> {
    for tick in ["ok", "quota", "overloaded", "expired_login"] {
        let path =
            format!("{}/tests/fixtures/vendor/{cli}-{version}/preset_{tick}.toml", crate::repository().display());
        let recording: toml::Table = fs::read_to_string(path)?.parse().expect("a recording is TOML");

        for stream in ["stdout", "stderr"] {
            let text = recording[stream].as_str().expect("a recording has both streams");
            machine.prepare(&format!("/srv/{name}/{tick}.{stream}"), text)?;
        }
        machine.prepare(&format!("/srv/{name}/{tick}.exit"), &recording["exit"].to_string())?;
    }
    machine.prepare(&format!("/srv/{name}/cli"), cli)
}

/// Starts a receiver on the node's loopback. The network namespace outlives a reboot, and so does the receiver.
pub fn listen_in(node: &Node) -> Result<Webhook, Unavailable> {
    let namespace = File::open(format!("/proc/{}/ns/net", node.leader().expect("the node runs")))?;
    let thread = std::thread::spawn(move || -> std::io::Result<Webhook> {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(Webhook::new(None))
    });
    Ok(thread.join().expect("the receiver starts")?)
}

fn start_committee(node: &Node, config: &str, webhook: &Webhook) -> Result<(), Unavailable> {
    let config = format!("{config}\npage.webhook = '{}'\n", webhook.url("/"));
    fs::write(node.file("/etc/zeta-bft/conf.d/60-node.toml"), config)?;
    // This lets the agents run the runbooks' checks.
    node.ask(&["zeta-bft", "init", "--refresh"]);
    node.ask(&["systemctl", "daemon-reload"]);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);

    for Subject { name, .. } in SUBJECTS.iter().filter(|subject| subject.is_persona()) {
        let copy = node.file(&format!("/var/lib/zeta/{name}/.zeta-bft-rollback/{name}/manifest.json"));
        node.await_until("a last-known-good copy of the CLI", || copy.exists());
    }
    node.await_healthy();
    Ok(())
}
