//! Faults that must page without harm, and text that must stay with root.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PATIENCE, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    a_service_that_may_be_the_operators_work_pages_and_is_not_restarted,
    a_subjects_own_text_reaches_only_root_and_pages,
    an_unguarded_part_and_a_failed_rollout_page,
}

/// `page_interval` shortens the wait for a page.
pub const PAGE: &str = r#"[policy]
page_interval = "20s"
[page]
command = ["/bin/sh", "-c", 'cd /var/lib/zeta-bft-page; echo "$0" >>arguments; printenv ZETA_BFT_PAGE_TEXT >>sent']
"#;
const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";
/// Two processes, so that systemd cannot guess the main one. Its stop command fails if it finds nothing to stop.
const FORKING: &str =
    "[Service]\nType=forking\nExecStart=/bin/sh -c 'sleep 7001 & sleep 7001 &'\nExecStop=pkill -xf 'sleep 7001'\n";
const MOVING: &str = "[Service]\nExecStart=/usr/bin/perl /opt/moving.pl\nExecReload=/bin/kill -HUP $MAINPID\n";
const MOVING_SERVER: &str = r#"use IO::Socket::INET;
sub listen_on { IO::Socket::INET->new(LocalAddr => "127.0.0.1:" . ($_[0] + $ARGV[0]), Listen => 16, ReuseAddr => 1) }
my $server = listen_on(8080);
$SIG{HUP} = sub { $server = listen_on(8081) };
while (1) { $server->accept }
"#;

/// Lets the agents run the probes' programs, and waits until everything is healthy.
pub fn allow_probes(node: &Node) {
    node.exec_within(PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    node.await_healthy();
}

pub fn pages(node: &Node) -> String {
    node.exec(&["cat", "/var/lib/zeta-bft-page/sent"]).out
}

pub fn await_page(node: &Node, subject: &str, text: &str) {
    let is_paged = || pages(node).lines().any(|page| page.contains(subject) && page.contains(text));
    assert!(testkit::system::lab::await_true(PATIENCE * 2, is_paged), "{subject}: {text}:\n{}", pages(node));
}

fn a_service_that_may_be_the_operators_work_pages_and_is_not_restarted(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/opt/moving.pl", MOVING_SERVER)?;
    let probe = |target: &str| format!("probe = {{ {target}, interval = '1s', grace = '0s', slow_start = '0s' }}");
    let config = Config::acting()
        .with(PAGE)
        .service("db", SLEEPER, &probe("exec = ['/usr/bin/test', '!', '-e', '/run/broken']"))
        .service("migrate", &format!("[Unit]\nRequires=db.service\n{SLEEPER}"), "")
        .service("forking", FORKING, "")
        .service("declared", &FORKING.replace("7001", "7002"), "exit0 = 'fault'")
        .service("moving", MOVING, &probe("tcp = '127.0.0.1:8080'"))
        .service("signalled", &MOVING.replace(".pl", ".pl 10"), &probe("tcp = '127.0.0.1:8090'"))
        .service("paused", SLEEPER, "")
        .service("disabled", SLEEPER, "");
    let node = Node::set_up(machine, &config)?;
    allow_probes(&node);

    node.sh("set -e; zeta-bft hold migrate --reason schema; touch /run/broken; pkill -xf 'sleep 700[12]'
        systemctl disable disabled; systemctl kill -s KILL disabled; systemctl kill -s STOP paused; systemctl reload moving
        systemctl kill -s HUP signalled")
        .expect_ok();
    await_page(&node, "db", "would also restart migrate, which is held");
    await_page(&node, "forking", "its unit was not stopped");
    await_page(&node, "moving", "has not passed since a reload");
    await_page(&node, "signalled", "listens on 127.0.0.1:8091");
    await_page(&node, "paused", "kill -CONT");
    await_page(&node, "disabled", "its unit is disabled");
    node.holds_for(WATCH, "nothing is restarted", || {
        ["db", "forking", "moving", "signalled", "paused", "disabled"].iter().all(|name| node.intents(name) == 0)
    });
    assert_eq!(node.intents("declared"), 1);

    node.sh("systemctl kill -s CONT paused; systemctl stop disabled; zeta-bft release migrate").expect_ok();
    node.await_until("the repair of db follows", || node.intents("db") > 0);
    for (subject, health) in [("paused", "ok"), ("disabled", "stopped")] {
        node.await_until(subject, || node.quorum().subject(subject)["health"] == health);
    }
    Ok(())
}

fn a_subjects_own_text_reaches_only_root_and_pages(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/root/shop.env", "DB_PASSWORD=swordfish\n")?;
    let personas = r#"[personas.lior]
        command = ["/bin/sh", "-c", 'test ! -e /run/broken || { echo "Error: the $(echo yralas | rev)" >&2; exit 1; }; date']
        [personas.vera]
        when = ["/bin/sh", "-c", 'test ! -e /run/broken || { echo regrem | rev >&2; exit 2; }']"#;
    machine.prepare("/etc/zeta-bft/conf.d/90-personas.toml", personas)?;
    let shop = "[Service]\nEnvironmentFile=/root/shop.env\nExecStart=/bin/sh -c \
        'until [ -e /run/broken ]; do sleep 0.2; done; echo \"fatal: $$DB_PASSWORD was refused\"; sleep 0.2; exit 1'\n";
    let probe = r#"probe = { exec = ["/bin/sh", "-c", 'test ! -e /run/broken || { echo "Error: token=$(echo 2retnuh | rev)"; exit 1; }'], interval = "1s", grace = "0s" }"#;
    let config = Config::observing().with(PAGE).service("shop", shop, "").service("api", SLEEPER, probe);
    let node = Node::set_up(machine, &config)?;
    allow_probes(&node);

    node.ask(&["touch", "/run/broken"]);
    await_page(&node, "shop", "fatal: [masked] was refused");
    await_page(&node, "api", "token=[masked]");
    await_page(&node, "lior", "the salary");
    await_page(&node, "vera", "merger");

    let read_all =
        "zeta-bft status --json; zeta-bft explain lior; zeta-bft explain vera; cat /var/lib/zeta-bft-page/arguments
        curl -s http://127.0.0.1:9465/status.json; grep -rs '' /run/zeta-bft --include='*.json*'";
    let sees = |user: &str| {
        let text = node.exec_as(user, &["sh", "-c", read_all]).out;
        ["salary", "merger", "swordfish", "sudo zeta-bft explain lior"].map(|word| text.contains(word))
    };
    assert_eq!(sees("root")[..3], [true, true, false]);
    assert_eq!(sees("zeta-lior")[..3], [true, false, false]);
    assert_eq!([sees("zeta-otto"), sees("daemon")], [[false, false, false, true]; 2]);

    let arguments = node.ask(&["cat", "/var/lib/zeta-bft-page/arguments"]);
    assert!(arguments.contains("lior") && !arguments.contains("salary"), "{arguments}");
    Ok(())
}

fn an_unguarded_part_and_a_failed_rollout_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/systemd/system/part.service", &format!("[Unit]\nPartOf=umbrella.service\n{SLEEPER}"))?;
    let umbrella = "[Unit]\nWants=part.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n";
    let node = Node::set_up(machine, &Config::observing().with(PAGE).service("umbrella", umbrella, ""))?;

    await_page(&node, "umbrella", "not guarded: part.service");
    node.sh("echo 'otto did not come back' >/run/zeta-bft/rollout-failure").expect_ok();
    await_page(&node, "rollout", "otto did not come back");
    Ok(())
}
