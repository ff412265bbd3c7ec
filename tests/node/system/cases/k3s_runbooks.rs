//! Tests the catalogue of k3s runbooks. One test runs each runbook's commands against a real fault, and the others let
//! a committee choose among them.

mod edits;
mod overlap;
mod power_cut;

use edits::a_bad_edit_of_k3s_is_reported_early_and_rolled_back_unless_it_needs_approval;
use overlap::k3s_runbooks_run_only_for_their_own_faults_and_repair_two_at_once;
use power_cut::a_power_cut_that_empties_the_keys_and_the_node_password_is_repaired;
use testkit::system::kube::{Kube, recorded_pod, subject};
use testkit::system::lab::{Unavailable, run};
use testkit::system::node::{Config, PATIENCE};
use testkit::system::stage::Stage;
use zeta_bft_runbooks::catalogue::ENTRIES;

super::tests! {
    each_k3s_runbook_fixes_its_fault_and_leaves_a_healthy_node_alone,
    a_k3s_runbook_rolls_back_a_bad_patch_release_but_leaves_an_unknown_one_to_the_operator,
    k3s_runbooks_run_only_for_their_own_faults_and_repair_two_at_once,
    a_bad_edit_of_k3s_is_reported_early_and_rolled_back_unless_it_needs_approval,
    a_power_cut_that_empties_the_keys_and_the_node_password_is_repaired,
}

fn each_k3s_runbook_fixes_its_fault_and_leaves_a_healthy_node_alone(stage: &'static Stage) -> Result<(), Unavailable> {
    let kube = Kube::alone(stage, "runbooks")?;
    for path in [
        "deploy",
        "tests/kit/src/system/kube",
        "tests/node/system/cases/k3s_runbooks",
        "tests/fixtures/k3s/kubelet-errors.txt",
    ] {
        let source = format!("{}/{path}", testkit::repository().display());
        run(PATIENCE, &["cp", "-r", &source, &kube.file("/opt").to_string_lossy()]).expect_ok();
    }
    kube.start();
    kube.set_ready(true);
    kube.kubectl("-n kube-system create serviceaccount default");
    kube.create_pods(
        &["slow-crash", "storage-manager", "coredns", "web"].map(|pod| recorded_pod(pod, "kube-system", pod)),
    );
    let test = |name| kube.exec_within(PATIENCE * 5, &["bash", "/opt/k3s_runbooks/entries.sh", name]);
    let failed = ENTRIES.iter().map(|entry| test(entry.name)).filter(|done| !done.ok());
    let failed: Vec<_> = failed.map(|done| done.to_string()).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

const PAGE: &str = "[page]\ncommand = ['/bin/sh', '-c', 'printenv ZETA_BFT_PAGE_TEXT >&2']\n";
/// A fake k3s binary that answers `--version`, and otherwise exits with an unknown-flag error.
const BAD_RELEASE: &str = r#"#!/bin/sh
[ "$1" != --version ] || exec echo "k3s version v1.34.4+k3s1"
echo "time=\"$(date -Is)\" level=fatal msg=\"flag provided but not defined: -old\""
journalctl --sync
exit 1
"#;

fn a_k3s_runbook_rolls_back_a_bad_patch_release_but_leaves_an_unknown_one_to_the_operator(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let mut config = Config::acting().with(&subject("pod_namespaces = ['kube-system']")).with(PAGE);
    for entry in ENTRIES {
        let option = match entry.name {
            "restart-workload" => "workloads = ['kube-system/Deployment/coredns']",
            "roll-back-k3s" => "verify = '20s'",
            _ => "verify = '1s'",
        };
        config = config.with(&format!("[runbooks.{}]\n{option}\n", entry.name));
    }
    let kube = Kube::with(stage, &config)?;
    kube.await_until("the binary is kept", || kube.file("/var/lib/zeta-bft-runbooks/k3s.service/k3s.stamp").exists());
    let binary = || std::fs::read_to_string(kube.file("/usr/local/bin/k3s")).expect("the unit's program");
    let healthy = binary();

    // Install the bad release without execute permission, so that its version cannot be read. It might be another minor
    // version that migrated the datastore, so the rollback must wait for the operator's approval.
    std::fs::write(kube.file("/root/k3s"), BAD_RELEASE)?;
    kube.ask(&["mv", "/root/k3s", "/usr/local/bin/k3s"]);
    kube.signal("k3s.service", "KILL");
    kube.await_page("runbook_approval");
    kube.await_until("every check has a result, and only one holds", || {
        let status = kube.sh("cat /run/zeta-bft/*/runbooks.json").out;
        [true, false].map(|holds| status.matches(&format!("\"precondition\":{holds}")).count())
            == [1, ENTRIES.len() - 1]
    });
    kube.await_line("zeta-bft-pager", "", "Runbook: roll-back-k3s-minor is on");
    assert_eq!((binary().as_str(), kube.intents("k3s")), (BAD_RELEASE, 0));

    kube.ask(&["chmod", "+x", "/usr/local/bin/k3s"]);
    kube.await_until("the rollback", || binary() == healthy);

    // Plant a stale CNI cache entry. The preventive runbook that clears it must wait until the rollback has been judged
    // and kept, and then run although k3s is healthy.
    kube.sh("mkdir -p /var/lib/cni/results && touch -d '1 hour ago' /var/lib/cni/results/stale");
    let kept = || kube.sh("zeta-bft history k3s").out.matches("was kept").count();
    kube.await_lasting("the rollback is kept", || kept() >= 1);
    kube.await_lasting("the cleared CNI cache is kept", || kept() == 2);
    assert!(!kube.file("/var/lib/cni/results/stale").exists());
    kube.await_state("k3s", "healthy");
    assert_eq!((binary(), kube.intents("k3s")), (healthy, 2));

    let is_listed = || kube.sh("zeta-bft status --json").out.contains("rolled_back");
    kube.await_until("status lists the rollback", is_listed);
    kube.sh("cp /usr/local/bin/k3s /root/k3s && mv /root/k3s /usr/local/bin/k3s").expect_ok();
    kube.await_until("a newly installed k3s ends it", || !is_listed());
    kube.verify();
    Ok(())
}
