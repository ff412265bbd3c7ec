//! Measures repair time in committees of 3 and 7 members under `up`, and checks that a healthy committee of 16 makes no
//! repair.

use crate::idle::{SETTLE, WINDOW};
use crate::local::{Committee, PATIENCE, pss_mib, rest_before_hang, signal, usage};
use crate::table::{Table, median};
use rustix::process::Signal;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use zeta_bft_host::clock;

/// The pause before each kill, and between the kill and the first query, so that measuring does not slow the repair.
const HANDS_OFF: Duration = Duration::from_millis(150);

pub fn measure(table: &mut Table) -> Result<(), Unavailable> {
    let kills = crate::trials("ZETA_BFT_KILLS", 50);
    let three = repair_ms(table, 3, kills)?;
    let seven = repair_ms(table, 7, kills)?;
    table.ratio("Kill to new process under `up`, 7 members", "ms", seven, ("3 members", three), None);
    table.millis("Kill to new process under `up`, 3 members", three, 50.0);
    table.millis("Hang to new process under `up`, 3 members", hang_ms()?, 2700.0);

    let largest = Committee::start(16, "")?;
    std::thread::sleep(SETTLE);
    let [used] = usage([&largest.daemons()], WINDOW);
    let health = if largest.run(&["quorum"]).0 == Some(0) { "healthy" } else { "not healthy" };
    let (code, history) = largest.run(&["history", "--json"]);
    assert_eq!(code, Some(0), "`history` failed");
    let actions = history.lines().count();
    table.cost("Idle CPU of 16 members", "%", used.cpu, Some(3.0));
    table.cost("Idle memory (Pss) of 16 members", "MiB", used.memory, None);
    table.plain("16 members under `up`, meanwhile", &format!("{health}, {actions} receipts"), "healthy, 0 receipts");
    Ok(())
}

/// Returns the median time from killing a wrapper until `up` has restarted it. Also adds a row to `table` that compares
/// memory use before and after the kills.
fn repair_ms(table: &mut Table, members: usize, kills: usize) -> Result<f64, Unavailable> {
    let committee = Committee::start(members, "")?;
    let trial = |n: usize| replacement_ms(&committee, &format!("p{}", n % members), Signal::KILL);
    let before = pss_mib(&committee.daemons());
    let time = median((0..kills).map(trial));
    let what = format!("Memory of {members} members after {kills} repairs");
    table.ratio(&what, "MiB", pss_mib(&committee.daemons()), ("before", before), (members == 7).then_some(1.2));
    Ok(time)
}

/// The median time from stopping a wrapper until `up` has replaced it.
fn hang_ms() -> Result<f64, Unavailable> {
    let committee = Committee::start(3, "")?;
    let trial = |n: usize| replacement_ms(&committee, &format!("p{}", n % 3), Signal::STOP);
    Ok(median((0..crate::trials("ZETA_BFT_STOPS", 15)).map(trial)))
}

fn replacement_ms(committee: &Committee, subject: &str, fault: Signal) -> f64 {
    committee.await_healthy();
    if fault == Signal::STOP {
        rest_before_hang();
    } else {
        std::thread::sleep(HANDS_OFF);
    }

    let pid = committee.unit(subject).main_pid.expect("a healthy wrapper runs");
    let sent = clock::now();
    signal(pid, fault);
    std::thread::sleep(HANDS_OFF);

    let started = || committee.unit(subject).active_since.filter(|since| *since > sent);
    assert!(await_true(PATIENCE, || started().is_some()), "{subject} was not restarted");
    started().expect("it just ran").saturating_since(sent).as_secs_f64() * 1000.0
}
