//! Operator tasks on a node with guard posts, using the manual's commands verbatim.

use super::{await_why, json, poll};
use crate::operator_key::move_operator_key;
use serde_json::Value;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Node, PATIENCE, PERSONAS};
use testkit::system::stage::{PACKAGE, Stage};

const RECOVERY: &str = include_str!("../../../../../docs/recovery.md");
const KEYS: &str = include_str!("../../../../../docs/keys.md");
const POSTS: &str = include_str!("../../../../../docs/posts.md");

/// A tick script that creates 60 KB of notes and appends a line on each tick. In a git checkout it also makes a commit.
/// While `/run/slow` exists, the script hangs if it runs on otto's vendor (anthropic).
const TICK: &str = r#"#!/bin/sh -e
notes=$ZETA_BFT_MEMORY/notes
[ -e "$notes" ] || yes note | head -c 60000 >"$notes"
echo "$ZETA_BFT_MODEL_LINE $ZETA_BFT_INSTANCE" >>"$notes"
if [ -e /run/slow ] && [ "$ZETA_BFT_MODEL_LINE" = anthropic ]; then echo 'killed' >>"$notes"; sleep 600; fi
if [ -e .git ]; then flock . sh -c 'echo "$ZETA_BFT_INSTANCE" >>work; git add work; git commit -qm tick'; fi
echo done
"#;

fn config() -> String {
    let persona =
        |name| format!("[personas.{name}]\ncommand = ['/bin/sh', '-e', '/etc/zeta-bft/tick']\ntick_interval = '1s'\n");
    PERSONAS.map(persona).concat()
        + "[personas.otto.preferences]\nmodel_lines = ['anthropic', 'openai']\n\
           [personas.nova.preferences]\nmodel_lines = ['openai']\n\
           [posts.failover]\nretry = '1s'\nretry_max = '2s'\nmin_stay = '1s'\n"
}

pub(super) fn start(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/zeta-bft/conf.d/50-posts.toml", &config())?;
    machine.prepare("/etc/zeta-bft/tick", TICK)?;
    machine.boot()?;
    let node = Node::on(machine);
    node.sh("zeta-bft init --refresh && systemctl enable --now zeta-bft.target").expect_ok();
    poll(&node, "otto has a memory", || memory(&node)["notes"].is_string());
    Ok(node)
}

/// The code block with this index, from 0, below `heading` in a page of the manual.
#[track_caller]
fn block<'a>(page: &'a str, heading: &str, index: usize) -> &'a str {
    page.split_once(heading).and_then(|(_, section)| section.split("```\n").nth(2 * index + 1)).expect(heading)
}

/// Runs the first code block below `heading` in a page of the manual, as a shell script on the node.
#[track_caller]
fn follow(node: &Node, page: &str, heading: &str) {
    let script = format!("set -e\ncd /root\n{}", block(page, heading, 0).replace("NEW-NAME", "new-name"));
    node.exec_within(PATIENCE * 3, &["sh", "-c", &script]).expect_ok();
}

/// The latest version of otto's memory.
fn memory(node: &Node) -> Value {
    let Some(latest) = json(node, &["memory", "otto"]).as_array_mut().and_then(Vec::pop) else { return Value::Null };
    json(node, &["memory", "otto", "--show", &latest["number"].to_string()])["files"].take()
}

pub(super) fn notes(node: &Node) -> String {
    memory(node)["notes"].as_str().unwrap_or_default().to_owned()
}

#[track_caller]
pub(super) fn await_longer_notes(node: &Node, before: &str) {
    poll(node, "otto adds to its notes", || notes(node).strip_prefix(before).is_some_and(|added| !added.is_empty()));
}

pub fn memory_survives_a_killed_wrapper_and_the_documented_backup_and_clone(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage)?;
    node.ask(&["touch", "/run/slow"]);
    node.await_until("a tick stalls", || node.exec(&["pgrep", "-f", "^sleep 600"]).ok());
    node.signal("zeta-otto.service", "KILL");
    node.ask(&["rm", "/run/slow"]);
    poll(&node, "otto writes elsewhere", || notes(&node).contains("openai"));
    node.ask(&["systemctl", "restart", "zeta-otto.service"]);
    poll(&node, "the killed tick's write is kept", || memory(&node).to_string().contains("killed"));
    await_longer_notes(&node, &notes(&node));
    assert_eq!(json(&node, &[])["unsaved_memory"], serde_json::json!([]));

    node.sh("zeta-bft hold otto --reason backup && zeta-bft hold nova --reason backup").expect_ok();
    let saved = memory(&node);
    follow(&node, RECOVERY, "## Back up");
    let archive = std::fs::read(node.file("/root/zeta-bft.tgz"))?;
    drop(node);

    let node = Node::on(stage.with_package()?);
    std::fs::write(node.file("/root/zeta-bft.tgz"), archive)?;
    // Add a user before installing, so that the package's users get different uids than on the first node.
    node.ask(&["useradd", "--system", "other"]);
    node.ask(&["mv", PACKAGE, concat!("/root/zeta-bft_", env!("CARGO_PKG_VERSION"), "_amd64.deb")]);
    follow(&node, RECOVERY, "## A lost disk");
    poll(&node, "both holds are back", || json(&node, &[])["on_hold"] == serde_json::json!(["otto", "nova"]));
    assert_eq!(memory(&node), saved);
    node.ask(&["zeta-bft", "release", "otto"]);
    await_longer_notes(&node, saved["notes"].as_str().unwrap());
    node.verify();

    let name = node.ask(&["sed", "-n", r#"s/^node = "\(.*\)"/\1/p"#, "/etc/zeta-bft/node.toml"]);
    let members = format!("{}=127.0.0.1,b=127.0.0.2,c=127.0.0.3", name.trim());
    node.sh(&format!("cd /root && zeta-bft fleet init fleet --member {members}")).expect_ok();
    node.sh(&format!("zeta-bft fleet join --no-start /root/fleet/nodes/{}", name.trim())).expect_ok();
    node.ask(&["systemctl", "enable", "--now", "zeta-bft-fleet.service"]);
    let keys = || node.sh("grep -rl 'PRIVATE KEY' /etc/zeta-bft | xargs sha256sum").expect_ok().to_owned();
    let original = keys();
    assert!(original.contains("/keys/fleet/") && original.contains("/keys/fleet-etcd/"), "{original}");
    follow(&node, RECOVERY, "## A cloned machine");
    let cloned = keys();
    assert!(cloned.lines().all(|line| !original.contains(&line[..64])), "{original}\n{cloned}");
    assert!(!node.unit("zeta-bft-fleet.service").runs());

    let heading = "## Move the operator key off the node";
    move_operator_key(&node, block(KEYS, heading, 0), block(KEYS, heading, 1));
    await_longer_notes(&node, &notes(&node));
    Ok(())
}

pub fn separate_users_can_share_a_checkout_and_a_frozen_persona_does_not_fail_over(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage)?;
    node.ask(&["zeta-bft", "hold", "nova", "--reason", "test"]);
    // Hold otto first, so that no tick is running when `systemctl freeze` suspends its wrapper. A suspended tick would
    // still be shown as running, and would keep occupying the guard post that scheduled it.
    node.ask(&["zeta-bft", "hold", "otto", "--reason", "test"]);
    await_why(&node, "otto is held by the operator");
    node.ask(&["systemctl", "freeze", "zeta-otto.service"]);
    node.ask(&["zeta-bft", "release", "otto"]);
    await_why(&node, "the unit of otto is stopped or disabled");
    // Check that otto does not move to another vendor. Watch for longer than the failover of a hung persona takes.
    node.holds_for(Duration::from_secs(12), "otto runs nowhere else", || !notes(&node).contains("openai"));
    let frozen = notes(&node);
    node.ask(&["systemctl", "thaw", "zeta-otto.service"]);
    await_longer_notes(&node, &frozen);
    assert!(!notes(&node).contains("openai"));

    std::fs::copy("/usr/bin/git", node.file("/usr/bin/git"))?;
    node.sh("git init -q /srv/Zeta").expect_ok();
    let work_in = |personas: &[&str]| {
        let tables: Vec<_> =
            personas.iter().map(|name| format!("personas.{name}.working_dir = '/srv/Zeta'\n")).collect();
        std::fs::write(node.file("/etc/zeta-bft/conf.d/60-checkout.toml"), tables.concat())
    };
    let doctor = || node.exec(&["zeta-bft", "doctor", "--json"]).out;
    let warnings = || doctor().matches("\"warning\"").count() + doctor().matches("\"error\"").count();
    let before = warnings();
    work_in(&["vera"])?;
    assert!(doctor().contains("it works in no checkout, but as a guest of vera in /srv/Zeta"), "{}", doctor());
    work_in(&PERSONAS)?;
    let found = doctor();
    for problem in ["zeta-otto cannot write to /srv/Zeta", "UMask=0022", "dubious ownership"] {
        assert!(found.contains(problem), "{problem}: {found}");
    }
    follow(&node, POSTS, "## Share a checkout");
    let authors = || node.sh("runuser -u zeta-vera -- git -C /srv/Zeta log --format=%an").out;
    poll(&node, "every persona commits twice", || PERSONAS.iter().all(|name| authors().matches(name).count() > 1));
    node.ask(&["zeta-bft", "apply"]);
    node.await_healthy();
    assert!(!doctor().contains("checkout-"), "{}", doctor());
    poll(&node, "doctor has no new warning", || warnings() <= before);
    Ok(())
}
