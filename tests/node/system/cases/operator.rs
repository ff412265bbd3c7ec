//! Tests that the committee does not repair a unit that the operator has stopped, disabled, masked, frozen or put on
//! hold.

use std::fmt;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Config, Node, PATIENCE, WATCH};
use testkit::system::stage::Stage;
use zeta_bft_host::clock;

super::tests! {
    stopped_disabled_masked_and_removed_units_are_left_alone,
    a_disabled_unit_that_hangs_is_not_killed,
    a_frozen_unit_is_left_alone_although_systemd_sends_no_signal,
    neither_stopping_nor_try_restart_counts_as_the_operators_stop,
    a_stop_through_an_alias_is_respected,
    a_stop_of_a_failed_unit_outlives_the_committee_and_dbus,
    a_stop_during_an_episode_ends_it,
    a_stop_that_races_a_repair_leaves_the_unit_stopped,
    a_hold_survives_a_crash_of_the_warden,
    a_restart_does_not_start_a_held_unit_through_a_dependant_that_was_loaded_later,
}

const SLEEPER: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n";

fn stopped_disabled_masked_and_removed_units_are_left_alone(stage: &'static Stage) -> Result<(), Unavailable> {
    let mut config = Config::acting();
    let names = ["stopped", "disabled", "masked", "gone"];
    for name in names {
        config = config.service(name, SLEEPER, "exit0 = \"fault\"");
    }
    let node = Node::healthy_with(stage, &config)?;
    node.sh("systemctl stop stopped.service zeta-vera.service; systemctl disable --now disabled.service; \
             systemctl stop masked.service; mv /etc/systemd/system/masked.service /root; systemctl mask --now masked.service; \
             systemctl stop gone.service; rm /etc/systemd/system/gone.service \
             /etc/systemd/system/multi-user.target.wants/gone.service; systemctl daemon-reload")
        .expect_ok();
    for name in names.into_iter().chain(["vera"]) {
        node.await_state(name, "operator");
    }
    node.holds_for(WATCH, "all of them stay down", || {
        names.iter().all(|name| !node.unit(&format!("{name}.service")).runs()) && !node.unit("zeta-vera.service").runs()
    });
    assert!(node.receipts().is_empty(), "{:?}", node.history());

    // Once the operator starts a stopped unit, repairs must resume: kill it and expect a restart.
    node.ask(&["systemctl", "start", "stopped.service"]);
    node.await_state("stopped", "healthy");
    let old = node.unit("stopped.service");
    node.signal("stopped.service", "KILL");
    node.await_replaced("stopped.service", &old);
    Ok(())
}

fn a_disabled_unit_that_hangs_is_not_killed(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::acting().service("worker", SLEEPER, "");
    let node = Node::healthy_with(stage, &config)?;
    node.ask(&["systemctl", "disable", "worker.service", "zeta-vera.service"]);
    for (subject, unit) in [("worker", "worker.service"), ("vera", "zeta-vera.service")] {
        node.await_state(subject, "operator");
        assert!(node.unit(unit).runs(), "{unit}");
    }
    let worker = node.unit("worker.service");
    let vera = node.unit("zeta-vera.service");
    node.signal("zeta-vera.service", "STOP");
    node.holds_for(WATCH, "both keep their processes", || {
        node.unit("zeta-vera.service").pid() == vera.pid() && node.unit("worker.service").pid() == worker.pid()
    });
    assert!(node.receipts().is_empty(), "{:?}", node.history());
    // Once the unit is enabled again, the hang is repaired.
    node.ask(&["systemctl", "enable", "zeta-vera.service"]);
    node.await_replaced("zeta-vera.service", &vera);
    Ok(())
}

/// systemd before 256 sends no D-Bus signal when it freezes or thaws a unit, so a frozen wrapper looks hung.
fn a_frozen_unit_is_left_alone_although_systemd_sends_no_signal(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    let vera = node.unit("zeta-vera.service");
    node.ask(&["systemctl", "freeze", "zeta-vera.service"]);
    node.await_state("vera", "operator");
    node.holds_for(WATCH, "it stays frozen", || {
        node.unit("zeta-vera.service").run() == vera.run()
            && node.ask(&["systemctl", "show", "-P", "FreezerState", "zeta-vera.service"]) == "frozen"
    });
    node.ask(&["systemctl", "thaw", "zeta-vera.service"]);
    node.await_state("vera", "healthy");
    assert_eq!(node.unit("zeta-vera.service").run(), vera.run());
    // A unit paused with `systemctl freeze` looks hung, so the agents may have voted to repair it. The executor's last
    // check must have aborted any such repair.
    assert!(node.history().iter().all(|entry| entry["outcome"] == "aborted"), "{:?}", node.history());
    // Now cause a real hang, which the committee must repair.
    node.signal("zeta-vera.service", "STOP");
    node.await_replaced("zeta-vera.service", &vera);
    Ok(())
}

/// Two events look like an operator's stop, except in the unit's `Job` property: a `try-restart` of a failed unit, and a
/// service that sends `STOPPING=1` itself.
fn neither_stopping_nor_try_restart_counts_as_the_operators_stop(stage: &'static Stage) -> Result<(), Unavailable> {
    let leaving = "[Service]\nType=notify\nNotifyAccess=all\nExecStart=/bin/sh -c 'systemd-notify --ready; \
                   while ! test -e /run/leave; do sleep 0.1; done; systemd-notify STOPPING=1; sleep 0.2; exit 1'\n";
    let config = Config::acting().service("leaving", leaving, "").service("tried", SLEEPER, "");
    let node = Node::healthy_with(stage, &config)?;
    node.ask(&["zeta-bft", "hold", "tried", "--reason", "test"]);
    node.signal("tried.service", "KILL");
    node.await_until("it failed", || node.unit("tried.service").get("ActiveState") == "failed");
    node.sh("touch /run/leave; systemctl try-restart tried.service; zeta-bft release tried --reason test").expect_ok();
    node.await_until("tried is repaired", || node.unit("tried.service").runs());

    let failing = "leaving: failing: it reported STOPPING=1";
    let is_explained = || node.ask(&["zeta-bft", "explain", "leaving"]).starts_with(failing);
    node.await_until(failing, is_explained);
    node.ask(&["systemctl", "restart", "zeta-bft.target"]);
    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    node.holds_for(WATCH, "leaving stays down", || node.starts("leaving.service") == 1);
    node.await_until("the warden still knows why", is_explained);
    assert_eq!((node.intents("leaving"), node.intents("tried")), (0, 1), "{:?}", node.history());
    Ok(())
}

fn a_stop_of_a_failed_unit_outlives_the_committee_and_dbus(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLEEPER, ""))?;
    node.ask(&["zeta-bft", "hold", "worker", "--reason", "test"]);
    node.signal("worker.service", "KILL");
    node.await_until("it failed", || node.unit("worker.service").get("ActiveState") == "failed");
    node.sh("systemctl stop worker.service; zeta-bft release worker --reason test").expect_ok();
    node.await_state("worker", "operator");

    node.sh(
        "systemctl stop zeta-bft.target zeta-bft-warden && systemctl start zeta-bft.target && systemctl restart dbus",
    )
    .expect_ok();
    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    node.holds_for(WATCH, "it stays down", || node.starts("worker.service") == 1);
    node.await_state("worker", "operator");
    node.await_until("it shows as stopped", || node.quorum().subject("worker")["health"] == "stopped");

    // The stop does not cover the unit's next run.
    node.ask(&["systemctl", "start", "worker.service"]);
    node.await_state("worker", "healthy");
    let old = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    node.await_replaced("worker.service", &old);
    Ok(())
}

/// The subject is configured as `mysql.service`, an alias of `mariadb.service`. Its stop is easy to miss: when a failed
/// unit is stopped, systemd reports only the stop job, and does so under the unit's real name.
fn a_stop_through_an_alias_is_respected(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    let unit = format!("[Install]\nAlias=mysql.service\nWantedBy=multi-user.target\n{SLEEPER}");
    machine.prepare("/etc/systemd/system/mariadb.service", &unit)?;
    let config = Config::acting().with("[subjects.mysql]\nkind = \"unit\"\nunit = \"mysql.service\"\n");
    let node = Node::set_up(machine, &config)?;
    node.sh("systemctl enable --now mariadb.service; \
             systemctl restart zeta-bft-hand.service zeta-bft-warden.service 'zeta-bft-agent@*.service'")
        .expect_ok();
    node.await_state("mysql", "healthy");
    node.ask(&["zeta-bft", "hold", "mysql", "--reason", "test"]);
    node.signal("mysql.service", "KILL");
    node.await_until("it failed", || node.unit("mysql.service").get("ActiveState") == "failed");
    node.sh("systemctl stop mysql.service; zeta-bft release mysql --reason test").expect_ok();
    node.await_state("mysql", "operator");
    node.holds_for(WATCH, "it stays down", || !node.unit("mysql.service").runs());
    assert_eq!(node.intents("mysql"), 0, "{:?}", node.history());
    Ok(())
}

/// A unit that starts slowly, so that each state of its repair lasts long enough to observe.
const SLOW: &str =
    "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/sleep 2\nExecStart=/bin/sleep infinity\n";

fn a_stop_during_an_episode_ends_it(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLOW, "exit0 = \"fault\""))?;
    for state in ["acting", "settling"] {
        node.signal("worker.service", "KILL");
        node.await_state("worker", state);
        node.exec_within(PATIENCE, &["systemctl", "stop", "worker.service"]).expect_ok();
        node.await_state("worker", "operator");
        let intents = node.intents("worker");
        node.holds_for(WATCH, "it stays stopped", || {
            !node.unit("worker.service").runs() && node.intents("worker") == intents
        });
        node.ask(&["systemctl", "start", "worker.service"]);
        node.await_state("worker", "healthy");
    }
    node.verify();
    Ok(())
}

/// How many times the test races a stop against a repair. The stops are spread over the first 60 ms after the kill.
const RACES: u64 = 100;

/// The results of racing `systemctl stop` against repairs.
pub struct RaceResults {
    rounds: u64,
    /// The delay between kill and stop, for each trial in which a repair briefly restarted the stopped unit.
    revived: Vec<String>,
    /// One entry for each `systemctl stop` that was mistaken for a failed repair: the subject's state, and the `detail`
    /// of the last history entry.
    misjudged: Vec<(String, String)>,
    /// The sorted times from the executor's last check until systemd accepted the job, in microseconds.
    windows: Vec<u64>,
    /// The duration of the slowest round of killing and then stopping the unit.
    longest: Duration,
}

impl RaceResults {
    /// Checks the races between a repair and `systemctl stop`. Fails if the repair briefly restarted the stopped unit
    /// in more than `max_revived` races, or if any stop was mistaken for a failed repair.
    #[track_caller]
    pub fn assert_the_operator_won(&self, max_revived: usize) {
        assert!(self.revived.len() <= max_revived, "too many stops were briefly undone: {self}");
        assert!(self.misjudged.is_empty(), "a stop was counted as a repair that failed: {:?}", self.misjudged);
    }
}

impl fmt::Display for RaceResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (median, most) = match &self.windows[..] {
            [] => (0, 0),
            [.., most] => (self.windows[self.windows.len() / 2], *most),
        };
        write!(
            f,
            "a stop raced {} repairs: {} times the unit ran again after stop had returned, and was stopped again: {:?}; from \
             the last check until systemd accepted the job: median {median} us, at most {most} us of {} jobs; a kill and its stop \
             took at most {:?}",
            self.rounds,
            self.revived.len(),
            self.revived,
            self.windows.len(),
            self.longest,
        )
    }
}

/// Races an operator's stop against a repair, `rounds` times: kills `worker.service`, and runs `systemctl stop` on it 0
/// to 60 ms later. The caller must configure the subject with `exit0 = "fault"`.
pub fn race(node: &Node, rounds: u64) -> RaceResults {
    // Run `kill` and `systemctl stop` from one shell, so that the test's own latency does not add to the delay between
    // them.
    let race = "pid=$(systemctl show -P MainPID worker.service); kill -9 $pid; sleep $1; systemctl stop worker.service; \
                wc -l </run/starts/worker.service";
    let mut revived = Vec::new();
    let mut misjudged = Vec::new();
    let mut longest = Duration::ZERO;

    for round in 0..rounds {
        let delay = format!("0.{:03}", round * 60 / rounds);
        let began = clock::now();
        let starts: usize =
            node.exec(&["sh", "-c", race, "sh", &delay]).expect_ok().parse().expect("a number of starts");
        longest = longest.max(clock::now().saturating_since(began));

        // Wait for any repair in flight to finish.
        let mut state = String::new();
        node.await_until("the episode is over", || {
            state = node.state("worker");
            ["operator", "healthy", "held", "unconfirmed"].contains(&&*state)
        });
        if ["held", "unconfirmed"].contains(&&*state) {
            let last = node.history().pop().map(|entry| entry["detail"].to_string());
            misjudged.push((state.clone(), last.unwrap_or_default()));
            node.exec(&["zeta-bft", "release", "worker", "--reason", "the race goes on"]);
        }

        // Watch for a late repair. The votes are already cast, so such a repair would start within 300 ms.
        await_true(Duration::from_millis(300), || node.starts("worker.service") > starts);
        if node.starts("worker.service") > starts {
            revived.push(delay);
            // The stop arrived between the executor's last check and its restart job. The executor must then stop the
            // unit again.
            node.await_until("it is stopped again", || !node.unit("worker.service").runs());
            node.await_state("worker", "operator");
        }

        node.exec(&["systemctl", "reset-failed"]);
        node.ask(&["systemctl", "start", "worker.service"]);
        node.await_state("worker", "healthy");
    }

    let mut windows = node.windows();
    windows.sort_unstable();
    RaceResults { rounds, revived, misjudged, windows, longest }
}

fn a_stop_that_races_a_repair_leaves_the_unit_stopped(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, "exit0 = \"fault\""))?;
    let raced = race(&node, RACES);
    println!("{raced}");
    assert!(!raced.windows.is_empty(), "the executor logged no `window_us`");
    // If the operator's stop lands between the executor's last check and its restart job, the unit briefly starts
    // again. Tolerate that up to 20 times, because this window of a few milliseconds grows on a busy machine.
    raced.assert_the_operator_won(20);
    node.verify();
    Ok(())
}

fn a_hold_survives_a_crash_of_the_warden(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLEEPER, ""))?;
    node.ask(&["zeta-bft", "hold", "worker", "--for", "1h", "--reason", "upgrade"]);
    let warden = node.unit("zeta-bft-warden.service");
    node.signal("zeta-bft-warden.service", "KILL");
    node.await_replaced("zeta-bft-warden.service", &warden);
    node.await_until("the committee is back", || node.quorum().view["vendors_live"] == 3);
    node.signal("worker.service", "KILL");
    node.await_state("worker", "held");
    node.holds_for(WATCH, "it is left alone", || !node.unit("worker.service").runs());
    assert_eq!(node.intents("worker"), 0);
    node.ask(&["zeta-bft", "release", "worker", "--reason", "done"]);
    node.await_until("it runs again", || node.unit("worker.service").runs());
    assert_eq!(node.intents("worker"), 1);
    Ok(())
}

/// systemd sends no signal for the subject when it loads a unit that depends on it.
fn a_restart_does_not_start_a_held_unit_through_a_dependant_that_was_loaded_later(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let slow_to_restart = format!("{SLEEPER}Restart=always\nRestartSec=1h\n");
    let config = Config::acting().service("db", &slow_to_restart, "").service("backup", SLEEPER, "");
    let node = Node::healthy_with(stage, &config)?;
    node.sh("set -e; systemd-run --unit app -p PartOf=db.service -p Wants=backup.service sleep infinity
        zeta-bft hold backup --reason test; systemctl stop backup.service")
        .expect_ok();

    node.signal("db.service", "KILL");
    let is_refused = || node.receipts_of("db").iter().any(|receipt| receipt.detail.contains("backup.service"));
    let is_held_back = || node.exec(&["zeta-bft", "status"]).out.contains("backup.service");
    node.await_until("the repair names the held unit", || is_refused() || is_held_back());
    node.holds_for(WATCH, "the held unit stays down", || !node.unit("backup.service").runs());
    Ok(())
}
