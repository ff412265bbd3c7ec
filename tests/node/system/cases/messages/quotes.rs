//! What `explain` and pages quote of a run or a probe that failed, and who sees the end of the run's log.

use super::{PAGE, await_sent};
use crate::packages;
use testkit::system::lab::{Unavailable, await_lasting};
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

const POSTGRES: &str = "[subjects.postgres]\nkind = 'unit'\nunit = 'postgresql@15-main.service'\n";
const SMALL_VOLUME: &str = "cd /var/lib/postgresql/15 && systemctl stop postgresql@15-main && cp -a main copy &&
    mount -t tmpfs -o size=64m,mode=700 volume main && cp -a copy/. main && systemctl start postgresql@15-main";

/// A table's file is emptied, as if its writes were lost, so that the recovery needs space.
const FILL_AND_KILL: &str = r#"set -e; cd /var/lib/postgresql/15/main
    runuser -u postgres -- psql -c 'create table t as select generate_series(1, 50000)'
    truncate -s 0 "$(runuser -u postgres -- psql -Atc "select pg_relation_filepath('t')")"
    cat /dev/zero >filler || systemctl kill -s KILL postgresql@15-main"#;

/// Constructed after `docker run`, which runs for a while before it fails. Nothing listens on the probe's port.
const CONTAINER: &str = r#"test -e /srv/typo || exec sleep infinity
seq -f 'layer %g: pulled' 12
echo 'using password=swordfish'
sleep 4
echo 'docker: Error response from daemon: manifest unknown.'
exit 125
"#;

/// Waits until `explain` shows `part` on an 80-column terminal, and returns its output.
fn await_explained(node: &Node, subject: &str, part: &str) -> String {
    let command = format!("COLUMNS=80 NO_COLOR=1 script -qc 'zeta-bft explain {subject}' /dev/null");
    let mut text = String::new();
    let is_shown = await_lasting(PATIENCE, || {
        text = node.sh(&command).out;
        unwrapped(&text).contains(part)
    });
    assert!(is_shown, "expected `{part}` in:\n{text}");
    println!("{text}");
    text
}

fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn await_page(node: &Node) -> String {
    let sent = || node.sh("cat /var/lib/zeta-bft-page/sent").out;
    node.await_lasting("a page", || !sent().is_empty());
    println!("{}", sent());
    sent()
}

pub(super) fn postgres_on_a_full_volume_and_curl_are_quoted_with_their_errors(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_committee_under(&[&packages::layer(stage, "postgres", "postgresql curl")?])?;
    machine
        .prepare("/etc/systemd/system/zeta-bft-agent@.service.d/probe.conf", "[Service]\nExecPaths=/usr/bin/curl\n")?;
    let probe = "probe = { exec = ['/usr/bin/curl', '--fial', 'http://127.0.0.1:8009/'] }";
    let config = Config::acting().with(POSTGRES).service("web", "[Service]\nExecStart=/bin/sleep infinity\n", probe);
    let node = Node::set_up(machine, &config)?;
    await_explained(&node, "web", "exit status 2: curl: option --fial: is unknown");

    node.sh(SMALL_VOLUME).expect_ok();
    await_explained(&node, "postgres", "postgres: healthy");
    node.sh(FILL_AND_KILL).expect_ok();

    let text = unwrapped(&await_explained(&node, "postgres", "Error: \""));
    let quote = text.split_once("Error: \"").and_then(|(_, rest)| rest.split_once("Action:")).expect(&text).0;
    assert!(quote.contains("FATAL: could not extend file") && !quote.contains("starting PostgreSQL"), "{quote}");
    Ok(())
}

pub(super) fn a_failed_start_is_quoted_instead_of_its_probe_and_only_root_sees_its_last_lines(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    const ERROR: &str = "\"docker: Error response from daemon: manifest unknown.\"";
    let machine = stage.with_committee()?;
    machine.prepare("/srv/container", CONTAINER)?;
    let probe = "probe = { tcp = '127.0.0.1:8009' }\nladder = [{ action = 'restart' }]";
    let config = Config::acting().with(PAGE).service("shop", "[Service]\nExecStart=/bin/sh /srv/container\n", probe);
    let node = Node::set_up(machine, &config)?;
    node.sh("touch /srv/typo && systemctl restart shop").expect_ok();

    let page = await_page(&node);
    assert!(page.contains(ERROR) && !page.contains("refused") && !page.contains("pulled"), "{page}");

    let text = await_explained(&node, "shop", "layer 5: pulled");
    assert!(unwrapped(&text).contains(ERROR) && text.contains("password=[masked]"), "{text}");
    assert!(text.lines().count() <= 25, "{text}");
    assert!(!text.contains("layer 4") && !text.contains("swordfish"), "{text}");

    for shown in [
        node.exec_as("zeta-otto", &["zeta-bft", "explain", "shop", "--verbose"]),
        node.sh("zeta-bft explain shop --json; zeta-bft status"),
    ] {
        assert!(shown.out.contains("shop") && !shown.out.contains("pulled"), "{shown}");
    }
    Ok(())
}

pub(super) fn a_run_is_quoted_however_it_ended_and_no_cause_is_guessed(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    const LDAP: &str = "failed to bind to LDAP server 127.0.0.1:8099: invalid credentials";
    let scripts = [
        ("script", "sh -c 'kill -9 $$'; exit 0"),
        ("greedy", "echo 'FATAL: cannot allocate 4 GiB'; sleep 1; kill -9 $$"),
        ("login", &format!("for try in 1 2 3 4 5; do echo \"try $try: {LDAP}\"; done; sleep 1; exit 1")),
    ];

    let machine = stage.with_committee()?;
    let mut config = Config::observing().with(PAGE).with("[policy]\npage_interval = '20s'\n");
    for (name, ending) in scripts {
        machine.prepare(&format!("/srv/{name}"), &format!("until test -e /srv/end; do sleep 0.2; done\n{ending}\n"))?;
        config = config.service(name, &format!("[Service]\nExecStart=/bin/sh /srv/{name}\n"), "");
    }
    let node = Node::set_up(machine, &config)?;
    node.await_healthy();

    node.sh("systemd-run systemd-socket-activate -l 8099 true").expect_ok();
    node.sh("mount -t tmpfs -o size=20m none /mnt && fallocate -l 19700k /mnt/big").expect_ok();
    await_sent(&node, "the disk at /mnt is 96.2% full");
    node.sh("touch /srv/end").expect_ok();

    for (name, quote) in [
        ("script", r#"| Last line: "Killed" |"#),
        ("greedy", r#": killed by signal 9, "FATAL: cannot allocate 4 GiB" |"#),
        ("login", &format!(r#": exit status 1, "try 5: {LDAP}" |"#)),
    ] {
        let page = await_sent(&node, &format!("{name} is down"));
        assert!(page.contains(quote) && !page.contains("/mnt") && !page.contains("Port:"), "{page}");
    }
    assert!(node.sh("zeta-bft status").out.contains(r#"Last line: "Killed""#));
    Ok(())
}
