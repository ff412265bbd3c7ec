//! Guards Debian's own postgres, redis, nginx, haproxy and postfix with the manual's `guard` commands, and checks
//! that no repair harms them.
//!
//! The faults and the checks are in `real_services/`, which is read at run time. `ZETA_BFT_CLOCK` selects the run; see
//! tests/README.md.

use crate::packages::{self, copy_into};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;
use testkit::system::lab::{Done, Unavailable};
use testkit::system::node::Node;
use testkit::system::outcomes::{setting, setup};
use testkit::system::stage::{self, Stage};
use testkit::webhook::Request;
use zeta_bft_core::protocol::types::Timestamp;

super::tests! {
    real_services_are_repaired_when_broken_and_left_alone_when_busy,
}

const SCRIPTS: &str = "tests/node/system/cases/real_services";
const MANUAL: &str = "docs/repairs.md";
/// A recovery must outlast three failed probes and the page, and still end within twice the clock.
const SHORT_CLOCK: u64 = 60;
const SERVICES: &str = "postgresql redis-server nginx haproxy postfix logrotate socat";
const RELAY_INTERVAL: Duration = Duration::from_millis(500);

fn real_services_are_repaired_when_broken_and_left_alone_when_busy(stage: &'static Stage) -> Result<(), Unavailable> {
    let clock = setting("ZETA_BFT_CLOCK", SHORT_CLOCK).max(SHORT_CLOCK);
    run(stage, &Run { name: "services", packages: SERVICES, script: "play.sh", clock })
}

/// A script in `real_services/`, and what it needs.
pub(super) struct Run {
    pub(super) name: &'static str,
    /// Debian's packages, separated by spaces.
    pub(super) packages: &'static str,
    pub(super) script: &'static str,
    /// The time within which an outage must page, in seconds.
    pub(super) clock: u64,
}

pub(super) fn run(stage: &'static Stage, &Run { name, packages, script, clock }: &Run) -> Result<(), Unavailable> {
    let machine = stage.with_package_under(&[&packages::layer(stage, name, packages)?])?;
    stage::install(&machine)?;
    copy_into(&machine, &testkit::in_repository(SCRIPTS), "/opt");
    copy_into(&machine, &testkit::in_repository(MANUAL), "/opt/real_services");
    let node = Node::on(machine);

    let done = play(&node, script, clock)?;
    let directory = testkit::scratch().join(format!("outcomes/real-{name}-{clock}s"));
    save_logs(&node, &directory)?;
    println!("real {name}: logs are in {}", directory.display());

    if done.ok() {
        node.verify();
    }
    // A node prints its log if it is dropped in a panic, which would bury the violations.
    drop(node);
    println!("{}", done.expect_ok());
    Ok(())
}

/// Runs the scenarios, and meanwhile copies what the webhook receives to the node's `/run/pages`.
fn play(node: &Node, script: &str, clock: u64) -> Result<Done, Unavailable> {
    let webhook = setup::listen_in(node)?;
    let mut pages = File::create(node.file("/run/pages"))?;
    let limit = Duration::from_secs(clock * 10 + 900);
    let command = format!("CLOCK={clock} WEBHOOK={} bash /opt/real_services/{script}", webhook.url("/"));

    std::thread::scope(|scope| {
        let player = scope.spawn(|| node.exec_within(limit, &["sh", "-c", &command]));
        let mut relayed = 0;
        while !player.is_finished() {
            for request in &webhook.requests()[relayed..] {
                pages.write_all(page_line(request).as_bytes())?;
                relayed += 1;
            }
            std::thread::sleep(RELAY_INTERVAL);
        }
        Ok(player.join().expect("the player does not panic"))
    })
}

/// `UPTIME SUBJECT STATUS CAUSE TEXT`. The node shares the host's boot clock.
fn page_line(request: &Request) -> String {
    let uptime = request.at.saturating_since(Timestamp::ZERO).as_secs();
    let field = |name| request.body[name].as_str().filter(|text| !text.is_empty()).unwrap_or("-").replace('\n', " ");
    format!("{uptime} {}\n", ["subject", "status", "cause", "text"].map(field).join(" "))
}

fn save_logs(node: &Node, directory: &Path) -> Result<(), Unavailable> {
    fs::create_dir_all(directory)?;
    for (file, command) in [
        ("timeline", "sort --stable --numeric-sort --key 1,1 /run/timeline /run/pages"),
        ("journal", "journalctl -o short-monotonic"),
        ("history", "zeta-bft history --offline"),
        ("status", "zeta-bft status"),
    ] {
        fs::write(directory.join(file), node.sh(command).out)?;
    }
    Ok(())
}
