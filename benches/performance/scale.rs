//! Measures repair time in committees of 3 and 7 members under `up`, and checks that a healthy committee of 16 makes no
//! repair.

use crate::lab::{Unavailable, await_true};
use crate::local::{Committee, PATIENCE, pss_mib, signal, usage};
use crate::table::{Table, median};
use rustix::process::Signal;
use std::time::Duration;
use zeta_bft::clock;

/// The pause before each kill, and between the kill and the first query, so that measuring does not slow the repair.
const HANDS_OFF: Duration = Duration::from_millis(150);

pub fn measure(table: &mut Table) -> Result<(), Unavailable> {
    let kills = crate::trials("ZETA_BFT_KILLS", 50);
    let three = repair_ms(table, 3, kills)?;
    let seven = repair_ms(table, 7, kills)?;
    table.ratio("Kill to new process under `up`, 7 members", "ms", seven, ("3 members", three), None);

    let largest = Committee::start(16, "")?;
    let [used] = usage([&largest.daemons()], Duration::from_secs(30));
    let health = if largest.run(&["quorum"]).0 == Some(0) { "healthy" } else { "not healthy" };
    let (code, history) = largest.run(&["history", "--json"]);
    assert_eq!(code, Some(0), "`history` failed");
    let actions = history.lines().count();
    println!("16 members: {:.2} % of a core, {:.1} MiB", used.cpu, used.memory);
    table.plain("16 members under `up` for 30 s", &format!("{health}, {actions} receipts"), "healthy, 0 receipts");
    Ok(())
}

/// Returns the median time from killing a wrapper until `up` has restarted it. Also adds a row to `table` that compares
/// memory use before and after the kills.
fn repair_ms(table: &mut Table, members: usize, kills: usize) -> Result<f64, Unavailable> {
    let committee = Committee::start(members, "")?;
    let trial = |n: usize| {
        let subject = format!("p{}", n % members);
        committee.await_healthy();
        std::thread::sleep(HANDS_OFF);
        let pid = committee.unit(&subject).main_pid.expect("a healthy wrapper runs");
        let killed = clock::now();
        signal(pid, Signal::KILL);
        std::thread::sleep(HANDS_OFF);
        let started = || committee.unit(&subject).active_since.filter(|since| *since > killed);
        assert!(await_true(PATIENCE, || started().is_some()), "{subject} was not restarted");
        started().expect("it just ran").saturating_since(killed).as_secs_f64() * 1000.0
    };
    let before = pss_mib(&committee.daemons());
    let time = median((0..kills).map(trial));
    let what = format!("Memory of {members} members after {kills} repairs");
    table.ratio(&what, "MiB", pss_mib(&committee.daemons()), ("before", before), (members == 7).then_some(1.2));
    Ok(time)
}
