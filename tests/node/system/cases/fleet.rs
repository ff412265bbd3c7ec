//! Tests the fleet layer on three k3s servers with real committees, linked by a bridge. The same fault is injected
//! first without `[fleet]` in the configuration, then with it.
//!
//! `openssl s_server` stands in for k3s, because three API servers would overload a small machine. The stand-in answers
//! every probe and takes 4 s to start. The injected fault is SIGSTOP. etcd is Debian's, set up by `fleet init`.

use serde_json::Value;
use std::ops::Range;
use std::time::Duration;
use testkit::system::kube::{self, CREDENTIAL};
use testkit::system::lab::{Unavailable, await_lasting, run};
use testkit::system::node::{Config, Node, PATIENCE, WATCH};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::statement::ReceiptKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

super::tests! {
    k3s_server_restarts_overlap_without_fleet_slots_but_not_with_them,
    fleet_join_reports_success_only_once_the_member_is_in_the_quorum,
}

const NAMES: [&str; 3] = ["n0", "n1", "n2"];
const K3S: &str = "k3s.service";
const UNIT: &str = "[Install]\nWantedBy=multi-user.target\n[Service]\nExecStartPre=/bin/sleep 4\n\
    ExecStart=/usr/bin/openssl s_server -quiet -www -accept 127.0.0.1:6443 -cert /root/api.crt -key /root/api.key\n";
/// Gives the node a unique name, and creates certificates for the k3s stand-in.
const PREPARE: &str = r#"set -e
cd /etc/zeta-bft; rm -rf node.toml roster* keys/*.pem /var/lib/zeta-bft/warden/* /var/lib/zeta-bft/agent-*
zeta-bft init --node "$1" --no-start
mkdir -p "$2"; cd "$2"
new() { name=$1; shift; openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \
    -subj "/CN=${name##*/}" -keyout "$name.key" -out "$name.crt" "$@"; }
new ca -addext basicConstraints=critical,CA:TRUE
new /root/api -CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1,DNS:localhost
new client -CA ca.crt -CAkey ca.key -addext extendedKeyUsage=clientAuth
chmod 644 ./*.crt; chgrp zeta-bft-agents client.key; chmod 640 client.key
systemctl enable --now --no-block k3s.service
"#;

struct Servers([Node; 3]);

impl Servers {
    fn boot(stage: &'static Stage) -> Result<Self, Unavailable> {
        let layer = kube::layer(&stage.lab)?;
        let subject = kube::subject("kubelet = false").replace("settle = \"20s\"", "settle = \"10s\"");
        let boot = |name: &str| -> Result<Node, Unavailable> {
            let machine = stage.with_committee_under(&[&layer])?;
            machine.prepare(
                "/etc/zeta-bft/conf.d/50-test.toml",
                &Config::acting().ticking_every("60s").with(&subject).text(),
            )?;
            machine.prepare(&format!("/etc/systemd/system/{K3S}"), UNIT)?;
            machine.boot()?;
            let node = Node::on(machine);
            node.ask(&["sh", "-c", PREPARE, "sh", name, CREDENTIAL]);
            node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
            Ok(node)
        };
        let servers = Self([boot(NAMES[0])?, boot(NAMES[1])?, boot(NAMES[2])?]);
        servers.link();
        servers.0.iter().for_each(Node::await_healthy);
        Ok(servers)
    }

    /// Links the nodes with a bridge. The bridge is in the first node's network namespace, so it is removed with the
    /// nodes.
    fn link(&self) {
        let pid = |node: &Node| node.leader().expect("it runs").to_string();
        self.0[0].sh("ip link add br0 type bridge && ip link set br0 up").expect_ok();
        for (n, node) in self.0.iter().enumerate() {
            let pair =
                format!("ip link add port{n} netns {} type veth peer name eth0 netns {}", pid(&self.0[0]), pid(node));
            run(PATIENCE, &pair.split(' ').collect::<Vec<_>>()).expect_ok();
            node.sh(&format!("ip addr add 10.78.0.1{n}/24 dev eth0 && ip link set eth0 up")).expect_ok();
            self.connect(n, true);
        }
    }

    /// Connects or cuts off a node. A cut drops its packets but keeps its link up.
    fn connect(&self, n: usize, connected: bool) {
        let master = if connected { "master br0" } else { "nomaster" };
        self.0[0].sh(&format!("ip link set port{n} {master} up")).expect_ok();
    }

    fn form_fleet(&self) {
        let first = &self.0[0];
        let members = "n0=10.78.0.10,n1=10.78.0.11,n2=10.78.0.12";
        first.ask(&["zeta-bft", "fleet", "init", "/root/fleet", "--member", members]);
        for (node, name) in self.0.iter().zip(NAMES) {
            let from = first.file(&format!("/root/fleet/nodes/{name}"));
            let to = node.file("/root/bundle");
            run(PATIENCE, &["cp", "-a", from.to_str().unwrap(), to.to_str().unwrap()]).expect_ok();
            let quick = "[fleet]\ninterval = \"2s\"\npage_after = \"10s\"\n";
            node.ask(&["zeta-bft", "fleet", "join", "/root/bundle", "--no-start"]);
            std::fs::write(node.file("/etc/zeta-bft/conf.d/70-quick.toml"), quick).unwrap();
            node.ask(&["zeta-bft", "fleet", "join", "/root/bundle"]);
        }
        first.await_until("etcd is up", || first.exec(&["zeta-bft", "fleet", "authorize", "/root/fleet"]).ok());
        self.await_healthy_fleet(PATIENCE);
    }

    fn await_healthy_fleet(&self, limit: Duration) {
        let is_healthy = || self.0[0].exec(&["zeta-bft", "fleet"]).ok();
        assert!(await_lasting(limit, is_healthy), "not within {limit:?}: the fleet is healthy");
    }

    fn view(&self, n: usize) -> Value {
        serde_json::from_str(&self.0[n].exec(&["zeta-bft", "fleet", "--json"]).out).unwrap_or_default()
    }

    fn freeze_every_k3s(&self) {
        self.0.iter().for_each(|node| node.signal(K3S, "STOP"));
    }

    fn intents(&self) -> [usize; 3] {
        self.0.each_ref().map(|node| node.intents("k3s"))
    }

    /// Waits until some node has started more k3s repairs than `before` counts, and returns that node's index.
    fn await_intent(&self, before: [usize; 3]) -> usize {
        let newer = || (0..3).find(|n| self.intents()[*n] > before[*n]);
        self.0[0].await_until("the next restart", || newer().is_some());
        newer().unwrap()
    }

    /// The start and end time of each k3s restart on any node from `since` on, earliest first. The times are
    /// comparable, because all nodes share the host's boot clock.
    fn restarts_since(&self, since: Timestamp) -> Vec<Range<Timestamp>> {
        let mut restarts = Vec::new();
        for node in &self.0 {
            let receipts = node.receipts_of("k3s");
            for intent in receipts.iter().filter(|receipt| receipt.kind == ReceiptKind::Intent && receipt.at >= since) {
                let end = receipts.iter().find(|end| end.intent == Some(intent.seq));
                restarts.push(intent.at..end.expect("every restart has ended").at);
            }
        }
        restarts.sort_by_key(|restart| restart.start);
        restarts
    }

    fn await_page(&self, n: usize, cause: &str) {
        let log = || self.0[n].ask(&["journalctl", "--no-pager", "-o", "cat", "-u", "zeta-bft-warden.service"]);
        self.0[n].await_until(&format!("a page for {cause}"), || log().contains(&format!("cause=\"{cause}\"")));
    }
}

fn overlap(restarts: &[Range<Timestamp>]) -> bool {
    restarts.windows(2).any(|pair| pair[1].start < pair[0].end)
}

fn k3s_server_restarts_overlap_without_fleet_slots_but_not_with_them(stage: &'static Stage) -> Result<(), Unavailable> {
    let seed =
        std::env::var("ZETA_BFT_FLEET_SEED").map_or_else(|_| getrandom::u32().unwrap(), |seed| seed.parse().unwrap());
    println!("ZETA_BFT_FLEET_SEED={seed}");
    let cut_off = seed as usize % 3;
    let victim = seed as usize / 3 % 3;
    let servers = Servers::boot(stage)?;
    let nodes = &servers.0;
    let connected = (cut_off + 1) % 3;
    let kill = |n: usize, unit: &str| nodes[n].signal(unit, "KILL");

    servers.freeze_every_k3s();
    nodes.iter().for_each(|node| node.await_until("k3s is restarted", || !node.k3s_repairs().is_empty()));
    let first_restarts_ended = clock::now();
    let alone = servers.restarts_since(Timestamp::ZERO);
    assert!(overlap(&alone), "without [fleet]: {alone:?}");
    nodes.iter().for_each(Node::await_healthy);

    servers.form_fleet();
    let joined = zeta_bft_host::clock::now();
    let before = servers.intents();

    // Cut one server off from the network, then make k3s fail on all three.
    servers.connect(cut_off, false);
    servers.await_page(connected, "fleet_stale");
    servers.freeze_every_k3s();
    let time_between_faults = clock::now().saturating_since(first_restarts_ended);
    servers.await_page(cut_off, "fleet_unreachable");
    servers.await_page(connected, "fleet_breaker");
    servers.connect(cut_off, true);
    servers.await_page(cut_off, "fleet_wait");
    let waits = |node: &Value| node["stale"] == false && node["k3s"]["waiting_for_slot"] == true;
    nodes[0].await_until("all wait", || servers.view(0)["nodes"].as_array().is_some_and(|all| all.iter().all(waits)));
    assert_eq!(servers.intents(), before);
    nodes[0].await_until("the breaker is reset", || {
        nodes[0].exec(&["zeta-bft", "fleet", "resume"]).out.contains("n0, n1, n2")
    });

    // While the first server restarts k3s, kill that server's warden and fleet process, and one etcd member.
    let first = servers.await_intent(before);
    let before = servers.intents();
    kill(first, "zeta-bft-warden.service");
    kill(first, "zeta-bft-fleet.service");
    kill(victim, "zeta-bft-etcd.service");

    // While the second server restarts k3s, cut that server off from the network. It must keep the fleet's repair slot
    // (the permission to restart k3s), although its k3s recovers.
    let second = servers.await_intent(before);
    let before = servers.intents();
    servers.connect(second, false);
    let other = (second + 1) % 3;
    servers.await_page(other, "fleet_slot_stuck");
    nodes[other].holds_for(WATCH, "the third waits", || servers.intents() == before);
    nodes[other].await_until("the slot is shown", || servers.view(other)["slots"][0]["node"] == NAMES[second]);
    servers.connect(second, true);
    servers.await_intent(before);
    // A node is degraded until its page resolves. By then k3s must have worked twice as long as between its faults.
    servers.await_healthy_fleet(PATIENCE + 2 * time_between_faults);
    let in_fleet = servers.restarts_since(joined);
    assert!(in_fleet.len() >= 3 && !overlap(&in_fleet), "with [fleet]: {in_fleet:?}");

    // Cut one server off from etcd. Root must be able to allow a restart without a fleet slot, and the history must
    // record that override.
    let node = &nodes[cut_off];
    let before = servers.intents();
    servers.connect(cut_off, false);
    node.signal(K3S, "STOP");
    node.await_until("it waits", || node.exec(&["zeta-bft", "quorum"]).out.contains("waiting for a fleet slot"));
    let as_agent = node.exec_as("zeta-bft-otto", &["zeta-bft", "fleet", "override", "--reason", "x"]);
    assert!(as_agent.err.contains("only root may override"), "{as_agent}");
    node.await_until("the override", || {
        node.exec(&["zeta-bft", "fleet", "override", "--reason", "switch is down"]).ok()
    });
    assert_eq!(servers.await_intent(before), cut_off);
    assert!(node.ask(&["zeta-bft", "history", "--operator"]).contains("fleet override: switch is down"));
    nodes.iter().for_each(Node::verify);
    Ok(())
}

/// A script that starts the etcd member of node `$1` on this machine, from the files that `fleet init` made for that
/// node.
const OTHER_MEMBER: &str = r#"cd /root/fleet/nodes/$1
systemd-run --quiet --unit "member-$1" --same-dir -p EnvironmentFile="$PWD/etcd.env" etcd --data-dir "/root/$1" \
    --trusted-ca-file ca.crt --peer-trusted-ca-file ca.crt --cert-file member.crt --peer-cert-file member.crt \
    --key-file member.key --peer-key-file member.key"#;

fn fleet_join_reports_success_only_once_the_member_is_in_the_quorum(stage: &'static Stage) -> Result<(), Unavailable> {
    const ETCD: &str = "zeta-bft-etcd.service";
    let node = Node::set_up(stage.with_committee_under(&[&kube::layer(&stage.lab)?])?, &Config::acting())?;
    let name = node.quorum().view["node"].as_str().expect("it has a name").to_owned();
    let members = format!("{name}=127.0.0.2,b=127.0.0.3,c=127.0.0.4");
    node.ask(&["zeta-bft", "fleet", "init", "/root/fleet", "--member", &members]);
    let join = || node.exec(&["zeta-bft", "fleet", "join", &format!("/root/fleet/nodes/{name}")]);

    node.ask(&["systemd-run", "--unit=squatter", "systemd-socket-activate", "--listen=127.0.0.2:2480", "true"]);
    node.await_until("the port is taken", || node.ask(&["cat", "/proc/net/tcp"]).contains("0200007F:09B0"));
    let looping = join();
    assert!(!looping.ok() && looping.err.contains("address already in use"), "{looping}");
    assert!(!looping.out.contains("started"), "{looping}");
    node.ask(&["systemctl", "stop", "squatter"]);
    let alone = join();
    assert!(alone.ok() && alone.out.contains("has no quorum yet"), "{alone}");

    for other in ["b", "c"] {
        node.ask(&["sh", "-c", OTHER_MEMBER, "sh", other]);
    }
    node.await_until("etcd is up", || node.exec(&["zeta-bft", "fleet", "authorize", "/root/fleet"]).ok());
    let all_up = || node.exec(&["zeta-bft", "fleet"]).out.contains("3 of 3 members up");
    node.await_until("all members are up", all_up);

    // Stop the member, then mask it, and check the advice of `status` each time.
    let status = || node.exec(&["zeta-bft", "status", "--json"]);
    let await_advice = |command: &str| {
        node.await_until(command, || {
            let shown = status();
            !shown.ok() && shown.out.contains(&format!("Run `{command}`"))
        });
    };
    node.ask(&["systemctl", "stop", ETCD]);
    await_advice("systemctl start zeta-bft-etcd");
    node.sh(&format!("rm /etc/systemd/system/{ETCD} && systemctl mask {ETCD}")).expect_ok();
    await_advice("systemctl unmask zeta-bft-etcd");
    node.ask(&["systemctl", "unmask", ETCD]);
    join().expect_ok();
    node.await_until("the node is healthy again", || all_up() && status().ok());

    node.ask(&["systemctl", "stop", ETCD]);
    node.ask(&["rm", "-r", "/var/lib/private/zeta-bft-etcd/member"]);
    let reinstalled = join();
    assert!(!reinstalled.ok() && reinstalled.err.contains("zeta-bft fleet replace"), "{reinstalled}");
    // Nodes b and c have no fleet process and cannot confirm the change, so check the output instead of the exit code.
    let replaced = node.exec(&["zeta-bft", "fleet", "replace", "/root/fleet", &name]);
    assert!(replaced.out.contains("replaced"), "{replaced}");
    let joined = join();
    assert!(joined.ok() && joined.out.contains("started"), "{joined}");
    node.await_until("all members are up again", all_up);

    // Renew the certificates. The fleet process must be able to save its new one despite its sandbox.
    node.exec(&["zeta-bft", "fleet", "renew", "/root/fleet"]);
    let renewed = format!("cmp /var/lib/zeta-bft/fleet/client.crt /root/fleet/nodes/{name}/client.crt");
    node.await_until("the certificate is renewed", || node.sh(&renewed).ok());

    node.ask(&["rm", "/etc/zeta-bft/conf.d/60-fleet.toml"]);
    node.ask(&["zeta-bft", "apply"]);
    node.await_until("the node has left", || !node.unit("zeta-bft-fleet.service").runs());

    node.exec_within(PATIENCE, &["dpkg", "--remove", "zeta-bft"]).expect_ok();
    assert!(!node.unit(ETCD).runs(), "the removal left etcd running");
    // Start the member as a reboot would.
    node.ask(&["systemctl", "start", ETCD]);
    node.exec_within(PATIENCE, &["dpkg", "--purge", "zeta-bft"]).expect_ok();
    assert!(!node.unit(ETCD).runs(), "the purge left etcd running");
    Ok(())
}
