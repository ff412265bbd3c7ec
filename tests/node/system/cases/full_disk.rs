//! Fills a real ext4 that holds the personas' home, with or without zeta-bft's state. The personas' commands are constructed.

use serde_json::Value;
use std::fs::{self, File};
use std::time::Duration;
use testkit::system::lab::{self, Unavailable};
use testkit::system::node::{Node, PERSONAS, WATCH};
use testkit::system::outcomes::setup;
use testkit::system::stage::Stage;
use testkit::webhook::Webhook;

super::tests! {
    a_tick_that_fills_the_disk_is_ended_and_the_same_users_other_ticks_go_on,
    a_full_disk_stands_for_stalls_and_a_failing_service_quotes_its_own_error,
    a_full_home_is_the_next_step_of_stalls_and_a_silent_tick_starts_again_once_there_is_room,
    on_a_full_disk_each_order_of_the_operator_holds_or_is_refused,
}

const DISK_BYTES: u64 = 2 << 30;
const HOME: &str = "/var/lib/zeta/otto";
const STATE: &str = "/var/lib";
const HOST_LIMIT: Duration = Duration::from_secs(30);

/// Writes up to 10 MiB a second.
const ENDLESS_LOG: &str = "while head -c 1M /dev/zero; do sleep 0.1; done >>endless.log";
/// One long tick, which also holds otto's log open for writing.
const SLOW_WORK: &str = "exec 3>>endless.log; until test -e stop; do date; sleep 0.2; done >>lior.log; touch finished";

const PROGRESS: &str = "progress = { command = ['/usr/bin/wc', '-c', 'work'], stalled_after = 3 }";

/// gemini was seen to print nothing on a full disk, and to hang on after space was freed.
const GEMINI: &str = r#"#!/bin/sh
[ "$1" != --version ] || exec echo 0.72.0
head -c 8K /dev/zero >>session 2>/dev/null || exec sleep infinity
echo '{"type":"init","session_id":"s"}'
echo '{"type":"message","role":"assistant","content":"All is well."}'
echo '{"type":"result","status":"success"}'
"#;

const SHOP: &str = r#"[Service]
StateDirectory=shop
ExecStart=/bin/sh -c "while sleep 1; do head -c 64K /dev/zero >>/var/lib/shop/orders; echo $$? >/run/shop; done"
"#;

/// The keys of a persona whose tick runs the script `NAME.sh` in its home.
fn scripted(persona: &str) -> String {
    format!("command = ['/bin/sh', '-c', 'sh {persona}.sh; echo done']")
}

/// All personas run as one user. The ext4 is mounted at `volume`.
fn start(
    stage: &'static Stage,
    volume: &str,
    head: &str,
    keys_of: fn(&str) -> String,
) -> Result<(Node, Webhook), Unavailable> {
    let machine = stage.with_committee()?;
    for persona in PERSONAS {
        let dropin = format!("[Service]\nUser=zeta-otto\nWorkingDirectory={HOME}\nEnvironment=HOME={HOME}\n");
        machine.prepare(&format!("/etc/systemd/system/zeta-{persona}.service.d/shared.conf"), &dropin)?;
    }
    machine.prepare("/etc/systemd/system/shop.service", SHOP)?;
    machine.boot()?;
    let node = Node::on(machine);
    move_to_ext4(&node, volume, DISK_BYTES, &[])?;
    node.ask(&["sh", "-c", r#"rm -f /usr/bin/gemini; echo "$0" >/usr/bin/gemini; chmod 755 /usr/bin/gemini"#, GEMINI]);

    let webhook = setup::listen_in(&node)?;
    let mut config = format!("mode = 'act'\nallow_shared_uid = true\npage.webhook = '{}'\n{head}\n", webhook.url("/"));
    for persona in PERSONAS {
        config += &format!("[personas.{persona}]\nuser = 'zeta-otto'\ntick_interval = '2s'\n{}\n", keys_of(persona));
        set_script(&node, persona, "head -c 8K /dev/zero >>work")?;
    }
    fs::write(node.file("/etc/zeta-bft/conf.d/60-node.toml"), config)?;

    // This lets the agents run a probe.
    node.ask(&["zeta-bft", "init", "--refresh"]);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    node.ask(&["systemctl", "start", "shop"]);
    node.await_healthy();
    Ok((node, webhook))
}

/// `options` are for `mkfs.ext4`. The loop device is freed when the node ends.
pub(super) fn move_to_ext4(node: &Node, directory: &str, bytes: u64, options: &[&str]) -> Result<(), Unavailable> {
    let image = tempfile::NamedTempFile::new()?;
    File::create(&image)?.set_len(bytes)?;
    let path = image.path().to_str().expect("the path is UTF-8");
    lab::run(HOST_LIMIT, &[&["mkfs.ext4", "-q"], options, &[path]].concat()).expect_ok();

    let attached = lab::run(HOST_LIMIT, &["losetup", "--find", "--show", path]);
    let device = attached.expect_ok();
    let numbers = lab::run(HOST_LIMIT, &["stat", "--format", "%Hr %Lr", device]);
    let moved = node.sh(&format!(
        "rm -f /dev/ext4 && mknod /dev/ext4 b {} && mount /dev/ext4 /mnt && cp -a {directory}/. /mnt && mount /dev/ext4 {directory} && umount /mnt",
        numbers.expect_ok()
    ));
    lab::run(HOST_LIMIT, &["losetup", "--detach", device]).expect_ok();
    moved.expect_ok();
    Ok(())
}

fn set_script(node: &Node, persona: &str, script: &str) -> Result<(), Unavailable> {
    Ok(fs::write(node.file(&format!("{HOME}/{persona}.sh")), script)?)
}

fn free_bytes(node: &Node) -> u64 {
    node.sh(&format!("df --block-size 1 --output=avail {HOME} | tail -n 1")).expect_ok().trim().parse().unwrap()
}

fn leave_free(node: &Node, bytes: u64) {
    node.sh(&format!("fallocate --length {} {HOME}/ballast", free_bytes(node) - bytes)).expect_ok();
}

/// Root may also use the reserved blocks.
fn fill(node: &Node) {
    leave_free(node, 1 << 20);
    assert!(!node.sh(&format!("cat /dev/zero >>{HOME}/ballast")).ok());
}

fn make_room(node: &Node) {
    node.sh(&format!("rm {HOME}/ballast")).expect_ok();
}

/// The pages as `CAUSE SUBJECT TEXT`. `too_slow` is true whenever other tests overload the host.
pub(super) fn pages(webhook: &Webhook) -> Vec<String> {
    let is_page = |body: &Value| body["status"] == "firing" && body["cause"] != "too_slow";
    let line = |body: Value| ["cause", "subject", "text"].map(|key| body[key].as_str().unwrap_or("-")).join(" ");
    webhook.accepted().into_iter().filter(is_page).map(line).collect()
}

fn await_page(node: &Node, webhook: &Webhook, start: &str) -> String {
    let find = || pages(webhook).into_iter().find(|page| page.starts_with(start));
    node.await_lasting(start, || find().is_some());
    find().expect("it has arrived")
}

fn a_tick_that_fills_the_disk_is_ended_and_the_same_users_other_ticks_go_on(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, STATE, "", scripted)?;
    let exists = |name: &str| node.file(&format!("{HOME}/{name}")).exists();
    set_script(&node, "lior", SLOW_WORK)?;
    node.await_until("lior's long tick", || exists("lior.log"));

    // The ballast is part of the last minute's growth, so the log must outgrow it or wait.
    leave_free(&node, DISK_BYTES / 10);
    node.holds_for(Duration::from_secs(65), "every persona works", || node.quorum().subject("lior")["health"] == "ok");
    set_script(&node, "otto", ENDLESS_LOG)?;

    let page = await_page(&node, &webhook, "environment otto");
    println!("{page}\n{} MiB are left", free_bytes(&node) >> 20);
    assert!(page.contains("filling the disk") && page.contains(&format!("{HOME}/endless.log")), "{page}");
    assert!(free_bytes(&node) > 0 && exists("endless.log"));

    node.sh(&format!("touch {HOME}/stop")).expect_ok();
    node.await_until("the end of lior's tick", || exists("finished"));
    assert_eq!(node.quorum().subject("otto")["health"], "blocked");

    set_script(&node, "otto", "true")?;
    node.sh(&format!("truncate --size 0 {HOME}/endless.log")).expect_ok();
    node.await_lasting("otto works again", || node.quorum().subject("otto")["health"] == "ok");

    assert_eq!(PERSONAS.map(|persona| node.intents(persona)), [0; 3]);
    let critical = webhook.accepted().into_iter().filter(|it| it["status"] == "firing" && it["severity"] == "critical");
    assert_eq!(critical.count(), 1, "{:?}", pages(&webhook));
    Ok(())
}

fn a_full_disk_stands_for_stalls_and_a_failing_service_quotes_its_own_error(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    // `page_interval` limits the wait before a page.
    let head = "policy.page_interval = '30s'\n\
                subjects.shop = { kind = 'unit', unit = 'shop.service', probe.exec = ['/bin/grep', '-qx', '0', '/run/shop'] }";
    let (node, webhook) = start(stage, STATE, head, |persona| format!("{}\n{PROGRESS}", scripted(persona)))?;
    fill(&node);

    await_page(&node, &webhook, "disk_full");
    let page = await_page(&node, &webhook, "still_down shop");
    let (_, next_step) = page.split_once("Next step:").expect("every page has one");
    assert!(page.contains("No space left on device") && !next_step.contains("du -x"), "{page}");

    let is_expected = |page: &String| page.starts_with("disk_full") || page.starts_with("still_down shop");
    assert!(pages(&webhook).iter().all(is_expected), "{:?}", pages(&webhook));

    make_room(&node);
    node.await_healthy();
    Ok(())
}

/// A home's own volume has no critical page.
fn a_full_home_is_the_next_step_of_stalls_and_a_silent_tick_starts_again_once_there_is_room(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let keys_of = |persona: &str| match persona {
        "lior" => String::new(),
        _ => format!("{}\n{PROGRESS}", scripted(persona)),
    };
    let (node, webhook) = start(stage, HOME, "", keys_of)?;
    let session_bytes = || fs::metadata(node.file(&format!("{HOME}/session"))).map_or(0, |it| it.len());
    fill(&node);

    let is_silent = || pages(&webhook).iter().any(|page| page.starts_with("stalled lior"));
    assert!(lab::await_true(Duration::from_mins(7), is_silent), "{:?}", pages(&webhook));
    for persona in PERSONAS {
        let page = await_page(&node, &webhook, &format!("stalled {persona}"));
        assert!(page.contains("Next step: Its home, `working_dir` or /tmp was on a full disk"), "{page}");
    }
    await_page(&node, &webhook, "disk_low");

    let before = session_bytes();
    make_room(&node);
    node.await_until("lior's next tick", || session_bytes() > before);
    node.await_lasting("lior works again", || node.quorum().subject("lior")["health"] == "ok");
    assert_eq!(PERSONAS.map(|persona| node.intents(persona)), [0; 3]);
    Ok(())
}

fn on_a_full_disk_each_order_of_the_operator_holds_or_is_refused(stage: &'static Stage) -> Result<(), Unavailable> {
    let (node, _webhook) = start(stage, STATE, "[subjects.shop]\nkind = 'unit'\nunit = 'shop.service'", scripted)?;
    node.sh("cp -a /etc/zeta-bft /var/lib/etc && mount --bind /var/lib/etc /etc/zeta-bft").expect_ok();
    let restart = |how: &str| {
        node.sh(how).expect_ok();
        node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    };
    fill(&node);

    for order in ["pause otto", "mode observe", "guard --remove shop"] {
        let refused = node.sh(&format!("zeta-bft {order}"));
        assert!(!refused.ok() && refused.err.contains("No space left on device"), "{order}: {refused}");
    }

    // The hold keeps the crashed service down until it is stopped.
    node.sh("zeta-bft hold shop --reason test && systemctl kill --signal KILL shop").expect_ok();
    node.await_until("shop has failed", || node.unit("shop.service").get("ActiveState") == "failed");
    restart("systemctl stop shop && systemctl restart zeta-bft.target");
    assert_eq!(node.quorum().view["holds"][0]["subject"], "shop");

    node.ask(&["zeta-bft", "release", "shop"]);
    restart("systemctl stop zeta-bft.target && systemctl stop zeta-bft-warden && systemctl start zeta-bft.target");
    node.await_state("shop", "operator");
    node.holds_for(WATCH, "shop stays stopped", || !node.unit("shop.service").runs());
    assert_eq!(node.intents("shop"), 0);
    assert!(!node.file("/var/lib/zeta-bft/warden/stops.json").exists(), "the disk was not full");
    Ok(())
}
