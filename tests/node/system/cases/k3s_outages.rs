//! Gives a node with real pods one k3s fault after another, mixed with an operator's fixes.
//!
//! etcd, kube-apiserver, containerd, the kubelet and kube-proxy are real, and run under a stand-in for k3s. The faults and the
//! assertions are in `k3s_outages/scenario.sh`, which is read at run time.

use std::time::Duration;
use testkit::system::kube;
use testkit::system::lab::{Unavailable, run};
use testkit::system::node::{Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    each_k3s_outage_is_paged_with_its_own_cause_and_pods_survive_every_repair,
}

const LIMIT: Duration = Duration::from_mins(45);

fn each_k3s_outage_is_paged_with_its_own_cause_and_pods_survive_every_repair(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    play(stage, "scenario.sh")?.verify();
    Ok(())
}

/// Runs a script of `k3s_outages` on a node that can run pods.
pub(super) fn play(stage: &'static Stage, script: &str) -> Result<Node, Unavailable> {
    let mut machine = stage.with_committee_under(&[&kube::layer(&stage.lab)?])?;
    machine.allow_containers();
    machine.boot()?;

    for directory in ["tests/kit/src/system/kube", "tests/node/system/cases/k3s_outages"] {
        let source = testkit::in_repository(directory);
        run(PATIENCE, &["cp", "-r", "--preserve=mode", &source, &machine.file("/opt").to_string_lossy()]).expect_ok();
    }

    println!("{}", machine.exec_within(LIMIT, &["bash", &format!("/opt/k3s_outages/{script}")]).expect_ok());
    Ok(Node::on(machine))
}
