//! Page delivery while `/run` has no free space.

use super::steps::WEBHOOK;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

super::tests! {
    pages_arrive_while_run_is_full,
}

/// The tmpfs is shrunk first, so that filling it takes little of the host's memory.
///
/// systemd and the daemons delete files there at any time, which would free space. So a process holds every file open.
const FILL: &str = r#"
    fill() { ! cat /dev/zero >>/run/container.log; }
    mount -o remount,size=32M /run && fill || exit

    readarray -t files < <(find /run -xdev -type f -size +0)
    for file in "${files[@]}"; do exec {held}<"$file"; done
    setsid sleep infinity >/dev/null 2>&1 &
    fill
"#;
const SHOP: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

fn set_url(node: &Node, path: &str) {
    node.sh(&format!("umask 077; echo http://127.0.0.1:8998/{path} >/etc/zeta-bft/keys/page-webhook-url")).expect_ok();
}

fn await_request(node: &Node, path: &str, text: &str) {
    node.await_lasting(&format!("/{path} gets `{text}`"), || {
        let log = node.sh("cat /var/hook.log").out;
        log.split("POST /").any(|request| request.starts_with(path) && request.contains(text))
    });
}

fn pages_arrive_while_run_is_full(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::observing().with_rare_ticks().with("[page]\nwebhook = 'secret'\n").service("shop", SHOP, "");
    let node = Node::healthy_with(stage, &config)?;
    node.sh(WEBHOOK).expect_ok();
    set_url(&node, "first");
    node.exec(&["bash", "-c", FILL]).expect_ok();

    assert_eq!(node.ask(&["zeta-bft", "test-page"]), "webhook: delivered");
    node.signal("shop.service", "KILL");
    await_request(&node, "first", "killed by signal 9");

    set_url(&node, "second");
    node.ask(&["systemctl", "restart", "zeta-bft-warden"]);
    node.ask(&["systemctl", "start", "shop"]);
    await_request(&node, "second", "shop works again");

    node.ask(&["systemctl", "stop", "hook.socket"]);
    let failure = node.exec(&["zeta-bft", "test-page"]).out;
    assert!(failure.contains("Connection refused"), "{failure}");

    assert_eq!(node.ask(&["stat", "--file-system", "--format=%a", "/run"]), "0", "/run is still full");
    Ok(())
}
