//! Tests a fault that needs both a runbook and a ladder step, with the default budgets and `--safe-runbooks`.

use testkit::system::kube::{KUBELET_KEY, Kube, subject_with_budgets};
use testkit::system::lab::Unavailable;
use testkit::system::node::Config;
use testkit::system::stage::Stage;
use zeta_bft_runbooks::catalogue::{ENTRIES, SCRIPT};

const PASSWORD: &str = "/etc/rancher/node/password";
/// k3s waits for its keys and does not exit, so the ladder takes over once the start counts as stuck. That time is
/// shortened like the subject's `grace`.
const SHORT_START: &str = "[policy.broken_k3s]\nvote_ttl = \"8s\"\nsettle = \"40s\"\n";
/// Makes the stand-in wait for its password before it reads its keys, as k3s does. The message is constructed.
const AWAIT_PASSWORD: &str = r#"/^umask/a until [ "$1" != server ] || [ -s /etc/rancher/node/password ]; do \
    echo 'level=info msg="Waiting to retrieve agent configuration: node password not set"'; sleep 5; done"#;

pub(super) fn a_power_cut_that_empties_the_keys_and_the_node_password_is_repaired(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let mut config = Config::acting().with(SHORT_START).with(&subject_with_budgets(""));
    for entry in ENTRIES.iter().filter(|entry| entry.is_safe_anywhere) {
        config = config.with(&format!("[runbooks.{}]\n", entry.name));
    }
    let kube = Kube::with_setup(stage, &config, |kube| {
        kube.sh(&format!("openssl rand -hex 16 | install -D -m 600 /dev/stdin {PASSWORD}")).expect_ok();
        kube.ask(&["sed", "-i", AWAIT_PASSWORD, "/usr/local/bin/k3s"]);
        kube.ask(&["systemctl", "add-wants", "sockets.target", "kubelet.socket"]);
    })?;
    let password = kube.ask(&["cat", PASSWORD]);
    // This saves waiting for 5 minutes of health.
    kube.ask(&[SCRIPT, "remember", "restore-node-password", "k3s.service", "/var/lib/rancher/k3s"]);

    kube.sh(&format!("truncate -s 0 {PASSWORD} /var/lib/rancher/k3s/agent/*.key")).expect_ok();
    kube.kill();
    kube.boot_until(&["systemctl", "is-active", "zeta-bft-warden.service"], &["active"])?;

    kube.await_lasting("the password is restored", || kube.ask(&["cat", PASSWORD]) == password);
    kube.await_lasting("k3s has new keys", || kube.exec(&["test", "-s", KUBELET_KEY]).ok());
    kube.await_lasting("k3s is ready", || kube.unit("k3s.service").runs());
    eprintln!("{}", kube.ask(&["zeta-bft", "history", "k3s"]));
    assert_eq!(kube.intents("k3s"), 2);
    kube.verify();
    Ok(())
}
