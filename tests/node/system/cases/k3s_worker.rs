//! Tests disk pressure, Node conditions, a cut-off worker and containerd. The API server and containerd are real.

use serde_json::json;
use testkit::system::kube::{Client, Kube, subject};
use testkit::system::lab::{Unavailable, await_lasting};
use testkit::system::node::{Config, PATIENCE, WATCH};
use testkit::system::stage::{COUNTED, Stage};

super::tests! {
    a_filling_disk_pages_before_evictions_and_a_cut_off_worker_is_still_restarted,
    a_hung_containerd_is_restarted_but_one_with_a_damaged_database_is_not,
}

const WORKER: &str = "k3s-agent.service";
/// A real worker has no `k3s.service`, and zeta-bft would advise disabling one.
const SERVER: &str = "remote-server.service";
const UNIT: &str =
    "[Install]\nWantedBy=multi-user.target\n[Service]\nRestart=no\nTimeoutStopSec=2s\nExecStart=/opt/k3s agent\n";
const SNAPSHOTS: &str = "/var/lib/rancher/k3s/agent/containerd/io.containerd.snapshotter.v1.overlayfs/metadata.db";
const DATABASE: &str = "/var/lib/rancher/k3s/agent/containerd/io.containerd.metadata.v1.bolt/meta.db";
const LOG: &str = "/var/lib/rancher/k3s/agent/containerd/containerd.log";
const PAGER: &str = "[page]\ncommand_resolved = true\n\
    command = [\"/bin/sh\", \"-c\", \"echo $ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_TEXT | systemd-cat -t paged\", \"page\"]\n";

/// Boots a node whose committee watches a fake k3s worker. The worker uses the API server on the same machine.
/// `/var/lib/kubelet` is a 200 MiB tmpfs.
fn worker(stage: &'static Stage) -> Result<Kube, Unavailable> {
    // Shorten the start-up grace period, which each restart has to wait for. 3 s is enough, because this fake worker
    // starts quickly.
    let subject =
        subject(&format!("role = \"agent\"\nexit0 = \"fault\"\n{PAGER}")).replace("grace = \"10s\"", "grace = \"3s\"");
    let config = Config::acting().with(&subject);
    Kube::with_server_unit(stage, &config, SERVER, |kube| {
        std::fs::write(kube.file("/opt/k3s"), include_str!("../../../kit/src/system/kube/worker.sh"))
            .expect("the stand-in");
        std::fs::write(kube.file(&format!("/etc/systemd/system/{WORKER}")), [UNIT, COUNTED].concat())
            .expect("its unit");
        let lines = format!(
            "set -e; chmod +x /opt/k3s; mkdir -p /var/lib/kubelet; mount -t tmpfs -o size=200M tmpfs /var/lib/kubelet
             cd /etc/systemd/system; mv k3s.service {SERVER}; mv k3s.service.d {SERVER}.d
             systemctl daemon-reload; systemctl enable --now {WORKER}"
        );
        kube.sh(&lines).expect_ok();
    })
}

/// The delivered pages and resolution notices whose text begins with `start`, such as `firing eviction_near`.
fn notices(kube: &Kube, start: &str) -> Vec<String> {
    let log = kube.exec(&["journalctl", "-q", "-t", "paged", "-o", "cat"]).out;
    log.lines().filter(|line| line.starts_with(start)).map(str::to_owned).collect()
}

#[track_caller]
fn await_notice(kube: &Kube, start: &str, words: &str) {
    kube.await_lasting(&format!("{start}: {words}"), || notices(kube, start).iter().any(|text| text.contains(words)));
}

#[track_caller]
fn set_condition(kube: &Kube, kind: &str, status: &str) {
    let patch =
        json!({ "status": { "conditions": [{ "type": kind, "status": status, "message": "set by the test" }] } });
    let url = format!("https://127.0.0.1:6443/api/v1/nodes/{}/status", kube.ask(&["hostname"]));
    let header = "Content-Type: application/strategic-merge-patch+json";
    let answer = kube.call(Client::Admin, &["-X", "PATCH", "-H", header, "--data-binary", &patch.to_string(), &url]);
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// Sends SIGSTOP to the first process in the worker's cgroup whose command line contains `name`.
#[track_caller]
fn suspend(kube: &Kube, name: &str) {
    let lines = format!(
        "for pid in $(cat /sys/fs/cgroup/system.slice/{WORKER}/cgroup.procs); do
             grep -qF {name} /proc/$pid/cmdline && kill -STOP $pid && exit; done; exit 1"
    );
    kube.sh(&lines).expect_ok();
}

fn metrics(kube: &Kube) -> String {
    kube.ask(&["curl", "-s", "http://127.0.0.1:9465/metrics"])
}

fn a_filling_disk_pages_before_evictions_and_a_cut_off_worker_is_still_restarted(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let kube = worker(stage)?;
    kube.set_ready(true);
    // Fill the disk until 8% is free, just above the kubelet's eviction threshold of 5%.
    kube.ask(&["fallocate", "-l", "184M", "/var/lib/kubelet/filler"]);
    set_condition(&kube, "MemoryPressure", "True");
    let disk = "file system /var/lib/kubelet has 16.0 MiB free (8.0%), and the kubelet evicts pods below 10.0 MiB";
    await_notice(&kube, "firing eviction_near", &format!("{disk} (nodefs.available<5%); it fills at"));
    await_notice(&kube, "firing eviction_near", "Runbook: prune-images may help");
    await_notice(&kube, "firing node_condition", "MemoryPressure");
    kube.await_rule("well", "healthy");
    for words in [&["zeta-bft", "status", "--json"][..], &["zeta-bft", "explain", "k3s", "--json"]] {
        let shown = kube.exec(words);
        assert!(shown.out.contains(disk) && shown.out.contains("\"pressure\""), "{shown}");
    }
    let explained = kube.exec(&["zeta-bft", "explain", "k3s"]);
    assert!(explained.out.starts_with(disk) && explained.out.contains("MemoryPressure=True"), "{explained}");
    for reading in ["the node's memory has", "the process table has"] {
        assert!(explained.out.contains(reading), "the collector's sandbox hides a file: {explained}");
    }
    kube.await_until("only the warnings degrade the node", || {
        let node = kube.exec(&["zeta-bft", "quorum", "--json"]);
        node.code == 1 && node.out.contains("\"only_warnings\":true")
    });
    for command in ["quorum", "explain"] {
        let shown = kube.exec(&["zeta-bft", command, "k3s", "--json"]);
        assert!(shown.code == 0 && shown.out.contains("\"health\":\"ok\""), "{shown}");
    }
    // A page needs only two agents, so the one that is scraped may see the condition later.
    for series in [
        r#"zeta_bft_k3s_warnings{subject="k3s",cause="node_condition"} 1"#,
        r#"zeta_bft_k3s_node_condition{subject="k3s",condition="MemoryPressure"} 1"#,
    ] {
        assert!(await_lasting(PATIENCE, || metrics(&kube).contains(series)), "{series}\n{}", metrics(&kube));
    }
    assert_eq!(kube.starts(WORKER), 1);

    // Restart the warden, which must not resend the open pages. Then hang the worker's load balancer while the server
    // stays up, and expect a restart of the worker.
    kube.ask(&["systemctl", "restart", "zeta-bft-warden.service"]);
    let old = kube.unit(WORKER);
    suspend(&kube, "socket-proxyd");
    let new = kube.await_replaced(WORKER, &old);
    kube.await_logged_rule("worker-cut-off", "BROKEN");
    kube.await_lasting("the repair is recorded", || kube.k3s_repairs() == ["BROKEN restart ok"]);
    assert_eq!(notices(&kube, "resolved node_condition"), [""; 0], "an unknown condition has not ended");

    kube.ask(&["rm", "/var/lib/kubelet/filler"]);
    set_condition(&kube, "MemoryPressure", "False");
    for (cause, words) in [("eviction_near", disk), ("node_condition", "MemoryPressure")] {
        await_notice(&kube, &format!("resolved {cause}"), words);
        let pages = notices(&kube, &format!("firing {cause}"));
        assert_eq!(pages.iter().filter(|page| page.contains(words)).count(), 1, "{pages:?}");
    }

    // Keep k3s healthy long enough for its repair ladder to reset. Then simulate a kubelet whose reports do not reach
    // the server, although the load balancer works.
    kube.await_state("k3s", "healthy");
    kube.holds_for(WATCH / 2, "it is healthy", || kube.state("k3s") == "healthy");
    set_condition(&kube, "Ready", "Unknown");
    kube.await_replaced(WORKER, &new);
    kube.set_ready(true);
    kube.await_lasting("the repair is recorded", || kube.k3s_repairs() == ["BROKEN restart ok"; 2]);
    Ok(())
}

fn a_hung_containerd_is_restarted_but_one_with_a_damaged_database_is_not(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let kube = worker(stage)?;
    let answers = || metrics(&kube).contains(r#"zeta_bft_k3s_probe{subject="k3s",check="containerd"} 1"#);
    kube.await_lasting("containerd answers", answers);
    let old = kube.unit(WORKER);
    suspend(&kube, "containerd.sock");
    kube.await_replaced(WORKER, &old);
    kube.await_logged_rule("containerd-silent", "BROKEN");
    kube.await_lasting("the repair is recorded", || kube.k3s_repairs() == ["BROKEN restart ok"]);

    // With a zeroed or an emptied snapshot database, containerd answers but cannot create a container.
    std::fs::write(kube.file("/opt/support.sh"), include_str!("k3s_runbooks/support.sh"))?;
    kube.await_until("an image is imported", || kube.sh("bash -ec '. /opt/support.sh images; image app pulled'").ok());
    for (size, quoted) in [("64K", "layers: failed to open database"), ("0", "bucket does not exist")] {
        kube.sh(&format!(
            "systemctl stop {WORKER} && head -c {size} /dev/zero >{SNAPSHOTS} && systemctl start {WORKER}"
        ))
        .expect_ok();
        kube.await_until(quoted, || kube.samples().iter().any(|look| look["seen"].to_string().contains(quoted)));
        kube.await_rule("containerd-database-damaged", "ENVIRONMENT");
        await_notice(&kube, "firing environment", "meta.db");
    }

    // Damage containerd's database in two ways. A zeroed header makes containerd run without its CRI service, and
    // zeroed data pages make it panic.
    kube.sh(&format!("systemctl stop {WORKER} && cp {DATABASE} /root/meta.db")).expect_ok();
    for (pages, quoted) in [("count=2", "invalid database"), ("seek=2 count=64", "panic: ")] {
        let lines = format!(
            "set -e; systemctl stop {WORKER}; cp /root/meta.db {DATABASE}
             dd if=/dev/zero of={DATABASE} bs=4096 {pages} conv=notrunc status=none; systemctl start {WORKER}"
        );
        kube.sh(&lines).expect_ok();
        kube.await_until(quoted, || {
            kube.samples().iter().filter(|look| look["seen"].to_string().contains(quoted)).count() == 3
        });
        kube.await_rule("containerd-database-damaged", "ENVIRONMENT");
    }
    let starts = kube.starts(WORKER);
    kube.holds_for(WATCH, "the failed worker is not restarted", || kube.starts(WORKER) == starts);
    // About once in 150 starts, containerd 1.6 crashes on a nil server before it can print bbolt's panic. Nothing shows
    // the damage then, so that crash gets a restart.
    let mut expected = vec!["BROKEN restart ok"];
    if kube.exec(&["grep", "-qE", r"\(\*Server\)\.\w+\(0x0\b", LOG]).ok() {
        expected.push("CRASH restart ok");
    }
    assert_eq!(kube.k3s_repairs(), expected);

    // Move containerd's directory aside, as the page to the operator advises.
    kube.sh(&format!("cd /var/lib/rancher/k3s/agent && mv containerd containerd.damaged && systemctl start {WORKER}"))
        .expect_ok();
    kube.await_lasting("containerd answers", answers);
    kube.await_rule("well", "healthy");
    Ok(())
}
