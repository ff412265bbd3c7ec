//! Tests the collector's sandbox, and the k3s facts that the collector publishes for the unprivileged agents.

use serde_json::Value;
use testkit::system::kube::{KUBELET_KEY, Kube, SERVING_KEY, subject};
use testkit::system::lab::Unavailable;
use testkit::system::node::Config;
use testkit::system::stage::Stage;

super::tests! {
    the_collector_publishes_root_only_facts_and_can_write_nowhere_else,
}

const UNIT: &str = "zeta-bft-lookout.service";
const AGENT: &str = "zeta-bft-otto";
const SECRET: &str = "hunter2hunter2";

fn the_collector_publishes_root_only_facts_and_can_write_nowhere_else(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let kube = Kube::with(stage, &Config::observing().with(&subject("")))?;
    kube.ask(&["chmod", "700", "/var/lib/rancher/k3s/agent"]);
    kube.await_until("the collector", || kube.unit(UNIT).runs());
    let status = || kube.ask(&["systemctl", "show", "--value", "--property=StatusText", UNIT]);
    kube.await_until("its status line", || status().trim() == "collecting files and log lines for k3s");
    reports_files_that_agents_cannot_read(&kube);
    reports_the_fatal_log_line(&kube);
    is_sandboxed(&kube);
    kube.ask(&["systemctl", "stop", UNIT]);
    let doctor = kube.exec(&["zeta-bft", "doctor"]);
    assert!(doctor.out.contains(UNIT) && doctor.out.contains("published nothing"), "{doctor}");
    an_exit_is_still_judged_and_the_collector_is_listed(&kube);
    // Restart the warden, which must start the stopped collector again.
    kube.ask(&["systemctl", "restart", "zeta-bft-warden.service"]);
    kube.await_until("the collector", || kube.unit(UNIT).runs());
    Ok(())
}

fn an_exit_is_still_judged_and_the_collector_is_listed(kube: &Kube) {
    let status = || kube.exec(&["zeta-bft", "status", "--json"]).out;
    kube.await_lasting("status lists the collector", || status().contains("collector_down"));

    let exits = "[Service]\nRestart=no\nExecStart=\nExecStart=/bin/false\n";
    std::fs::write(kube.file("/run/systemd/system/k3s.service.d/exits.conf"), exits).expect("a drop-in");
    kube.sh("systemctl daemon-reload && ! systemctl start k3s.service").expect_ok();
    let would_restart = |repair: &String| repair.starts_with("CRASH restart");
    kube.await_until("a restart is decided", || kube.k3s_repairs().iter().any(would_restart));
}

/// Reads the collector's report with an agent's user account.
fn report(kube: &Kube) -> Value {
    let read = kube.exec_as(AGENT, &["cat", "/run/zeta-bft/lookout/k3s.json"]);
    serde_json::from_str(read.expect_ok()).expect("JSON")
}

fn reports_files_that_agents_cannot_read(kube: &Kube) {
    for words in [&["cat", KUBELET_KEY][..], &["ls", "/var/lib/rancher/k3s/agent"]] {
        let denied = kube.exec_as(AGENT, words);
        assert!(denied.err.contains("Permission denied"), "{denied}");
    }
    let log = kube.exec_as(AGENT, &["journalctl", "-q", "-u", "k3s.service"]);
    assert_eq!(log.out, "");

    let first = report(kube);
    assert_eq!(first["files"]["empty_files"], serde_json::json!([]), "{first}");
    kube.await_until("the run is known", || {
        let run = &report(kube)["run"];
        run["invocation"] == kube.unit("k3s.service").run() && run["goes_on"] == true
    });
    kube.empty(KUBELET_KEY);
    kube.await_until("the empty key is reported", || {
        report(kube)["files"]["empty_files"] == serde_json::json!([KUBELET_KEY])
    });
    kube.refill(KUBELET_KEY);
    kube.await_until("the key is no longer reported", || report(kube)["files"]["empty_files"] == serde_json::json!([]));
}

fn reports_the_fatal_log_line(kube: &Kube) {
    assert_eq!(report(kube)["fatal"], Value::Null);
    let fails_with = |words: &str| {
        assert!(!kube.exec(&["systemctl", "start", "k3s.service"]).ok(), "it started in spite of `{words}`");
        let run = kube.unit("k3s.service").run().to_owned();
        kube.await_until(words, || {
            let report = report(kube);
            let line = report["fatal"]["line"].as_str().unwrap_or_default();
            line.contains(words) && report["run"]["goes_on"] == false
        });
        // The fatal log line in the report must come from the k3s run that failed, unless systemd has restarted k3s in
        // the meantime.
        let report = report(kube);
        assert!(report["fatal"]["run"] == run.as_str() || kube.unit("k3s.service").run() != run, "{report}");
        kube.sh("systemctl stop k3s.service; systemctl reset-failed k3s.service");
    };
    kube.ask(&["systemctl", "stop", "k3s.service"]);
    kube.empty(SERVING_KEY);
    fails_with("missing content for serving cert");
    kube.refill(SERVING_KEY);

    // Make k3s log a token. The collector must mask the token in the report that it publishes.
    let says = format!("time=x level=fatal msg=token:K10{}::server:{SECRET},refused", "0a".repeat(32));
    let lines = format!(
        "cd /run/systemd/system && mkdir -p k3s.service.d && cat >k3s.service.d/says.conf <<'END' && systemctl daemon-reload
[Service]
ExecStartPre=/bin/sh -c 'echo \"{says}\"; exit 1'
END"
    );
    kube.sh(&lines).expect_ok();
    fails_with("msg=token:[masked],refused");
    assert!(kube.log("k3s.service", "").contains(SECRET));
    assert!(!report(kube).to_string().contains("hunter2"));
    kube.sh("rm /run/systemd/system/k3s.service.d/says.conf && systemctl daemon-reload").expect_ok();
}

fn is_sandboxed(kube: &Kube) {
    let token = "/var/lib/rancher/k3s/server/token";
    kube.sh(&format!("echo {SECRET} >{token} && systemctl restart {UNIT}")).expect_ok();

    let pid = kube.unit(UNIT).pid().to_owned();
    let status = kube.ask(&["cat", &format!("/proc/{pid}/status")]);
    assert!(status.contains("Uid:\t0\t"), "{status}");
    for kind in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"] {
        assert!(status.contains(&format!("{kind}:\t0000000000000000")), "{status}");
    }

    let space = |pid: &str| kube.ask(&["readlink", &format!("/proc/{pid}/ns/net")]);
    assert_ne!(space(&pid), space("1"), "it is in the node's network");

    // In the collector's mount namespace, even root can write only to its output directory.
    let there = |path: &str| format!("/proc/{pid}/root{path}");
    let write = |directory: &str| kube.exec(&["touch", &there(&format!("{directory}/x"))]);
    write("/run/zeta-bft/lookout").expect_ok();
    kube.ask(&["rm", &there("/run/zeta-bft/lookout/x")]);
    for directory in [
        "/etc",
        "/etc/zeta-bft",
        "/usr",
        "/usr/lib",
        "/usr/lib/systemd/system",
        "/root",
        "/var/log",
        "/var/lib/rancher/k3s/agent",
        "/var/lib/zeta-bft",
        "/run",
        "/run/lock",
        "/run/zeta-bft",
        "/run/zeta-bft/warden",
        "/run/systemd/system",
        "/dev/shm",
    ] {
        let touched = write(directory);
        assert!(
            touched.err.contains("Read-only file system") || touched.err.contains("No such"),
            "{directory}: {touched}"
        );
    }

    let read = kube.exec(&["cat", &there(token)]);
    assert!(!read.out.contains(SECRET), "{read}");
}
