//! Tests the stand-in for k3s, a real API server and etcd, without a committee. It checks what they report when broken.

use testkit::system::kube::{Client, Kube};
use testkit::system::lab::Unavailable;
use testkit::system::stage::Stage;

super::tests! {
    etcd_logs_a_full_disk_an_exhausted_quota_and_corruption,
    certificate_errors_are_distinguishable_from_an_unhealthy_api_server,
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
    kube.await_line("etcd.service", "", "no space left on device");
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
