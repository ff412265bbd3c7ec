//! `up --drill` repairs more faults than any budget allows.

use rustix::process::Signal;
use testkit::committee::{Config, PATIENCE, TestDir, tick};
use testkit::process::kill;

const KILLS: usize = 30;

#[test]
fn drill_mode_repairs_thirty_kills_with_one_restart_each() {
    let config = Config::default().persona("lior", tick("date; exec sleep 1000", "10m"));
    let node = TestDir::new().up(&config, &["--drill"]);

    for kills in 1..=KILLS {
        let old = node.unit("lior");
        kill(node.pid("lior"), Signal::KILL);
        node.wait_until(PATIENCE, "lior runs again", || {
            let unit = node.unit("lior");
            unit.is_running() && unit.incarnation != old.incarnation
        });
        let new = node.unit("lior");

        node.wait_until(PATIENCE, "lior is healthy", || node.quorum().state("lior") == "healthy");
        assert_eq!(node.unit("lior").incarnation, new.incarnation, "kill {kills} is one restart");
        assert_eq!(node.intents("lior").len(), kills, "kill {kills} is one INTENT");
    }

    node.verify();
    node.assert_no_equivocation();
}
