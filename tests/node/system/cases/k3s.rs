//! Tests the stand-in for k3s, a real API server and etcd, without a committee. It checks what they report when healthy
//! and when broken.

use crate::kube::{Client, KUBELET_KEY, Kube, SERVING_KEY};
use crate::lab::Unavailable;
use crate::node::WATCH;
use crate::stage::Stage;

super::tests! {
    the_api_server_answers_the_probe_credential_and_refuses_anonymous_clients,
    a_dead_etcd_shows_in_readyz,
    the_api_server_logs_why_it_cannot_start,
    etcd_logs_a_full_disk_an_exhausted_quota_and_corruption,
    certificate_errors_are_distinguishable_from_an_unhealthy_api_server,
}

fn the_api_server_answers_the_probe_credential_and_refuses_anonymous_clients(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "apiserver")?;
    kube.start();
    for path in ["/livez", "/readyz", "/livez/ping", "/readyz/etcd"] {
        assert_eq!(kube.get(Client::Probe, path).status, 200, "{path}");
        assert_eq!(kube.get(Client::Anonymous, path).status, 401, "{path}");
    }
    let verbose = kube.get(Client::Probe, "/readyz?verbose").body;
    assert!(verbose.contains("[+]etcd ok") && verbose.ends_with("readyz check passed\n"), "{verbose}");
    // The restricted credential must be denied access to other API paths.
    for path in ["/api/v1/secrets", "/api/v1/nodes", "/api/v1/namespaces/kube-system", "/metrics", "/logs"] {
        assert_eq!(kube.get(Client::Probe, path).status, 403, "{path}");
    }
    let place = format!("/api/v1/nodes/{}", kube.ask(&["hostname"]));
    for ready in [true, false] {
        kube.set_ready(ready);
        let node: serde_json::Value =
            serde_json::from_str(&kube.get(Client::Probe, &place).body).expect("a node as JSON");
        let status = if ready { "True" } else { "False" };
        assert_eq!(node["status"]["conditions"][0]["status"], status, "{node}");
    }
    Ok(())
}

fn a_dead_etcd_shows_in_readyz(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "deadetcd")?;
    kube.start();
    let run = kube.unit("k3s.service").run().to_owned();

    for signal in ["KILL", "STOP"] {
        kube.signal("etcd.service", signal);
        kube.await_until("it is not ready", || kube.get(Client::Probe, "/readyz").status == 500);
        // `/livez` has its own etcd check, so it can lag behind `/readyz`.
        kube.await_until("only the etcd check of /livez fails", || {
            let livez = kube.get(Client::Probe, "/livez");
            let failing: Vec<_> = livez.body.lines().filter(|line| line.starts_with("[-]")).collect();
            livez.status == 500 && failing == ["[-]etcd failed: reason withheld"]
        });
        assert_eq!(kube.get(Client::Probe, "/livez?exclude=etcd").status, 200);

        // Kill etcd and wait until systemd has noticed the exit. Until then, `systemctl start` would do nothing.
        kube.sh("systemctl kill -s KILL etcd.service");
        kube.await_until("systemd has noticed the exit", || kube.unit("etcd.service").get("ActiveState") == "failed");
        kube.sh("systemctl reset-failed etcd.service; systemctl start etcd.service").expect_ok();
        kube.await_until("it is ready again", || kube.get(Client::Probe, "/readyz").status == 200);
    }

    // The API server must have survived the etcd outage without a restart.
    assert_eq!(kube.unit("k3s.service").run(), run);

    // Start the API server without etcd; that start fails after 20 s. To get there, stop the API server before etcd,
    // because the API server cannot shut down without etcd.
    kube.ask(&["systemctl", "stop", "k3s.service"]);
    kube.ask(&["systemctl", "stop", "etcd.service"]);
    let cursor = kube.cursor();
    kube.ask(&["systemctl", "start", "--no-block", "k3s.service"]);
    kube.await_line("k3s.service", &cursor, "error creating storage factory: context deadline exceeded");
    Ok(())
}

fn the_api_server_logs_why_it_cannot_start(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "fatal")?;
    kube.start();
    let fails_with = |words: &str| {
        let cursor = kube.cursor();
        assert!(!kube.exec(&["systemctl", "start", "k3s.service"]).ok(), "it started in spite of `{words}`");
        kube.await_line("k3s.service", &cursor, words);
        // systemd restarts k3s, which must fail with the same message again.
        let cursor = kube.cursor();
        kube.await_line("k3s.service", &cursor, words);
        kube.await_until("systemd reports the exit", || kube.unit("k3s.service").get("Result") == "exit-code");
        kube.sh("systemctl stop k3s.service; systemctl reset-failed k3s.service");
    };
    kube.restart_after("1s");

    kube.squat_port();
    fails_with(
        "failed to create listener: failed to listen on 127.0.0.1:6443: listen tcp 127.0.0.1:6443: bind: address already in use",
    );
    kube.free_port();
    for (file, words) in [
        (SERVING_KEY, "missing content for serving cert"),
        (KUBELET_KEY, "tls: failed to find any PEM data in key input"),
    ] {
        kube.empty(file);
        fails_with(words);
        kube.refill(file);
    }
    kube.start_k3s();

    // If a required unit fails, k3s never starts and systemd does not retry.
    kube.refuse_preflight();
    kube.ask(&["systemctl", "stop", "k3s.service"]);
    let starts = kube.starts("k3s.service");
    assert!(!kube.exec(&["systemctl", "start", "k3s.service"]).ok());
    kube.holds_for(WATCH, "it stays down", || kube.unit("k3s.service").get("ActiveState") == "inactive");
    assert_eq!(kube.starts("k3s.service"), starts);
    Ok(())
}

fn etcd_logs_a_full_disk_an_exhausted_quota_and_corruption(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "datastore")?;
    kube.give_small_disk(136);
    kube.start();
    let run = kube.unit("k3s.service").run().to_owned();
    let write_until = |status: u16| {
        let mut number = 0;
        kube.await_until("no write succeeds", || {
            number += 1;
            kube.write_100_kb(&format!("much-{status}-{number}")).status == status
        });
    };

    kube.fill_disk();
    // Keep writing until a write times out, which is reported as status 0.
    write_until(0);
    kube.await_until("etcd ended", || kube.unit("etcd.service").get("ActiveState") == "failed");
    let ended = kube.log("etcd.service", "");
    assert!(ended.contains("no space left on device"), "{ended}");
    kube.await_until("it is not ready", || kube.get(Client::Probe, "/readyz").status == 500);
    kube.clear_disk();

    // Exhaust etcd's storage quota. No probe shows this fault; only writes fail.
    let cursor = kube.cursor();
    kube.limit_datastore(2_000_000);
    kube.await_until("it is ready again", || kube.get(Client::Probe, "/readyz").status == 200);
    write_until(500);
    kube.await_line("k3s.service", &cursor, "etcdserver: mvcc: database space exceeded");
    kube.await_line("etcd.service", &cursor, "alarm NOSPACE raised");
    assert_eq!((kube.get(Client::Probe, "/livez").status, kube.get(Client::Probe, "/readyz").status), (200, 200));

    let cursor = kube.cursor();
    kube.damage_datastore();
    kube.await_line("etcd.service", &cursor, "panic: freepages: failed to get all reachable pages");
    // The API server caches the result of its etcd check, so wait for `/readyz` to fail.
    kube.await_until("it is not ready", || kube.get(Client::Probe, "/readyz").status == 500);
    kube.restore_datastore();
    kube.await_until("it is ready again", || kube.get(Client::Probe, "/readyz").status == 200);
    assert_eq!(kube.unit("k3s.service").run(), run);
    Ok(())
}

fn certificate_errors_are_distinguishable_from_an_unhealthy_api_server(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "vouched")?;
    kube.start();
    let curl_status = || kube.get(Client::Probe, "/livez").curl;

    // Serve an expired certificate. Clients must reject it until a restart of k3s renews it.
    kube.serve_for_days(0);
    assert_eq!(curl_status(), 60);
    let cursor = kube.cursor();
    kube.ask(&["systemctl", "restart", "k3s.service"]);
    kube.await_line("k3s.service", &cursor, "serving-kube-apiserver.crt ends within 90 days, renewing");
    kube.await_until("its certificate is accepted again", || kube.get(Client::Probe, "/livez").status == 200);

    kube.issue_untrusted_credential();
    for path in ["/livez", "/readyz"] {
        assert_eq!(kube.get(Client::Probe, path).status, 401, "{path}");
    }
    let old = kube.unit("k3s.service").run().to_owned();
    kube.rotate_ca();
    assert_ne!(kube.unit("k3s.service").run(), old);
    assert_eq!(curl_status(), 60);
    kube.await_until("it is healthy", || kube.get(Client::Admin, "/livez").status == 200);
    Ok(())
}
