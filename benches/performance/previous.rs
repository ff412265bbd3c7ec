//! Compares this build with an earlier one, which `ZETA_BFT_PREVIOUS` names.

use crate::driver::Trial;
use crate::local::Committee;
use crate::table::{Table, median};
use crate::{idle, systemd};
use testkit::system::lab::Unavailable;
use testkit::system::stage::Stage;

/// The two nodes take turns this many times, so that a change in the machine's speed affects both.
const TURNS: usize = 2;
const KILLS_PER_TURN: usize = 15;
const STOPS_PER_TURN: usize = 8;
const BASELINE: &str = "the earlier build";

pub fn measure(table: &mut Table) -> Result<(), Unavailable> {
    let earlier = std::env::var("ZETA_BFT_PREVIOUS")
        .map_err(|_| Unavailable("ZETA_BFT_PREVIOUS names no earlier build".to_owned()))?;
    idle_cost(&earlier, table)?;

    let stages = [Stage::of_build(testkit::program().to_owned())?, Stage::of_build(earlier)?];
    let result = repair_times(stages, table);
    for stage in stages {
        stage.lab.close();
    }
    result
}

fn idle_cost(earlier: &str, table: &mut Table) -> Result<(), Unavailable> {
    let new = Committee::start(3, "")?;
    let old = Committee::of_build(earlier, "act", 3, "")?;

    let [new, old] = idle::side_by_side([&new, &old]);
    table.ratio("Idle CPU, 3 members", "%", new.cpu, (BASELINE, old.cpu), None);
    table.ratio("Idle memory (Pss), 3 members", "MiB", new.memory, (BASELINE, old.memory), None);
    Ok(())
}

fn repair_times([new, old]: [&'static Stage; 2], table: &mut Table) -> Result<(), Unavailable> {
    let nodes = [systemd::set_up(new)?, systemd::set_up(old)?];
    let mut trials = [Vec::new(), Vec::new()];
    for _ in 0..TURNS {
        for (node, trials) in nodes.iter().zip(&mut trials) {
            trials.extend(systemd::drive(node, KILLS_PER_TURN, STOPS_PER_TURN));
        }
    }

    for (fault, what) in [("kill", "Kill to new wrapper, systemd"), ("stop", "Hang to new wrapper, systemd")] {
        let time = |trials: &[Trial]| median(trials.iter().filter(|it| it.is(fault, "wrapper")).map(Trial::total_ms));
        table.ratio(what, "ms", time(&trials[0]), (BASELINE, time(&trials[1])), None);
    }
    Ok(())
}
