//! Benchmarks the fleet layer at 10, 100 and 1,000 nodes, against a real etcd on loopback.
//!
//! ```text
//! cargo bench --workspace --bench fleet [-- NODES...]
//! ```
//!
//! One node is a real committee under `up`. That node watches all the others, so it has the most load. The other nodes
//! run the fleet process's loop inside this program, each with its own key and connection. The run time of `zeta-bft
//! fleet` is compared with that of `etcdctl get --prefix` on the same keys. The load is read from etcd's metrics.

mod simulated_node;

use rustix::process::{Resource, getrlimit, setrlimit};
use simulated_node::SimulatedNode;
use std::time::Duration;
use testkit::etcd::Etcd;
use testkit::local::{Node, http_get, wait_until};
use zeta_bft_host::clock;

/// The default `interval` in `[fleet]`, at which each node reports its status.
const INTERVAL: Duration = Duration::from_secs(5);
const WINDOW: Duration = Duration::from_secs(20);
const RUNS: usize = 7;

fn main() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("the hard limit is allowed");
    let asked: Vec<usize> = std::env::args().filter_map(|arg| arg.parse().ok()).filter(|nodes| *nodes > 0).collect();
    println!("profile: {}", if cfg!(debug_assertions) { "dev" } else { "release" });
    println!(
        "| nodes | `fleet` ms | `etcdctl` ms | ratio | etcd requests/s | per node | etcd KiB/s | per node | Pss MiB | anonymous MiB |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for nodes in if asked.is_empty() { vec![10, 100, 1000] } else { asked } {
        measure(nodes);
    }
}

fn measure(nodes: usize) {
    let etcd = Etcd::started();
    let real = Node::up("a", &etcd.table(""));
    let directory = tempfile::tempdir().unwrap();
    let names = (1..nodes).map(|n| format!("node-{n:04}"));
    let simulated = SimulatedNode::many(&real.paths, directory.path(), &names.collect::<Vec<_>>()).unwrap();
    std::fs::create_dir_all(real.file("etc/fleet")).unwrap();
    std::fs::write(real.file("etc/fleet/nodes"), simulated.iter().map(|node| &*node.enrolment).collect::<String>())
        .unwrap();

    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let others = std::thread::spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            for (n, node) in simulated.into_iter().enumerate() {
                tokio::spawn(async move {
                    tokio::time::sleep(INTERVAL.mul_f64(n as f64 / nodes as f64)).await;
                    node.run().await;
                });
            }
            let _ = stopped.await;
        });
    });
    let is_watched = format!("zeta_bft_fleet_nodes{{state=\"enrolled\"}} {}\n", if nodes > 1 { nodes } else { 0 });
    wait_until("the monitor watches", || http_get(&real.read("run/fleet/metrics"), "/metrics").contains(&is_watched));
    wait_until("every node is healthy", || real.run(&["fleet"]).code == 0);

    let before = load(&etcd);
    let began = clock::now();
    std::thread::sleep(WINDOW);
    let after = load(&etcd);
    let seconds = clock::now().saturating_since(began).as_secs_f64();
    let requests = (after.0 - before.0) / seconds;
    let kib = (after.1 - before.1) / seconds / 1024.0;
    let [pss, anonymous] = ["Pss:", "Anonymous:"].map(|field| memory_mib(real.child(&["fleet"]).unwrap(), field));
    let ours = median_ms(|| assert!(real.run(&["fleet", "--json"]).text.matches("\"verified\":true").count() == nodes));
    let peer = median_ms(|| drop(etcd.ctl(&["get", "--prefix", "/zeta-bft/"])));
    let ratio = ours / peer;
    let count = nodes as f64;
    println!(
        "| {nodes} | {ours:.0} | {peer:.0} | {ratio:.1} | {requests:.1} | {:.2} | {kib:.1} | {:.2} | {pss:.1} | {anonymous:.1} |",
        requests / count,
        kib / count
    );
    drop(stop);
    others.join().unwrap();
}

/// The number of requests and of bytes (in plus out) that etcd has handled since it started.
fn load(etcd: &Etcd) -> (f64, f64) {
    let metrics = http_get(etcd.url.trim_start_matches("http://"), "/metrics");
    let sum = |family: &str| -> f64 {
        let samples = metrics.lines().filter(|line| line.starts_with(family));
        samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    };
    (sum("grpc_server_started_total"), sum("etcd_network_client_grpc_"))
}

fn memory_mib(pid: u32, field: &str) -> f64 {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let kib = rollup.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    kib.expect("the kernel reports it") / 1024.0
}

fn median_ms(mut run: impl FnMut()) -> f64 {
    let mut times: [Duration; RUNS] = std::array::from_fn(|_| {
        let began = clock::now();
        run();
        clock::now().saturating_since(began)
    });
    times.sort();
    times[RUNS / 2].as_secs_f64() * 1000.0
}
