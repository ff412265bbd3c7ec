//! Problems of a node with guard posts that no agent votes on.

use super::operations::{await_longer_notes, notes, start};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Node, PATIENCE};
use testkit::system::stage::Stage;

/// Moves zeta-bft's state to a small file system, so that the test does not fill the host's disk.
const SMALL_DISK: &str = "set -e
cp -a /var/lib/zeta-bft /root/state
mount -t tmpfs -o size=64M,nr_inodes=1000,mode=755 tmpfs /var/lib/zeta-bft
cp -a /root/state/. /var/lib/zeta-bft";

/// Replaces the program's file as dpkg does.
const UPGRADE: &str = "cd /usr/bin && cp zeta-bft new && echo >>new && mv new zeta-bft";

pub fn status_names_a_full_disk_and_an_old_version_until_they_are_fixed(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage)?;
    fill_and_free_the_disk(&node);
    upgrade_and_apply(&node);
    Ok(())
}

fn status(node: &Node) -> String {
    node.exec(&["zeta-bft", "status", "--json"]).out
}

#[track_caller]
fn await_status(node: &Node, text: &str) {
    node.await_until(text, || status(node).contains(text));
}

fn fill_and_free_the_disk(node: &Node) {
    node.ask(&["systemctl", "stop", "zeta-bft.target"]);
    node.await_until("all have stopped", || !node.exec(&["pgrep", "^zeta-bft"]).ok());
    node.sh(SMALL_DISK).expect_ok();
    node.ask(&["systemctl", "start", "zeta-bft.target"]);
    node.await_healthy();

    for (fill, unit) in [("cat /dev/zero >>filler", "MiB free"), ("seq -f filler%g 1000 | xargs touch", "inodes free")]
    {
        // Keep filling, because a post that replaces a file frees the old one.
        node.await_until("the posts name the disk", || {
            node.sh(&format!("cd /var/lib/zeta-bft && {fill} 2>/dev/null"));
            let status = status(node);
            ["\"disk_full\"", "no tick can start, because the disk at /var/lib/zeta-bft is full", unit]
                .iter()
                .all(|text| status.contains(text))
        });

        let before = notes(node);
        node.sh("rm /var/lib/zeta-bft/filler*").expect_ok();
        await_longer_notes(node, &before);
        node.await_healthy();
    }
}

fn upgrade_and_apply(node: &Node) {
    let apply = || node.exec_within(PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok().to_owned();
    assert!(!status(node).contains("old_version"));

    // Release 0.2.0 does not record its program.
    node.sh(r#"sed -i 's/,"program":{[^}]*}//' /run/zeta-bft/wrap-otto/loaded.json"#).expect_ok();
    await_status(node, "still runs in otto's wrapper\"");
    assert!(node.exec(&["zeta-bft", "doctor", "--json"]).out.contains("still runs in otto's wrapper"));
    node.await_healthy();

    node.ask(&["systemctl", "stop", "zeta-lior.service"]);
    node.sh(UPGRADE).expect_ok();
    await_status(node, "vera's agent, otto's wrapper, vera's wrapper, guard post 1");

    apply();
    node.await_until("no old version is listed", || !status(node).contains("old_version"));
    assert!(apply().contains("nothing to do"));
    assert!(!node.unit("zeta-lior.service").runs());
}
