//! Crashes 58 services together, as when they lose their database, while the warden gets an eighth of a core.

use crate::local::signal;
use crate::memory;
use crate::table::Table;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;
use zeta_bft_host::clock;

/// The most services that a node with three personas may guard.
pub const MOST_SERVICES: usize = 58;

const WINDOW: Duration = Duration::from_secs(130);
const RUNNING: Duration = Duration::from_millis(25);
const STOPPED: Duration = Duration::from_millis(175);
/// Takes a second to start, and then fails while its database is down.
const SERVICE: &str =
    "[Service]\nExecStartPre=/bin/sleep 1\nExecStart=/bin/sh -c 'test ! -e /run/down && exec sleep 7100'";
const PAGES: &str = "[page]\ncommand = ['/bin/sh', '-c', 'echo cause=$ZETA_BFT_PAGE_CAUSE | logger -t paged']\n";

pub fn measure(stage: &'static Stage, table: &mut Table) -> Result<(), Unavailable> {
    let names: Vec<_> = (0..MOST_SERVICES).map(|n| format!("s{n}")).collect();
    let base = Config::acting().ticking_every("60s").with(PAGES);
    let node = Node::healthy_with(stage, &names.iter().fold(base, |config, name| config.service(name, SERVICE, "")))?;
    let warden = memory::daemons(&node)["zeta-bft-warden.service"];

    node.sh("journalctl -n 1 --cursor-file=/run/cursor && touch /run/down").expect_ok();
    signal(warden, Signal::STOP);
    node.ask(&["systemctl", "kill", "--signal=KILL", "s[0-9]*.service"]);
    let began = clock::now();
    while clock::now() < began + WINDOW {
        signal(warden, Signal::STOP);
        std::thread::sleep(STOPPED);
        signal(warden, Signal::CONT);
        std::thread::sleep(RUNNING);
    }

    let log = node.ask(&["journalctl", "--output=cat", "--cursor-file=/run/cursor"]);
    let restarted = names.iter().filter(|name| log.contains(&format!("Starting {name}.service"))).count();
    let mut causes = BTreeMap::<_, usize>::new();
    for cause in log.lines().filter_map(|line| line.strip_prefix("cause=")) {
        *causes.entry(cause).or_default() += 1;
    }

    table.plain("Services restarted in 130 s by a slow warden", &restarted.to_string(), &MOST_SERVICES.to_string());
    table.plain("Causes of the pages", &format!("{causes:?}"), "none blames an agent");
    table.plain(
        "Log lines about votes",
        &log.lines().filter(|line| line.starts_with("voted ")).count().to_string(),
        "",
    );
    Ok(())
}
