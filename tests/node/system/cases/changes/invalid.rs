//! Tests that a node still boots with a bad configuration, missing keys, no journal or a full disk.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

const COPY: &str = "/var/lib/zeta-bft-config/last-valid.json";
const TABLES: &str = r#"
[[personas.otto.ladder]]
action = "run"
argv = ["/bin/echo", "the step ran"]
[page]
command = ["/bin/sh", "-c", "echo page sent: $ZETA_BFT_PAGE_TEXT >&2", "page"]
"#;

/// A script that removes one agent's key and damages another's. It also makes the state directory come up full and
/// without a journal on the next boot.
const BREAK_EVERYTHING: &str = r"set -e
rm /etc/zeta-bft/keys/otto.pem
echo garbage >/etc/zeta-bft/keys/vera.pem
echo 'tmpfs /var/lib/zeta-bft tmpfs size=4k,mode=755 0 0' >>/etc/fstab
echo 'f /var/lib/zeta-bft/filler - - - - x' >/etc/tmpfiles.d/filler.conf
";

pub fn a_config_typo_stops_no_daemon_and_failures_do_not_block_the_boot(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().with(TABLES))?;
    let status = || node.exec_as("zeta-lior", &["zeta-bft", "status"]);
    node.await_until("the executor saves the edit", || node.ask(&["cat", COPY]).contains("the step ran"));
    assert_eq!(node.ask(&["stat", "-c", "%U %a", "/var/lib/zeta-bft-config", COPY]), "root 755\nroot 644");

    // Add a config fragment that only root can read. `save-config` must leave it out of its world-readable copy of the
    // configuration. Even processes that run as root must ignore it.
    node.sh("umask 077; echo '# hunter2' >/etc/zeta-bft/conf.d/private.toml; zeta-bft save-config").expect_ok();
    assert!(!node.ask(&["cat", COPY]).contains("hunter2"));
    node.await_until("status names the file", || status().out.contains("private.toml"));
    node.ask(&["rm", "/etc/zeta-bft/conf.d/private.toml"]);
    node.await_until("that fault is over", || {
        !status().out.contains("private.toml")
            && !node.sh("grep -q config_invalid /var/lib/zeta-bft-page/pages.json").ok()
    });
    node.sh("sed -i '1i tick_limt = 1' /etc/zeta-bft/node.toml").expect_ok();

    node.off()?;
    node.boot()?;
    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    node.await_state("otto", "healthy");
    let old = node.unit("zeta-otto.service");
    node.signal("zeta-otto.service", "KILL");
    node.await_replaced("zeta-otto.service", &old);
    node.await_until("the step's receipt", || {
        node.history().iter().any(|entry| entry.to_string().contains("the step ran"))
    });
    assert!(status().out.contains("/etc/zeta-bft/node.toml:1 "), "{}", status());
    node.await_until("the page", || {
        let log = node.exec(&["journalctl", "-o", "cat", "-u", "zeta-bft-pager"]).out;
        log.lines().any(|line| line.starts_with("page sent:") && line.contains("/etc/zeta-bft/node.toml:1 "))
    });
    node.sh("umask 022; echo 'mode = \"observe\"' >/etc/zeta-bft/conf.d/99-stop.toml").expect_ok();
    node.await_until("the warden observes", || node.quorum().view["mode"] == "observe");

    node.sh(BREAK_EVERYTHING).expect_ok();
    node.off()?;
    node.boot_until(&["systemctl", "is-active", "multi-user.target"], &["active"])?;
    assert!(!node.sh("echo x >/var/lib/zeta-bft/more").ok(), "the disk is full");
    for unit in ["zeta-bft-warden", "zeta-bft-agent@otto", "zeta-bft-agent@vera"] {
        assert!(!node.unit(unit).runs(), "{unit}");
    }
    node.await_until("the personas go on", || node.unit("zeta-otto").runs());
    assert!(status().out.contains("node.toml:1"), "{}", status());
    let waits_for = node.ask(&["systemctl", "show", "--value", "--property=After", "multi-user.target"]);
    assert!(!waits_for.contains("zeta"), "{waits_for}");
    Ok(())
}
