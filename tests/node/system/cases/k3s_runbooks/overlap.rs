//! Tests the catalogue, with the default budgets, while the operator works on the node or two faults overlap.

use serde_json::Value;
use testkit::system::kube::{Kube, TLS, subject_with_budgets};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, PERSONAS, WATCH};
use testkit::system::stage::Stage;

const BINARY: &str = "/usr/local/bin/k3s";
const TOKEN: &str = "/var/lib/rancher/k3s/server/token";
const RUNBOOKS: &str = "
[runbooks.roll-back-k3s]
verify = '1s'
[runbooks.delete-flannel-link]
[runbooks.restore-token]
verify = '20s'
[runbooks.reset-certificate-cache]
verify = '15s'
[runbooks.own]
subject = 'k3s'
description = 'Applies while the fixed binary starts.'
check = ['/usr/bin/test', '-e', '/run/starting']
check_as_root = true
run = ['/bin/true']
harmless_to_repeat = true
restart = true
chosen_by = 'check'
";
/// A line for the stand-in that makes it exit once `/run/bug` exists.
const BUG: &str = r#"[ ! -e /run/bug ] ||
    { echo "time=\"$(date -Is)\" level=fatal msg=\"unknown flag: --new\""; journalctl --sync; exit 1; }"#;
/// A line for the stand-in that keeps it starting until `/run/starting` is removed.
const SLOW_START: &str =
    "[ ! -e /run/bug ] || mv /run/bug /run/starting; while [ -e /run/starting ]; do sleep 0.2; done";

pub(super) fn k3s_runbooks_run_only_for_their_own_faults_and_repair_two_at_once(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let config = Config::acting().with(&subject_with_budgets("")).with(RUNBOOKS);
    let kube = Kube::with_setup(stage, &config, |kube| install(kube, "v1.34.3", BUG))?;
    kube.await_lasting("the binary and the token are kept", || {
        kube.sh("cd /var/lib/zeta-bft-runbooks/k3s.service && test -e k3s.stamp -a -e token").ok()
    });

    the_operators_fix_is_left_to_start(&kube);
    a_stopped_datastore_only_pages(&kube);
    two_empty_files_are_both_repaired(&kube);
    kube.verify();
    Ok(())
}

fn the_operators_fix_is_left_to_start(kube: &Kube) {
    kube.ask(&["touch", "/run/bug"]);
    kube.signal("k3s.service", "KILL");
    kube.await_rule("configuration-refused", "ENVIRONMENT");

    install(kube, "v1.34.5", SLOW_START);
    kube.ask(&["systemctl", "restart", "--no-block", "k3s.service"]);
    kube.await_until("a runbook's precondition holds", || kube.intents("k3s") > 0 || precondition(kube, "own") == true);
    kube.holds_for(WATCH, "no runbook starts", || kube.intents("k3s") == 0);

    kube.ask(&["rm", "/run/starting"]);
    await_recovery(kube);
    assert!(kube.ask(&[BINARY, "--version"]).contains("v1.34.5"));
    kube.await_until("the precondition is checked again", || precondition(kube, "own") != true);
}

/// The precondition of the token's runbook holds too, but that runbook cannot bring etcd back.
fn a_stopped_datastore_only_pages(kube: &Kube) {
    let link = "ip link add flannel.1 type vxlan id 1 dstport 8472 &&
                ip address add 10.42.0.0/32 dev flannel.1 && ip address add 169.254.7.7/16 dev flannel.1";
    let pages = kube.pages().len();
    kube.sh(link).expect_ok();
    kube.empty(TOKEN);
    kube.ask(&["systemctl", "stop", "etcd.service"]);

    kube.await_lasting("a page", || kube.pages().len() > pages);
    kube.await_line("zeta-bft-checks.service", "", "runbook=\"restore-token\" holds=true");
    kube.holds_for(WATCH, "no runbook starts", || kube.intents("k3s") == 0);
    kube.ask(&["ip", "link", "show", "flannel.1"]);

    kube.refill(TOKEN);
    kube.ask(&["systemctl", "start", "etcd.service"]);
    await_recovery(kube);
}

fn two_empty_files_are_both_repaired(kube: &Kube) {
    kube.empty(TOKEN);
    kube.empty(&format!("{TLS}/dynamic-cert.json"));
    kube.signal("k3s.service", "KILL");

    kube.await_until("the token is restored", || kube.exec(&["test", "-s", TOKEN]).ok());
    kube.await_lasting("k3s is ready", || kube.unit("k3s.service").runs());
    kube.await_lasting("the repair is kept", || kube.sh("zeta-bft history k3s").out.contains("was kept"));
    assert_eq!(kube.intents("k3s"), 2);
}

/// Installs the stand-in as `version`. It runs `line` before it starts the API server.
pub(super) fn install(kube: &Kube, version: &str, line: &str) {
    let script = include_str!("../../../../kit/src/system/kube/k3s.sh").replace("v1.34.3", version);
    let script = script.replace("\nexec kube-apiserver", &format!("\n{line}\nexec kube-apiserver"));
    std::fs::write(kube.file("/root/k3s"), script).expect("the node's disk is writable");
    kube.ask(&["install", "/root/k3s", BINARY]);
}

fn await_recovery(kube: &Kube) {
    kube.await_lasting("every agent finds k3s healthy", || {
        kube.samples().iter().filter(|sample| sample["fault_class"].is_null()).count() == PERSONAS.len()
    });
}

fn precondition(kube: &Kube, runbook: &str) -> Value {
    let list: Value = serde_json::from_str(&kube.ask(&["zeta-bft", "runbooks", "--json"])).expect("JSON");
    let mut rows = list["runbooks"].as_array().into_iter().flatten();
    rows.find(|row| row["name"] == runbook).expect("a configured runbook")["precondition"].clone()
}
