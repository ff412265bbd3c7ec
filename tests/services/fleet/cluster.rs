//! A test fleet from `fleet init`: three k3s servers with stub wardens. Up to three of them run an etcd member, each on
//! its own loopback address.

use crate::warden::K3sNode;
use std::collections::BTreeMap;
use std::path::Path;
use testkit::etcd::command;
use testkit::local::{Node, Process, Ran, wait_until};
use testkit::ports::free_ports;

/// Starts a node's etcd member from its installed files, as its unit does.
pub fn member(node: &Node) -> Process {
    let mut etcd = command("etcd");
    let environment = node.read("etc/fleet/etcd.env");
    etcd.envs(environment.lines().filter_map(|line| line.split_once('=')));
    let subdirectory = environment.lines().find_map(|line| line.strip_prefix("ZETA_BFT_DATA_SUBDIRECTORY="));
    etcd.arg("--data-dir").arg(node.file(&format!("etcd{}", subdirectory.unwrap_or_default())));
    for prefix in ["", "peer-"] {
        etcd.arg(format!("--{prefix}trusted-ca-file")).arg(node.file("etc/fleet/ca.crt"));
        etcd.arg(format!("--{prefix}cert-file")).arg(node.file("etc/fleet/member.crt"));
        etcd.arg(format!("--{prefix}key-file")).arg(node.file("etc/keys/fleet-etcd/member.key"));
    }
    Process::spawn(&mut etcd, &node.file("etcd.log"))
}

pub struct Cluster {
    pub members: BTreeMap<String, Process>,
    pub nodes: BTreeMap<String, K3sNode>,
    /// The administrator's machine. It holds the fleet directory but is not a fleet node.
    pub admin: Node,
    pub port: u16,
}

impl Cluster {
    /// Starts the nodes a, b and c, and waits until the fleet is healthy. `addresses` are the etcd addresses of a, b
    /// and c, in that order. A node without an address runs no etcd member.
    pub fn start(addresses: &[&str]) -> Self {
        Self::start_with(testkit::program().as_ref(), addresses)
    }

    pub fn start_with(program: &Path, addresses: &[&str]) -> Self {
        let mut admin = Node::new("admin", "");
        admin.program = program.to_owned();
        let mut cluster = Self { members: BTreeMap::new(), nodes: BTreeMap::new(), admin, port: free_ports() };
        let names = ["a", "b", "c"];
        let members: Vec<_> = names.iter().zip(addresses).map(|(name, address)| format!("{name}={address}")).collect();
        let servers = format!("--server={}", names.join(","));
        cluster.ask("init", &["--member", &members.join(","), &servers, "--port", &cluster.port.to_string()]);
        names.into_iter().for_each(|name| cluster.install(name));
        names.into_iter().for_each(|name| cluster.boot(name));
        wait_until("etcd is up", || cluster.run("authorize", &[]).code == 0);
        cluster.await_healthy(3);
        cluster
    }

    /// Runs `zeta-bft fleet COMMAND DIR ARGS`.
    pub fn run(&self, command: &str, args: &[&str]) -> Ran {
        self.admin.run(&[&["fleet", command, self.admin.file("fleet").to_str().unwrap()], args].concat())
    }

    #[track_caller]
    pub fn ask(&self, command: &str, args: &[&str]) -> String {
        let ran = self.run(command, args);
        assert_eq!(ran.code, 0, "{command} {args:?}: {}", ran.text);
        ran.text
    }

    /// Runs a command that changes the fleet. Checks the output instead of the exit code: if a busy node is slow to
    /// confirm, the command exits with an error although it made the change.
    #[track_caller]
    pub fn change(&self, command: &str, args: &[&str]) -> String {
        let ran = self.run(command, args);
        assert!(ran.text.contains("nodes have confirmed"), "{command} {args:?}: {}", ran.text);
        ran.text
    }

    #[track_caller]
    pub fn refuses(&self, command: &str, args: &[&str], words: &str) {
        let plan = self.admin.read("fleet/authority/fleet.json");
        let ran = self.run(command, args);
        assert!(ran.code != 0 && ran.text.contains(words), "{command} {args:?}: {ran:?}");
        assert_eq!(self.admin.read("fleet/authority/fleet.json"), plan);
    }

    /// Runs `fleet join` on `node`, with a copy of its bundle (the files that `fleet init` made for it) from the
    /// administrator's `directory`.
    pub fn join(&self, node: &Node, directory: &str) -> Ran {
        let bundle = node.file("bundle");
        copy(&self.admin.file(&format!("{directory}/nodes/{}", node.name)), &bundle);
        if node.program != Path::new(testkit::program()) {
            return node.run(&["fleet", "join", bundle.to_str().unwrap()]);
        }
        let ran = node.run(&["fleet", "join", "--delete", bundle.to_str().unwrap()]);
        assert_eq!(bundle.exists(), ran.code != 0, "{ran:?}");
        ran
    }

    /// Creates a node and joins it to the fleet.
    pub fn install(&mut self, name: &str) {
        let mut new = K3sNode::new(name, "server", "");
        new.node.program.clone_from(&self.admin.program);
        let ran = self.join(&new.node, "fleet");
        assert_eq!(ran.code, 0, "{ran:?}");
        let quick = "[fleet]\ninterval = \"2s\"\npage_after = \"5s\"\n";
        std::fs::write(new.node.file("etc/conf.d/70-test.toml"), quick).unwrap();
        self.nodes.insert(name.to_owned(), new);
    }

    pub fn boot(&mut self, name: &str) {
        let node = &mut self.nodes.get_mut(name).unwrap().node;
        node.start(&["fleet", "serve"]);
        if node.file("etc/fleet/etcd.env").exists() {
            self.members.insert(name.to_owned(), member(node));
        }
    }

    pub fn power_off(&mut self, name: &str) {
        self.members.remove(name);
        self.nodes.get_mut(name).unwrap().node.process = None;
    }

    #[track_caller]
    pub fn await_healthy(&self, nodes: usize) {
        wait_until("the fleet is healthy", || {
            let view = self.nodes["a"].node.view();
            view["status"] == "healthy" && view["nodes"].as_array().unwrap().len() == nodes
        });
    }

    /// Runs etcdctl as the administrator, against the member at `address`.
    pub fn etcdctl(&self, address: &str, args: &[&str]) -> Result<String, String> {
        let mut etcdctl = command("etcdctl");
        etcdctl.current_dir(self.admin.file("fleet/authority"));
        etcdctl.args(["--cacert=ca.crt", "--cert=admin.crt", "--key=admin.key", "--command-timeout=30s"]);
        let done = etcdctl.arg(format!("--endpoints=https://{address}:{}", self.port)).args(args).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
    }
}

pub fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}
