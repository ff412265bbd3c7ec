//! A node with a real kube-apiserver under `k3s.service` and a real etcd beside it.
//!
//! No package registry has k3s, so `k3s.sh` stands in for it. The script lays out certificates as k3s does and then
//! execs kube-apiserver. The unit's main process therefore serves the API, and the journal has real Kubernetes
//! messages.
//!
//! There is no supervisor (`/ping` is 404 instead of `pong`), kube-proxy, controller or container. A stand-in serves
//! the kubelet's health port. Only [`Kube::set_ready`] creates the Node object.

mod faults;
mod pods;
mod seen;

pub use faults::{KUBELET_KEY, SERVING_KEY};
pub use pods::recorded_pod;
pub use seen::{subject, subject_with_budgets};

use crate::system::lab::{Lab, Layer, Unavailable, await_lasting, run};
use crate::system::node::{Config, Node, PATIENCE};
use crate::system::stage::{COUNTED, Stage};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

const FETCH: &str = include_str!("fetch.sh");
const LAUNCHER: &str = include_str!("k3s.sh");
const UNIT: &str = include_str!("k3s.service");
const ETCD: &str = include_str!("etcd.service");
const KUBELET: [(&str, &str); 2] =
    [("kubelet.socket", include_str!("kubelet.socket")), ("kubelet@.service", include_str!("kubelet@.service"))];
/// Lets the API server use more memory, so that it starts with less CPU time.
const RARE_GARBAGE_COLLECTION: &str = "[Service]\nEnvironment=GOGC=400\n";
const RBAC: &str = include_str!("../../../../../deploy/k3s/rbac.yaml");
/// The certificates and keys of a k3s server.
pub const TLS: &str = "/var/lib/rancher/k3s/server/tls";
pub const DATASTORE: &str = "/var/lib/rancher/k3s/server/db";
/// The agents' pinned CA and restricted credential: `ca.crt`, `client.crt` and `client.key`.
pub const CREDENTIAL: &str = "/etc/zeta-bft/k3s";
const FETCH_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Builds a disk layer that adds Kubernetes, etcd, a container runtime and openssl to a test node. Unless it is cached,
/// the programs are downloaded from conda-forge and Debian. `$ZETA_BFT_MIRROR` sets the Debian mirror.
pub fn layer(lab: &Lab) -> Result<Layer, Unavailable> {
    // Remember the result, even a failure, because each download attempt is slow without a network.
    static LAYER: OnceLock<Result<Layer, Unavailable>> = OnceLock::new();
    LAYER.get_or_init(|| lab.cached("kube", &[FETCH], make)).clone()
}

fn make(place: &Path) -> Result<(), Unavailable> {
    let root = place.to_str().ok_or_else(|| Unavailable("the cache path is not UTF-8".to_owned()))?;
    let mirror = std::env::var("ZETA_BFT_MIRROR").unwrap_or_else(|_| "http://deb.debian.org/debian".to_owned());
    eprintln!("system tests: fetching kube-apiserver and etcd, once, into {root}");
    let fetched = run(FETCH_LIMIT, &["sh", "-c", FETCH, "fetch.sh", root, &mirror]);
    if fetched.ok() {
        return Ok(());
    }
    let why = fetched.err.lines().next_back().unwrap_or("it took too long");
    Err(Unavailable(format!("cannot fetch kube-apiserver (needs micromamba) or etcd: {why}")))
}

/// Installs `kubelet.socket`, the stand-in for a kubelet's health port, on a machine that has not booted yet.
pub fn prepare_kubelet(machine: &crate::system::lab::Machine<'_>) -> Result<(), Unavailable> {
    KUBELET.iter().try_for_each(|(name, text)| machine.prepare(&format!("/etc/systemd/system/{name}"), text))
}

/// The identity used for a request to the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// No client certificate.
    Anonymous,
    /// The agents' restricted credential.
    Probe,
    /// An administrator in the group `system:masters`.
    Admin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    /// curl's exit status: 7 for connection refused, 28 for a timeout, 60 for an untrusted certificate.
    pub curl: i32,
    pub body: String,
}

/// A [`Node`] with an API server.
#[derive(Debug)]
pub struct Kube {
    node: Node,
}

impl Deref for Kube {
    type Target = Node;
    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl Kube {
    /// Boots a node with a healthy committee and a ready API server.
    pub fn with(stage: &'static Stage, config: &Config) -> Result<Self, Unavailable> {
        Self::with_setup(stage, config, |_| {})
    }

    /// Like [`Kube::with`], but calls `before` ahead of starting the API server.
    pub fn with_setup(stage: &'static Stage, config: &Config, before: impl FnOnce(&Self)) -> Result<Self, Unavailable> {
        Self::with_server_unit(stage, config, "k3s.service", before)
    }

    /// Like [`Self::with_setup`], but starts the API server as `unit`. `before` must create any but `k3s.service`.
    pub fn with_server_unit(
        stage: &'static Stage,
        config: &Config,
        unit: &str,
        before: impl FnOnce(&Self),
    ) -> Result<Self, Unavailable> {
        let machine = stage.with_committee_under(&[&layer(&stage.lab)?])?;
        Self::prepare(stage, &machine)?;
        let kube = Self { node: Node::set_up(machine, &config.clone().with_rare_ticks())? };
        kube.executable()?;
        before(&kube);
        kube.start_as(unit);
        kube.await_healthy();
        Ok(kube)
    }

    /// Boots a node without a committee. Its API server is not started.
    pub fn alone(stage: &'static Stage, name: &str) -> Result<Self, Unavailable> {
        let machine = stage.lab.machine(name, &[&layer(&stage.lab)?, &stage.debian])?;
        Self::prepare(stage, &machine)?;
        machine.boot()?;
        let kube = Self { node: Node::on(machine) };
        kube.executable()?;
        Ok(kube)
    }

    fn prepare(stage: &Stage, machine: &crate::system::lab::Machine<'_>) -> Result<(), Unavailable> {
        machine.prepare("/usr/local/bin/k3s", LAUNCHER)?;
        machine.prepare("/etc/systemd/system/k3s.service", UNIT)?;
        machine.prepare("/etc/systemd/system/k3s.service.d/counted.conf", COUNTED)?;
        if stage.lab.is_frugal() {
            machine.prepare("/etc/systemd/system/k3s.service.d/frugal.conf", RARE_GARBAGE_COLLECTION)?;
        }
        prepare_kubelet(machine)?;
        machine.prepare("/etc/systemd/system/etcd.service", ETCD)
    }

    fn executable(&self) -> Result<(), Unavailable> {
        Ok(std::fs::set_permissions(self.file("/usr/local/bin/k3s"), std::fs::Permissions::from_mode(0o755))?)
    }

    /// Starts etcd, the kubelet stand-in and the API server. Once the API server is ready, applies the shipped RBAC
    /// rules and issues the agents' credential.
    #[track_caller]
    pub fn start(&self) {
        self.start_as("k3s.service");
    }

    #[track_caller]
    fn start_as(&self, unit: &str) {
        self.ask(&["systemctl", "enable", "--now", "etcd.service"]);
        self.ask(&["systemctl", "start", "kubelet.socket"]);
        self.start_server(unit);
        self.apply(RBAC);
        self.issue_credential(&format!("{TLS}/client-ca"));
    }

    /// Starts the API server, and waits until it is ready.
    #[track_caller]
    pub fn start_k3s(&self) {
        self.start_server("k3s.service");
    }

    #[track_caller]
    fn start_server(&self, unit: &str) {
        self.ask(&["systemctl", "enable", "--now", unit]);
        self.await_until("the API server is ready", || self.get(Client::Admin, "/readyz").status == 200);
    }

    /// Issues the agents' client certificate, and pins the server's CA. `ca` is the path of the signing CA's files,
    /// without `.crt` or `.key`.
    #[track_caller]
    pub fn issue_credential(&self, ca: &str) {
        let lines = format!(
            "set -e; mkdir -p {CREDENTIAL}; cd {CREDENTIAL}; cp {TLS}/server-ca.crt ca.crt
             openssl req -new -config {TLS}/openssl.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                 -subj /O=zeta-bft/CN=zeta-bft:$(hostname) -keyout client.key |
             openssl x509 -req -CA {ca}.crt -CAkey {ca}.key -days 365 -extfile {TLS}/openssl.cnf -extensions client \
                 -out client.crt
             chmod 644 ca.crt client.crt
             if getent group zeta-bft-agents; then chgrp zeta-bft-agents client.key; chmod 640 client.key; fi"
        );
        self.sh(&lines).expect_ok();
    }

    /// Requests a path from the API server. The timeout allows for `/readyz`, whose two etcd checks take up to 2 s
    /// each.
    pub fn get(&self, who: Client, path: &str) -> Answer {
        self.call(who, &["--max-time", "8", &format!("https://127.0.0.1:6443{path}")])
    }

    /// Creates every object in `yaml`, as the administrator. Supports only ClusterRoles and ClusterRoleBindings.
    #[track_caller]
    pub fn apply(&self, yaml: &str) {
        for object in yaml.split("\n---\n") {
            let kind = |kind: &str| object.lines().any(|line| line == format!("kind: {kind}"));
            let place = match () {
                () if kind("ClusterRole") => "/apis/rbac.authorization.k8s.io/v1/clusterroles",
                () if kind("ClusterRoleBinding") => "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
                () => panic!("unsupported kind of object: {object}"),
            };
            self.send("POST", "application/yaml", place, object);
        }
    }

    /// Sets the Ready condition of the Node object, creating the object if necessary.
    #[track_caller]
    pub fn set_ready(&self, ready: bool) {
        let name = self.ask(&["hostname"]);
        let nodes = "/api/v1/nodes";
        if self.get(Client::Admin, &format!("{nodes}/{name}")).status == 404 {
            let object = format!(r#"{{"apiVersion":"v1","kind":"Node","metadata":{{"name":"{name}"}}}}"#);
            self.send("POST", "application/json", nodes, &object);
        }
        let word = if ready { "True" } else { "False" };
        let status =
            format!(r#"{{"status":{{"conditions":[{{"type":"Ready","status":"{word}","reason":"Claimed"}}]}}}}"#);
        let place = format!("{nodes}/{name}/status");
        self.send("PATCH", "application/strategic-merge-patch+json", &place, &status);
    }

    #[track_caller]
    fn send(&self, method: &str, kind: &str, path: &str, body: &str) {
        let said = format!("Content-Type: {kind}");
        let url = format!("https://127.0.0.1:6443{path}");
        let answer = self.call(Client::Admin, &["-X", method, "-H", &said, "--data-binary", body, &url]);
        assert!([200, 201].contains(&answer.status), "{method} {path}: {answer:?}");
    }

    /// Runs curl as `who` with these arguments. The timeout is 3 s, unless the arguments set another `--max-time`.
    pub fn call(&self, who: Client, words: &[&str]) -> Answer {
        let (cert, key) = match who {
            Client::Admin => (format!("{TLS}/client-admin.crt"), format!("{TLS}/client-admin.key")),
            Client::Probe | Client::Anonymous => {
                (format!("{CREDENTIAL}/client.crt"), format!("{CREDENTIAL}/client.key"))
            }
        };
        let pinned = if who == Client::Admin { format!("{TLS}/server-ca.crt") } else { format!("{CREDENTIAL}/ca.crt") };
        let mut all = vec!["curl", "-s", "--max-time", "3", "--cacert", &pinned, "-w", "\n%{http_code}"];
        if who != Client::Anonymous {
            all.extend(["--cert", &cert, "--key", &key]);
        }
        all.extend(words);
        let done = self.exec(&all);
        let (body, status) = done.out.rsplit_once('\n').unwrap_or_default();
        Answer { status: status.parse().unwrap_or(0), curl: done.code, body: body.to_owned() }
    }

    /// A unit's log after a cursor from [`Kube::cursor`]. An empty cursor selects the whole log.
    pub fn log(&self, unit: &str, since: &str) -> String {
        let all = ["journalctl", "--no-pager", "-o", "cat", "-u", unit];
        if since.is_empty() {
            self.exec(&all).out
        } else {
            self.exec(&[&all[..], &["--after-cursor", since]].concat()).out
        }
    }

    pub fn cursor(&self) -> String {
        let shown = self.ask(&["sh", "-c", "journalctl --sync; journalctl -q -n 1 --show-cursor"]);
        shown.rsplit_once("cursor: ").map_or("", |(_, cursor)| cursor).trim().to_owned()
    }

    /// Waits until a unit logs a line that contains `words`, and returns the line.
    #[track_caller]
    pub fn await_line(&self, unit: &str, since: &str, words: &str) -> String {
        let mut line = None;
        let found = await_lasting(PATIENCE, || {
            line = self.log(unit, since).lines().find(|line| line.contains(words)).map(str::to_owned);
            line.is_some()
        });
        assert!(found, "{unit} never wrote `{words}`, but:\n{}", self.log(unit, since));
        line.unwrap_or_default()
    }
}
