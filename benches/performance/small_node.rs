//! Measures what the manual's timings for a small node save at idle, and what they cost after a hang.

use crate::idle::{SETTLE, WINDOW, serf_members, start_serf};
use crate::local::{Committee, PATIENCE, Process, signal, usage};
use crate::scale::replacement_ms;
use crate::table::{Table, median};
use rustix::process::Signal;
use testkit::committee::small_node_timings;
use testkit::system::lab::{Unavailable, await_true};
use zeta_bft_host::clock;

pub fn measure(table: &mut Table) -> Result<(), Unavailable> {
    let serf = start_serf()?;
    let small = Committee::start(3, &small_node_timings())?;
    let usual = Committee::start(3, "")?;

    std::thread::sleep(SETTLE);
    let serf_pids: Vec<u32> = serf.iter().map(Process::pid).collect();
    let [of_small, of_usual, of_serf] = usage([&small.daemons(), &usual.daemons(), &serf_pids], WINDOW);

    let stops = crate::trials("ZETA_BFT_STOPS", 9);
    let serf_ms = median((0..stops).map(|_| detection_ms(&serf[2])));
    for (timings, committee, used) in [("a small node", &small, of_small), ("the defaults", &usual, of_usual)] {
        table.ratio(&format!("Idle CPU with {timings}"), "%", used.cpu, ("3 serf agents", of_serf.cpu), None);

        let hang_ms = median((0..stops).map(|n| replacement_ms(committee, &format!("p{}", n % 3), Signal::STOP)));
        table.ratio(&format!("Hang to new process with {timings}"), "ms", hang_ms, ("serf notices", serf_ms), None);
    }
    Ok(())
}

/// The time from stopping a serf agent until another lists it as failed.
fn detection_ms(agent: &Process) -> f64 {
    let sent = clock::now();
    signal(agent.pid(), Signal::STOP);
    let has_failed = await_true(PATIENCE, || serf_members("failed") == 1);
    let time = clock::now().saturating_since(sent);

    signal(agent.pid(), Signal::CONT);
    assert!(has_failed, "serf did not notice the hang");
    assert!(await_true(PATIENCE * 2, || serf_members("alive") == 3), "the serf agent did not rejoin");
    time.as_secs_f64() * 1000.0
}
