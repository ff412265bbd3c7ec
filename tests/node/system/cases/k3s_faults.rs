//! Injects k3s faults in act mode, and checks the matching rule, the repair and the page for each. The API server and
//! etcd are real. Budgets are lifted, so only a rule can prevent a repair.

use std::time::Duration;
use testkit::system::kube::{Client, KUBELET_KEY, Kube, SERVING_KEY, prepare_kubelet, subject};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    a_crashed_or_hung_k3s_is_restarted_but_an_unverifiable_one_is_not,
    an_empty_k3s_key_is_moved_aside_and_an_expiring_certificate_is_renewed_once,
    a_k3s_that_hangs_during_startup_is_restarted_once,
    a_full_disk_or_a_repeated_k3s_fatal_error_pages_without_a_repair,
    a_k3s_with_a_dead_datastore_or_a_failing_dependency_is_left_alone,
    a_foreign_process_on_the_k3s_port_pages_without_a_repair,
    k3s_is_repaired_under_load_but_not_while_other_servers_fail_too,
    a_k3s_that_is_starved_of_cpu_pages_without_a_repair,
    a_k3s_worker_is_judged_by_its_kubelet_and_its_flannel_link,
    an_edit_and_a_power_cut_are_named_first_when_k3s_fails_after_a_reboot,
}

const K3S: &str = "k3s.service";

fn with(stage: &'static Stage, more: &str) -> Result<Kube, Unavailable> {
    Kube::with(stage, &Config::acting().with(&subject(more)))
}

/// Waits until the API server is ready and k3s stays healthy.
#[track_caller]
fn await_ready(kube: &Kube) {
    kube.await_lasting("it is ready again", || kube.get(Client::Probe, "/readyz").status == 200);
    kube.await_lasting("k3s is healthy", || kube.state("k3s") == "healthy");
    kube.holds_for(WATCH / 2, "it is healthy", || kube.state("k3s") == "healthy");
}

/// Asserts that k3s's start count stays at `starts`, and that its repairs are exactly those in `done`.
#[track_caller]
fn assert_no_more_repairs(kube: &Kube, starts: usize, done: &[&str]) {
    kube.holds_for(WATCH, "it is not started once more", || kube.starts(K3S) == starts);
    assert_eq!(kube.k3s_repairs(), done);
}

fn a_crashed_or_hung_k3s_is_restarted_but_an_unverifiable_one_is_not(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = with(stage, "")?;
    kube.await_rule("answers-readiness-unknown", "healthy");
    // Kill k3s. With the unit file that k3s ships, systemd restarts k3s and the committee must do nothing.
    let old = kube.unit(K3S);
    kube.signal(K3S, "KILL");
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    assert_eq!((kube.starts(K3S), kube.k3s_repairs()), (2, vec![]));

    // With `Restart=no`, the committee must restart k3s after a crash.
    kube.restart_never();
    let old = kube.unit(K3S);
    kube.signal(K3S, "KILL");
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    assert_eq!((kube.starts(K3S), kube.k3s_repairs()), (3, vec!["CRASH restart ok".into()]));
    kube.await_logged_rule("ended", "CRASH");

    // Stop k3s with SIGSTOP, so that it is alive but does not answer. The committee must restart it.
    let old = kube.unit(K3S);
    kube.signal(K3S, "STOP");
    kube.await_replaced(K3S, &old);
    kube.await_logged_rule("api-silent", "BROKEN");
    await_ready(&kube);
    let done = ["CRASH restart ok", "BROKEN restart ok"];
    kube.await_lasting("the repair is judged", || kube.k3s_repairs() == done);
    kube.assert_no_page();

    // Rotate the CA, so that the agents cannot verify the server. Expect a page and no repair.
    kube.rotate_ca();
    let starts = kube.starts(K3S);
    kube.await_rule("stranger", "UNKNOWN");
    kube.await_page("wants_human");
    assert_no_more_repairs(&kube, starts, &done);
    assert_eq!(kube.pages(), ["wants_human"]);
    kube.verify();
    Ok(())
}

fn an_empty_k3s_key_is_moved_aside_and_an_expiring_certificate_is_renewed_once(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    // Configure a copy of the built-in rule for renewing certificates, without its condition that the clock is
    // synchronised.
    let renewal = "[[subjects.k3s.faults]]\nname = \"renewal\"\nclass = \"BROKEN\"\nact = \"planned-restart\"\n\
                   when = { all = [\"ok\", \"denied\", \"off\"], any = \"ok\", certificate_within = \"30d\" }\n\
                   says = \"A certificate ends soon.\"\n";
    let kube = with(stage, renewal)?;
    kube.empty(KUBELET_KEY);
    kube.await_rule("empty-key-unused", "healthy");
    kube.await_page("wants_human");
    assert_eq!(kube.k3s_repairs(), Vec::<String>::new());
    // Kill k3s. The empty key now keeps k3s from starting, so the committee must move the key aside.
    let old = kube.unit(K3S);
    kube.signal(K3S, "KILL");
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    let mut done = vec!["CRASH move-aside ok"];
    assert_eq!(kube.k3s_repairs(), done);
    kube.await_logged_rule("empty-key-ended", "CRASH");
    let aside = kube.ask(&["sh", "-c", &format!("stat -c %s {KUBELET_KEY}.aside-* {KUBELET_KEY}")]);
    let sizes: Vec<u32> = aside.lines().map(|size| size.parse().expect("a size")).collect();
    assert!(sizes[0] == 0 && sizes[1] > 0, "the empty one is kept, a new one is in its place: {aside}");

    // Install a certificate that expires in twenty days. The committee must restart k3s, which renews the certificate.
    kube.serve_for_days(20);
    let old = kube.unit(K3S);
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    done.push("BROKEN restart ok");
    kube.await_lasting("the repair is judged", || kube.k3s_repairs() == done);
    kube.await_logged_rule("renewal", "BROKEN");

    // If a restart does not renew the certificate, the committee must not restart k3s again.
    kube.sh("touch /run/k3s-renews-nothing").expect_ok();
    kube.serve_for_days(10);
    kube.sh("touch /run/k3s-renews-nothing").expect_ok();
    let old = kube.unit(K3S);
    kube.await_replaced(K3S, &old);
    let starts = kube.starts(K3S);
    done.push("BROKEN restart ok");
    kube.await_lasting("the repair is judged", || kube.k3s_repairs() == done);
    kube.await_until("it is healthy, and the renewal is not retried", || {
        let looks = kube.samples();
        !looks.is_empty() && looks.iter().all(|look| look["row"] == "renewal" && look["fault_class"].is_null())
    });
    assert_no_more_repairs(&kube, starts, &done);
    kube.await_until("the certificate has its own page, after that of the empty key", || {
        kube.pages() == ["wants_human"; 2]
    });
    kube.verify();
    Ok(())
}

fn a_k3s_that_hangs_during_startup_is_restarted_once(stage: &'static Stage) -> Result<(), Unavailable> {
    let slow = "[[subjects.k3s.faults]]\nname = \"slow\"\nclass = \"BROKEN\"\nact = \"restart\"\n\
                when = { unit = \"activating\", older_than = \"10s\" }\nsays = \"It starts too slowly here.\"\n";
    let kube = with(stage, slow)?;
    // Replace k3s with a script that hangs forever on its first start and works on later starts.
    kube.replace_by("mkdir /run/hung 2>/dev/null && exec sleep infinity\nexec /usr/local/bin/k3s server\n");
    kube.ask(&["systemctl", "restart", "--no-block", K3S]);
    kube.await_until("the hung start is replaced", || kube.starts(K3S) == 3);
    kube.await_logged_rule("slow", "BROKEN");
    await_ready(&kube);
    kube.await_lasting("the repair is judged", || kube.k3s_repairs() == ["BROKEN restart ok"]);
    assert_no_more_repairs(&kube, 3, &["BROKEN restart ok"]);
    kube.assert_no_page();
    kube.verify();
    Ok(())
}

fn a_full_disk_or_a_repeated_k3s_fatal_error_pages_without_a_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let place = "/var/lib/rancher/k3s";
    let config = Config::acting().with(&subject(""));
    let disk = format!("mkdir -p {place} && mount -t tmpfs -o size=300M,mode=755 tmpfs {place}");
    let kube = Kube::with_setup(stage, &config, |kube| {
        kube.sh(&disk).expect_ok();
    })?;
    kube.sh(&format!("dd if=/dev/zero of={place}/filler bs=64k 2>/dev/null"));
    kube.await_rule("disk-full", "ENVIRONMENT");
    kube.await_page("environment");
    // With a full disk the committee does not restart a crashed k3s; only systemd does.
    kube.signal(K3S, "KILL");
    kube.await_until("systemd started it", || kube.starts(K3S) >= 2);
    kube.await_rule("disk-full", "ENVIRONMENT");
    assert_eq!(kube.k3s_repairs(), Vec::<String>::new());
    // Stop k3s, so that the committee does not repair it while etcd restarts. Allow 120 s: if the full disk has crashed
    // etcd, the API server shuts down slowly, and systemd waits up to 90 s before killing it.
    kube.exec_within(Duration::from_secs(120), &["systemctl", "stop", K3S]).expect_ok();
    kube.await_state("k3s", "operator");
    kube.ask(&["rm", &format!("{place}/filler")]);
    kube.ask(&["systemctl", "restart", "etcd.service"]);
    kube.ask(&["systemctl", "start", K3S]);
    await_ready(&kube);
    assert_eq!(kube.k3s_repairs(), Vec::<String>::new());

    // Empty the serving key, so that k3s fails with the same message on every start. Expect a page and no repair.
    kube.empty(SERVING_KEY);
    kube.ask(&["systemctl", "restart", "--no-block", K3S]);
    kube.await_rule("key-unreadable", "UNKNOWN");
    kube.await_page("wants_human");
    assert_eq!(kube.k3s_repairs(), Vec::<String>::new());
    kube.restart_after("100ms");
    kube.await_until("systemd gave up", || {
        kube.unit(K3S).get("Result") == "start-limit-hit" || kube.unit(K3S).get("ActiveState") == "failed"
    });
    let starts = kube.starts(K3S);
    assert_no_more_repairs(&kube, starts, &[]);
    // The full disk may crash etcd, and k3s may start before etcd is back. That is a second reason, with its own page.
    let pages = kube.pages();
    let (last, earlier) = pages.split_last().expect("two pages were awaited");
    assert!(last == "wants_human" && earlier.iter().all(|cause| cause == "environment"), "{pages:?}");
    let log = kube.ask(&["journalctl", "-o", "cat", "-u", "zeta-bft-warden.service"]);
    let is_about_disk = |line: &&str| line.contains("page: k3s ") && line.contains(": the disk is full | ");
    assert_eq!(log.lines().filter(is_about_disk).count(), 1, "{log}");
    assert_eq!(kube.ask(&["stat", "-c", "%s", SERVING_KEY]), "0");
    Ok(())
}

fn a_k3s_with_a_dead_datastore_or_a_failing_dependency_is_left_alone(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = with(stage, "")?;
    let run = kube.unit(K3S).run().to_owned();
    kube.signal("etcd.service", "KILL");
    kube.await_rule("datastore-refuses", "ENVIRONMENT");
    kube.await_page("environment");
    assert_no_more_repairs(&kube, 1, &[]);
    kube.sh("systemctl reset-failed etcd.service; systemctl start etcd.service").expect_ok();
    await_ready(&kube);
    assert_eq!(kube.unit(K3S).run(), run);
    // On a slow machine the API server also times out for a while, and each change of cause is paged.
    let earlier = kube.pages();
    assert!(["environment", "wants_human", "environment"].map(String::from).starts_with(&earlier), "{earlier:?}");

    kube.refuse_preflight();
    kube.ask(&["systemctl", "stop", K3S]);
    kube.await_state("k3s", "operator");
    assert!(!kube.exec(&["systemctl", "start", K3S]).ok());
    kube.await_rule("preflight-refused", "OPERATOR");
    kube.await_lasting("the failed dependency is paged", || kube.pages().len() > earlier.len());
    assert_no_more_repairs(&kube, 1, &[]);
    assert_eq!(kube.pages()[earlier.len()..], ["wants_human"]);
    Ok(())
}

fn a_foreign_process_on_the_k3s_port_pages_without_a_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = with(stage, "")?;
    // Move k3s to another port, and let a foreign process accept connections on the configured port without answering.
    kube.ask(&["systemctl", "stop", K3S]);
    kube.await_state("k3s", "operator");
    kube.squat_silently();
    kube.listen_on(16443);
    let run = kube.unit(K3S).run().to_owned();
    kube.await_rule("stranger", "UNKNOWN");
    kube.await_page("wants_human");
    assert_no_more_repairs(&kube, 2, &[]);
    assert_eq!((kube.unit(K3S).run(), kube.pages()), (&*run, vec!["wants_human".into()]));
    Ok(())
}

fn k3s_is_repaired_under_load_but_not_while_other_servers_fail_too(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = with(stage, "others = [\"https://127.0.0.2:6443\"]\n")?;
    kube.start_other();
    let others: Vec<_> =
        ["otto", "lior", "vera"].map(|persona| kube.starts(&format!("zeta-bft-agent@{persona}.service"))).into();
    kube.exhaust_resources(20);
    kube.holds_for(WATCH * 2, "nothing is repaired", || kube.receipts().is_empty());
    kube.restart_never();
    let old = kube.unit(K3S);
    kube.signal(K3S, "KILL");
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    assert_no_more_repairs(&kube, 2, &["CRASH restart ok"]);
    let now: Vec<_> =
        ["otto", "lior", "vera"].map(|persona| kube.starts(&format!("zeta-bft-agent@{persona}.service"))).into();
    assert_eq!((kube.receipts().len(), now), (2, others), "{:?}", kube.history());
    kube.assert_no_page();

    // Hang k3s while the other node's API server is down too. The fault may not be local, so expect a page and no
    // repair.
    kube.ask(&["systemctl", "stop", "other.service"]);
    let old = kube.unit(K3S);
    kube.signal(K3S, "STOP");
    kube.await_rule("others-fail-too", "UNKNOWN");
    kube.await_page("wants_human");
    assert_no_more_repairs(&kube, 2, &["CRASH restart ok"]);
    // Start the other API server again. The hang is now clearly local, so the committee must restart k3s.
    kube.start_other();
    kube.await_replaced(K3S, &old);
    await_ready(&kube);
    kube.await_lasting("the repair is judged", || kube.k3s_repairs() == ["CRASH restart ok", "BROKEN restart ok"]);
    assert_eq!(kube.pages(), ["wants_human"]);
    Ok(())
}

fn a_k3s_that_is_starved_of_cpu_pages_without_a_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = with(stage, "")?;
    kube.await_rule("answers-readiness-unknown", "healthy");
    await_ready(&kube);

    kube.starve();
    kube.await_logged_rule("host-overloaded", "UNKNOWN");
    kube.await_page("wants_human");
    assert_no_more_repairs(&kube, 1, &[]);

    kube.feed();
    await_ready(&kube);
    assert_no_more_repairs(&kube, 1, &[]);
    Ok(())
}

/// A worker's unit as the k3s install script writes it, but with `sleep` as the process and `Restart=no`. It also
/// starts the kubelet stand-in.
const AGENT: &str = "[Install]\nWantedBy=multi-user.target\n[Service]\nKillMode=process\nRestart=no\n\
    ExecStartPre=/bin/sh -c 'mkdir -p /run/starts; echo 1 >>/run/starts/%n; systemctl start --no-block kubelet.socket'\n\
    ExecStartPre=/bin/sh /usr/local/bin/flannel\nExecStart=/bin/sleep infinity\n";

/// Creates the interface of the default route. It leads nowhere.
const PARENT: &str = "ip link add lan up type bridge && ip route add default dev lan";

/// Writes the files and creates the link as k3s's flannel does.
const FLANNEL: &str = r#"mkdir -p /var/lib/rancher/k3s/agent/etc/flannel /run/flannel
echo '{"Backend": {"Type": "vxlan"}}' >/var/lib/rancher/k3s/agent/etc/flannel/net-conf.json
ip link show flannel.1 || ip link add flannel.1 type vxlan id 1 dev lan dstport 8472
echo FLANNEL_MTU=1450 >/run/flannel/subnet.env
"#;

fn a_k3s_worker_is_judged_by_its_kubelet_and_its_flannel_link(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = "k3s-agent.service";
    let machine = stage.with_committee()?;
    prepare_kubelet(&machine)?;
    machine.prepare(&format!("/etc/systemd/system/{unit}"), AGENT)?;
    machine.prepare("/usr/local/bin/flannel", FLANNEL)?;
    let node = Node::set_up(machine, &Config::acting().with(&subject("role = \"agent\"\n")))?;

    node.sh(PARENT).expect_ok();
    node.ask(&["systemctl", "enable", "--now", unit]);
    node.await_healthy();
    // A worker has no API server, and kube-proxy is turned off. Neither counts as a fault.
    node.await_rule("well", "healthy");

    let old = node.unit(unit);
    node.ask(&["systemctl", "stop", "kubelet.socket"]);
    let new = node.await_replaced(unit, &old);
    node.await_logged_rule("kubelet-gone", "BROKEN");
    node.await_healthy();
    node.await_lasting("the repair is judged", || node.k3s_repairs() == ["BROKEN restart ok"]);

    node.signal(unit, "KILL");
    let third = node.await_replaced(unit, &new);
    node.await_healthy();

    assert_eq!(
        (node.starts(unit), node.k3s_repairs()),
        (3, vec!["BROKEN restart ok".into(), "CRASH restart ok".into()])
    );
    node.verify();

    // The kernel deletes flannel.1 with its parent. The kubelet stays healthy.
    node.sh(&format!("ip link delete lan && {PARENT}")).expect_ok();
    node.await_replaced(unit, &third);
    node.await_logged_rule("flannel-link-lost", "BROKEN");
    node.await_until("the link is back", || node.sh("ip link show flannel.1").ok());
    node.assert_no_page();
    Ok(())
}

fn an_edit_and_a_power_cut_are_named_first_when_k3s_fails_after_a_reboot(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    const CONFIG: &str = "/etc/rancher/k3s/config.yaml";
    let kube = Kube::with_setup(stage, &Config::acting().with(&subject("")), |kube| {
        let files = format!(
            "umask 077; mkdir -p /etc/rancher/k3s /etc/rancher/node; echo 'token: hunter2' >{CONFIG}
             openssl rand -hex 16 >/etc/rancher/node/password"
        );
        kube.sh(&files).expect_ok();
    })?;
    let records = || kube.sh("cat /var/lib/zeta-bft/agent-*/stable-k3s.json").out;
    kube.await_lasting("three agents have recorded the run", || records().matches(CONFIG).count() == 3);
    assert!(!records().contains("hunter2"));

    // Break the k3s configuration and reboot cleanly. The diagnosis must name the edit and must not report a power cut.
    kube.sh(&format!("echo 'token: [hunter2' >{CONFIG}")).expect_ok();
    let refuses =
        "#!/bin/sh\necho Starting; sleep 1; echo 'FATA[0000] yaml: line 1: did not find expected node'; exit 1";
    std::fs::write(kube.file("/usr/local/bin/k3s"), refuses)?;
    kube.off()?;
    kube.boot_until(&["systemctl", "is-active", "zeta-bft-warden.service"], &["active"])?;
    kube.await_rule("configuration-refused", "ENVIRONMENT");
    let shown = |command: &str| kube.sh(command).out.split_whitespace().collect::<Vec<_>>().join(" ");
    let diagnose = "journalctl -u k3s | zeta-bft diagnose k3s --role server --state crash-loop --local";
    let changed = format!("{CONFIG} changed");
    for command in ["zeta-bft status", "zeta-bft explain k3s", diagnose] {
        kube.await_until(command, || {
            let text = shown(command);
            let first = text.split_once("rejects its configuration").map_or("", |(first, _)| first);
            first.contains(&changed) && first.contains("Undo the edit") && !text.contains("clean shutdown")
        });
    }

    // Make the warden notice the coming reboot, by overwriting the boot ID that it saved. It would miss it
    // otherwise: sandboxed units in a container see the host's boot ID, which a container reboot does not change.
    kube.sh("sed -i 's/.*/0/' /var/lib/zeta-bft/warden/running").expect_ok();
    kube.kill();
    kube.boot_until(&["systemctl", "is-active", "zeta-bft-warden.service"], &["active"])?;
    kube.await_lasting("the power cut is named", || {
        let text = shown("zeta-bft explain k3s");
        text.contains("without a clean shutdown") && text.contains(&changed)
    });
    Ok(())
}
