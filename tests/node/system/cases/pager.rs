//! The pager delivers while the node is in its worst state, and its own failures are shown.

use super::full_disk::pages;
use testkit::system::lab::{self, Unavailable};
use testkit::system::node::{Config, Node, PATIENCE, WATCH};
use testkit::system::outcomes::setup;
use testkit::system::stage::Stage;
use testkit::webhook::Webhook;

super::tests! {
    a_page_needs_no_dbus_no_free_block_or_inode_and_no_new_unit,
    a_greedy_page_command_delays_no_other_destination_and_leaves_no_process,
    a_pager_that_hangs_is_shown_and_restarted_and_then_pages,
    a_warden_that_stays_down_pages_unless_the_operator_has_stopped_it,
}

const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";
const PAGER: &str = "zeta-bft-pager.service";

/// A node whose `shop` pages at its first crash. The webhook's URL is a secret. `keys` go into `[page]`.
fn start(stage: &'static Stage, keys: &str) -> Result<(Node, Webhook), Unavailable> {
    let config = Config::acting().with("[policy]\npage_interval = '30s'\n").service(
        "shop",
        SLEEPER,
        "ladder = [{ action = 'page' }]",
    );
    let node = Node::healthy_with(stage, &config)?;
    let webhook = setup::listen_in(&node)?;

    let table = format!("[page]\nwebhook = 'secret'\n{keys}\n").replace("BEAT", &webhook.url("/beat"));
    std::fs::write(node.file("/etc/zeta-bft/conf.d/page.toml"), table)?;
    node.sh(&format!(
        "umask 077; cd /etc/zeta-bft/keys; echo {} >page-webhook-url; echo t0ken >page-command-token",
        webhook.url("/")
    ))
    .expect_ok();
    let test = node.sh("zeta-bft test-page").out;
    assert!(test.contains("webhook: delivered"), "{test}");
    Ok((node, webhook))
}

fn await_page(webhook: &Webhook, text: &str) {
    let has_come = || pages(webhook).iter().any(|page| page.contains(text));
    assert!(lab::await_lasting(PATIENCE * 2, has_come), "no page with `{text}`: {:#?}", pages(webhook));
}

fn a_page_needs_no_dbus_no_free_block_or_inode_and_no_new_unit(stage: &'static Stage) -> Result<(), Unavailable> {
    let command = "command = ['/bin/sh', '-c', 'test $(cat $ZETA_BFT_PAGE_TOKEN_FILE) = t0ken']";
    let (node, webhook) = start(stage, command)?;
    let shop = node.unit("shop.service");
    let bus = node.unit("dbus.service");
    let pager = node.unit(PAGER);

    // A unit that has credentials cannot start without an inode in /run. The pager's own /tmp is filled too.
    let fill = format!(
        "for place in /run /run/zeta-bft/page /proc/{0}/root/tmp /proc/{0}/root/var/tmp; do
            [ $place != /run ] || mount -o remount,size=32M,nr_inodes=3000 /run
            cat /dev/zero >$place/big; n=0; while [ $n -lt 3000 ] && true >$place/f$n; do n=$((n + 1)); done
        done 2>/dev/null; nsenter -m -t {0} mount -o remount,bind,ro /var/lib/zeta-bft-page",
        pager.pid()
    );
    node.sh(&fill).expect_ok();
    assert_eq!(node.ask(&["stat", "--file-system", "--format=%a %d", "/run"]), "0 0");
    assert_eq!(node.ask(&["zeta-bft", "test-page"]), "webhook: delivered\ncommand: delivered");

    node.sh(&format!("kill -STOP {}; kill -KILL {}", bus.pid(), shop.pid())).expect_ok();
    let has_come = || pages(&webhook).iter().any(|page| page.contains("D-Bus or systemd does not answer"));
    assert!(lab::await_lasting(PATIENCE * 4, has_come), "{:#?}", pages(&webhook));
    assert_ne!(node.quorum().subject("shop")["health"], "ok");

    node.sh(&format!("rm /run/big /run/f[0-9]*; kill -CONT {}", bus.pid())).expect_ok();
    await_page(&webhook, "shop");
    assert_eq!(node.unit(PAGER).pid(), pager.pid());
    Ok(())
}

fn a_greedy_page_command_delays_no_other_destination_and_leaves_no_process(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let command = "limit = '10s'\ncommand = ['/bin/sh', '-c', 'test ! -e /opt/greedy || exec perl /opt/greedy']";
    let (node, webhook) = start(stage, command)?;
    let pager = node.unit(PAGER);
    let greedy = "use POSIX; for (1..600) { my $pid = fork // last; $pid or setsid, exec qw(sleep 7003) }
        sleep 2; my @all; push @all, q(x) x 2**20 for 1..700; sleep 600";
    std::fs::write(node.file("/opt/greedy"), greedy)?;
    let left = || node.sh("pgrep -cxf 'sleep 7003'").out.trim().parse::<u32>().expect("a number");

    node.sh("setsid zeta-bft test-page >/dev/null 2>&1 &").expect_ok();
    node.await_until("the command has used up its tasks", || left() > 200);
    assert_eq!(node.sh("cat /proc/$(pgrep -nxf 'sleep 7003')/oom_score_adj").out.trim(), "1000");
    node.signal("shop.service", "KILL");
    await_page(&webhook, "killed by signal 9");

    std::fs::remove_file(node.file("/opt/greedy"))?;
    node.await_until("its processes are gone", || left() == 0);
    assert_eq!(node.unit(PAGER).pid(), pager.pid());
    Ok(())
}

fn a_pager_that_hangs_is_shown_and_restarted_and_then_pages(stage: &'static Stage) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, "heartbeat = 'BEAT'\nheartbeat_interval = '2s'")?;
    let beats = || webhook.requests().iter().filter(|request| request.head.starts_with("GET /beat")).count();
    let status = || node.sh("zeta-bft status").out;

    node.ask(&["systemctl", "stop", PAGER]);
    node.await_until("status shows it", || status().contains("the pager is not running"));
    assert!(node.sh("zeta-bft test-page").err.contains("the pager is not running"));
    let before = beats();
    let otto = node.unit("zeta-otto.service");
    node.signal("zeta-otto.service", "KILL");
    node.await_replaced("zeta-otto.service", &otto);
    assert_eq!(beats(), before);

    node.ask(&["systemctl", "start", PAGER]);
    node.await_until("heartbeats resume", || beats() > before);
    node.await_healthy();

    let pager = node.unit(PAGER);
    node.signal(PAGER, "STOP");
    node.signal("shop.service", "KILL");
    node.await_replaced(PAGER, &pager);
    await_page(&webhook, "shop");
    Ok(())
}

fn a_warden_that_stays_down_pages_unless_the_operator_has_stopped_it(stage: &'static Stage) -> Result<(), Unavailable> {
    let (node, webhook) = start(stage, "")?;
    node.ask(&["systemctl", "stop", "zeta-bft-warden"]);
    node.holds_for(WATCH * 8, "no page", || !pages(&webhook).concat().contains("warden"));

    node.sh("mv /etc/zeta-bft/keys/warden.pem /root; systemctl start --no-block zeta-bft-warden").expect_ok();
    await_page(&webhook, "the warden is down");
    node.sh("mv /root/warden.pem /etc/zeta-bft/keys").expect_ok();
    let is_resolved =
        || webhook.accepted().iter().any(|body| body["cause"] == "warden_down" && body["status"] == "resolved");
    node.await_lasting("its page is resolved", is_resolved);
    Ok(())
}
