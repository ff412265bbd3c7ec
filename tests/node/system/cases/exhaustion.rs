//! One persona's tick uses up the blocks or the inodes of a small ext4, and keeps it full. `tests/vm/parts/exhaustion` does
//! the same with memory and processes. The personas' commands are constructed; their interval and the budgets are `init`'s.

use super::full_disk::{move_to_ext4, pages};
use std::fs;
use std::time::Duration;
use testkit::system::lab::{self, Unavailable};
use testkit::system::node::{Node, PERSONAS};
use testkit::system::outcomes::setup;
use testkit::system::stage::Stage;
use testkit::webhook::Webhook;

super::tests! {
    a_persona_uses_up_the_blocks_of_tmp,
    a_persona_uses_up_the_inodes_of_tmp,
    a_persona_uses_up_the_blocks_of_var_tmp,
    a_persona_uses_up_the_inodes_of_var_tmp,
    a_persona_uses_up_the_blocks_of_its_home,
    a_persona_uses_up_the_inodes_of_its_home,
    a_persona_names_its_full_tmp_although_the_warden_is_away,
    an_agent_that_cannot_start_is_paged_with_systemds_error,
    a_persona_without_a_var_tmp_works_on_and_gets_one_back_without_a_page_in_observe_mode,
}

const HOME: &str = "/var/lib/zeta/otto";
const PAGE_LIMIT: Duration = Duration::from_mins(4);
const RECOVERY: Duration = Duration::from_mins(2);

/// Like a CLI, it needs `/tmp` and its home. Each run leaves a line in `/opt/ticks`.
const TICK: &str = r#"set -e
[ ! -e "/opt/$1.sh" ] || sh "/opt/$1.sh"
rm "$(mktemp)"
date >last-tick
date | tee -a "/opt/ticks/$1"
"#;

const SHOP: &str = r#"[Service]
ExecStart=/bin/sh -c "[ ! -e /etc/shop.broken ] || { echo fatal: bad directive; exit 1; }; exec sleep infinity"
"#;

#[derive(Clone, Copy, PartialEq)]
enum Resource {
    Blocks,
    Inodes,
}

fn a_persona_uses_up_the_blocks_of_tmp(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, "/tmp", Resource::Blocks)
}

fn a_persona_uses_up_the_inodes_of_tmp(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, "/tmp", Resource::Inodes)
}

fn a_persona_uses_up_the_blocks_of_var_tmp(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, "/var/tmp", Resource::Blocks)
}

fn a_persona_uses_up_the_inodes_of_var_tmp(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, "/var/tmp", Resource::Inodes)
}

fn a_persona_uses_up_the_blocks_of_its_home(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, HOME, Resource::Blocks)
}

fn a_persona_uses_up_the_inodes_of_its_home(stage: &'static Stage) -> Result<(), Unavailable> {
    play(stage, HOME, Resource::Inodes)
}

/// `directory` gets a file system without blocks that are reserved for root.
fn start(stage: &'static Stage, directory: &str) -> Result<(Node, Webhook), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/systemd/system/shop.service", SHOP)?;
    machine.prepare("/opt/tick.sh", TICK)?;
    machine.boot()?;
    let node = Node::on(machine);
    move_to_ext4(&node, directory, 64 << 20, &["-m", "0", "-N", "2048"])?;
    node.ask(&["install", "-d", "-m", "1777", "/opt/ticks"]);

    let webhook = setup::listen_in(&node)?;
    let mut config = format!("mode = 'act'\npage.webhook = '{}'\n", webhook.url("/"));
    config +=
        "subjects.shop = { kind = 'unit', unit = 'shop.service', probe.exec = ['/bin/sh', '-c', 'rm $(mktemp)'] }\n";
    for persona in PERSONAS {
        config += &format!("personas.{persona}.command = ['/bin/sh', '/opt/tick.sh', '{persona}']\n");
    }
    fs::write(node.file("/etc/zeta-bft/conf.d/60-node.toml"), config)?;

    // This lets the agents run the probe.
    node.ask(&["zeta-bft", "init", "--refresh"]);
    node.ask(&["systemctl", "daemon-reload"]);
    node.ask(&["systemctl", "start", "shop", "zeta-bft.target"]);
    node.await_healthy();
    Ok((node, webhook))
}

fn play(stage: &'static Stage, directory: &str, resource: Resource) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, directory)?;
    use_up(&node, directory, resource)?;

    // lior starts while nothing is free, not even what its last run has left.
    node.ask(&["systemctl", "stop", "zeta-lior"]);
    await_full(&node, directory, resource);
    node.ask(&["systemctl", "start", "zeta-lior"]);

    for unit in ["zeta-bft-agent@vera.service", "zeta-bft-hand.service", "zeta-bft-warden.service"] {
        let old = node.unit(unit);
        node.signal(unit, "KILL");
        node.await_replaced(unit, &old);
    }
    node.await_lasting("three votes", || node.quorum().view["vendors_live"] == 3);
    node.await_lasting("the probe passes", || node.quorum().subject("shop")["health"] == "ok");
    node.ask(&["systemctl", "restart", "zeta-bft-pager.service"]);

    node.ask(&["touch", "/etc/shop.broken"]);
    node.signal("shop.service", "KILL");
    await_page(&webhook, &[" shop ", "fatal: bad directive"]);
    let amount = if resource == Resource::Inodes { "inodes" } else { "full" };
    await_page(&webhook, &[&format!("the disk at {directory} "), amount, "the files of otto grew"]);

    if directory == "/tmp" {
        assert_eq!(node.quorum().subject("lior")["health"], "blocked");
    }
    let resolved: Vec<_> = webhook.accepted().into_iter().filter(|body| body["status"] == "resolved").collect();
    assert!(resolved.iter().all(|body| body["cause"] == "too_slow"), "{resolved:?}");

    remove_cause(&node, directory)?;
    let all = pages(&webhook);
    assert!(!all.iter().any(|page| page.split(' ').nth(1) == Some("lior")), "{all:#?}");
    assert_eq!(PERSONAS.map(|persona| node.intents(persona)), [0; 3]);
    Ok(())
}

/// Starts a tick of otto that takes whatever becomes free, in small files, until its script is deleted.
fn use_up(node: &Node, directory: &str, resource: Resource) -> Result<(), Unavailable> {
    let write = match resource {
        Resource::Blocks => "head -c 256K /dev/zero >$n || head -c 1K /dev/zero >>$n",
        Resource::Inodes => "true >$n",
    };
    let script = format!(
        "mkdir {directory}/junk && cd {directory}/junk || exit; n=0\n\
         while [ -e /opt/otto.sh ]; do if {{ {write}; }} 2>/dev/null; then n=$((n + 1)); else sleep 0.2; fi; done\n"
    );
    fs::write(node.file("/opt/otto.sh"), script)?;
    node.ask(&["systemctl", "restart", "zeta-otto"]);
    await_full(node, directory, resource);
    Ok(())
}

fn await_full(node: &Node, directory: &str, resource: Resource) {
    let format = if resource == Resource::Inodes { "--format=%d" } else { "--format=%a" };
    let free = || node.ask(&["stat", "--file-system", format, directory]).parse::<u64>().expect("a number");
    // ext4 may keep a block that is too little for a write.
    let least = u64::from(resource == Resource::Blocks);
    node.await_until("nothing is free", || free() <= least);
}

fn await_page(webhook: &Webhook, parts: &[&str]) {
    let find = || pages(webhook).into_iter().find(|page| parts.iter().all(|part| page.contains(part)));
    assert!(lab::await_lasting(PAGE_LIMIT, || find().is_some()), "no page with {parts:?}: {:#?}", pages(webhook));
    println!("{}", find().expect("it has arrived"));
}

/// Every persona must then finish a tick, and have both of its temporary directories.
fn remove_cause(node: &Node, directory: &str) -> Result<(), Unavailable> {
    fs::remove_file(node.file("/opt/otto.sh"))?;
    node.sh(&format!("sleep 0.5; rm -rf /opt/ticks/* {directory}/junk {directory}/systemd-private-*/tmp/junk"))
        .expect_ok();

    let works = |persona: &&str| {
        let pid = node.unit(&format!("zeta-{persona}.service")).pid().to_owned();
        node.file(&format!("/opt/ticks/{persona}")).exists()
            && node.quorum().subject(persona)["health"] == "ok"
            && node.sh(&format!("test -k /proc/{pid}/root/tmp -a -k /proc/{pid}/root/var/tmp")).ok()
    };
    assert!(lab::await_lasting(RECOVERY, || PERSONAS.iter().all(works)), "not all personas work");
    Ok(())
}

/// The warden reads this note when it is back, and then pages for the disk and not for the persona.
fn a_persona_names_its_full_tmp_although_the_warden_is_away(stage: &'static Stage) -> Result<(), Unavailable> {
    let (node, _webhook) = start(stage, "/tmp")?;
    use_up(&node, "/tmp", Resource::Inodes)?;
    node.ask(&["systemctl", "stop", "zeta-lior"]);
    node.ask(&["systemctl", "mask", "--runtime", "--now", "zeta-bft-warden.service"]);
    await_full(&node, "/tmp", Resource::Inodes);

    node.ask(&["systemctl", "start", "zeta-lior"]);
    node.await_until("lior's notes name /tmp", || {
        node.sh("cat /run/zeta-bft/wrap-lior/notes.json").out.contains(r#""full_disks":["/tmp"]"#)
    });
    Ok(())
}

fn an_agent_that_cannot_start_is_paged_with_systemds_error(stage: &'static Stage) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, "/tmp")?;
    let drop_in = "/etc/systemd/system/zeta-bft-agent@vera.service.d/missing.conf";
    fs::write(node.file(drop_in), "[Service]\nBindReadOnlyPaths=/srv/missing\n")?;
    node.ask(&["systemctl", "daemon-reload"]);
    node.signal("zeta-bft-agent@vera.service", "KILL");

    let error = "Failed to set up mount namespacing";
    await_page(&webhook, &["vera/agent", error]);
    let status = node.exec(&["zeta-bft", "status"]).out;
    println!("{status}");
    assert!(status.contains(error) && !status.contains("job is pending"), "{status}");
    let said = format!("{status}{:?}", pages(&webhook));
    assert!(!said.contains("rotate-key"), "{said}");

    fs::remove_file(node.file(drop_in))?;
    node.ask(&["systemctl", "daemon-reload"]);
    node.await_healthy();
    Ok(())
}

fn a_persona_without_a_var_tmp_works_on_and_gets_one_back_without_a_page_in_observe_mode(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, "/var/tmp")?;
    node.ask(&["sed", "-i", "s/^mode = 'act'/mode = 'observe'/", "/etc/zeta-bft/conf.d/60-node.toml"]);
    node.ask(&["systemctl", "stop", "zeta-bft.target"]);
    node.await_until("all have stopped", || !node.exec(&["pgrep", "^zeta-bft"]).ok());
    node.ask(&["mount", "-o", "remount,ro", "/var/tmp"]);
    node.ask(&["systemctl", "start", "zeta-bft.target"]);
    node.await_healthy();

    let old = node.unit("zeta-otto.service");
    node.holds_for(Duration::from_secs(15), "otto's wrapper runs", || {
        node.unit("zeta-otto.service").pid() == old.pid()
    });
    node.ask(&["mount", "-o", "remount,rw", "/var/tmp"]);
    node.await_replaced("zeta-otto.service", &old);
    node.await_healthy();

    assert!(pages(&webhook).iter().all(|page| page.starts_with("disk_read_only")), "{:?}", pages(&webhook));
    assert!(node.history().is_empty(), "{:?}", node.history());
    Ok(())
}
