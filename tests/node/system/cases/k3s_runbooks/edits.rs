//! Tests the warnings about k3s's configuration and its rollback, with a committee and the default budgets.

use super::PAGE;
use super::overlap::install;
use testkit::system::kube::{Kube, subject_with_budgets};
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Config, PATIENCE};
use testkit::system::stage::Stage;

const RUNBOOK: &str = "[runbooks.roll-back-config]\nverify = '15s'\nunedited_for = '60s'\n";
const PAGES: &str = "zeta-bft-pager";

pub(super) fn a_bad_edit_of_k3s_is_reported_early_and_rolled_back_unless_it_needs_approval(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let config = Config::acting().with(&subject_with_budgets("")).with(PAGE).with(RUNBOOK);
    let kube = Kube::with_setup(stage, &config, |kube| {
        install(kube, "v1.34.3", include_str!("../../../../kit/src/system/kube/refusals.sh"));
        kube.ask(&["install", "-d", "-m", "700", "/etc/rancher/k3s"]);
    })?;

    edit(&kube, r"printf 'token: hunter2\nnode-lable: a=b\n' >config.yaml");
    kube.signal("k3s.service", "KILL");
    await_status(&kube, "k3s ignores the unknown key `node-lable`");
    kube.await_lasting("the configuration is kept", || {
        kube.sh("cd /var/lib/zeta-bft-runbooks/k3s.service/config && grep -rq node-lable files && test -e run").ok()
    });

    edit(&kube, "echo 'node-label: [a=b' >>config.yaml");
    await_status(&kube, "config.yaml no longer parses");
    assert_eq!(kube.intents("k3s"), 0);

    edit(&kube, "touch config.yaml");
    kube.signal("k3s.service", "KILL");
    await_status(&kube, "runbook roll-back-config is due in");
    kube.await_lasting("`runbooks` shows the plan", || kube.sh("zeta-bft runbooks").out.contains("): planned"));
    assert!(await_true(PATIENCE * 2, || kube.intents("k3s") == 1), "the runbook did not start");
    kube.await_line(PAGES, "", "/etc/rancher/k3s/config.yaml.zeta-bft-aside");
    kube.await_lasting("the rollback is kept", || kube.sh("zeta-bft history k3s").out.contains("was kept"));
    await_status(&kube, "k3s is rolled back");
    let pages = kube.ask(&["journalctl", "-u", PAGES, "-o", "cat"]);
    assert!(!pages.contains("Action: none yet"), "{pages}");

    edit(&kube, "echo 'configs: {images.test: {auth: {password: [hunter2}}}' >registries.yaml");
    kube.signal("k3s.service", "KILL");
    kube.await_rule("registries-invalid", "ENVIRONMENT");
    kube.await_line(PAGES, "", "zeta-bft runbooks run roll-back-config-any");
    assert_eq!(kube.intents("k3s"), 1);

    kube.ask(&["zeta-bft", "runbooks", "run", "roll-back-config-any", "--reason", "a typo"]);
    kube.await_lasting("k3s is ready", || kube.unit("k3s.service").runs());

    let readable =
        "journalctl; zeta-bft history --json; runuser -u nobody -- grep -rs '' /run/zeta-bft /var/lib/zeta-bft*";
    assert_eq!(kube.sh(&format!("({readable}) | grep -a hunter2")).out.trim(), "");
    kube.verify();
    Ok(())
}

#[track_caller]
fn edit(kube: &Kube, command: &str) {
    kube.sh(&format!("cd /etc/rancher/k3s && {command}")).expect_ok();
}

#[track_caller]
fn await_status(kube: &Kube, words: &str) {
    kube.await_lasting(words, || kube.sh("zeta-bft status --json").out.contains(words));
}
