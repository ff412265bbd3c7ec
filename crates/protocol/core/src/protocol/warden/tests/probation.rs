//! Tests how the steps of a service without a probe are judged.

use super::bench::*;
use super::lasting::{starts, stays_crashed, with_defaults};
use super::*;
use zeta_bft_outages::RepairResult::{self, DidNotHelp, Helped, Unknown};

/// A service with two steps, which has just started.
fn unprobed() -> Bench {
    let mut bench = with_defaults(|tunnel| tunnel.rules.has_probe = false);
    bench.on_act = starts;
    bench.start("tunnel");
    bench
}

/// Lets each run crash after this many seconds, and waits for the next.
fn crash_after(bench: &mut Bench, runs: &[u32]) {
    for seconds in runs {
        bench.pass(*seconds * S);
        bench.kill("tunnel");
        stays_crashed(bench, "tunnel", 20 * S, S);
    }
}

fn steps(bench: &Bench) -> Vec<u32> {
    bench.receipts(ReceiptKind::Intent).iter().map(|intent| intent.rung.0).collect()
}

fn results(bench: &Bench) -> Vec<RepairResult> {
    bench.outages.record().subjects["tunnel"].repairs.iter().map(|repair| repair.result).collect()
}

#[test]
fn a_service_that_crashes_soon_after_each_start_gets_every_step_and_then_a_page() {
    for runs in [[8, 8, 8], [200, 8, 8], [30, 35, 28]] {
        let mut bench = unprobed();
        crash_after(&mut bench, &runs);

        assert_eq!((steps(&bench), results(&bench)), (vec![0, 1], vec![DidNotHelp; 2]), "{runs:?}");
        assert_eq!(bench.pages, ["ladder_spent"], "{runs:?}");
    }
}

#[test]
fn a_step_has_helped_once_the_service_has_recovered_and_outlasted_a_short_run() {
    for (earlier_run, needed) in [(2, 10), (30, 60), (200, 10)] {
        let mut bench = unprobed();
        crash_after(&mut bench, &[earlier_run]);

        bench.pass((needed - 1) * S);
        assert_eq!((bench.state("tunnel"), results(&bench)), (StateName::Healthy, vec![Unknown]), "{earlier_run}");
        crash_after(&mut bench, &[2]);
        assert_eq!((steps(&bench), results(&bench)), (vec![0, 0], vec![Helped, Unknown]), "{earlier_run}");
    }
}

#[test]
fn a_restart_by_the_operator_leaves_the_step_unjudged() {
    let mut bench = unprobed();
    crash_after(&mut bench, &[30]);
    bench.pass(20 * S);

    bench.start("tunnel");
    crash_after(&mut bench, &[15]);
    assert_eq!((steps(&bench), results(&bench)), (vec![0, 0], vec![Unknown; 2]));
}

#[test]
fn the_ladder_starts_over_once_the_operator_has_fixed_what_a_step_did_not() {
    let mut bench = unprobed();
    crash_after(&mut bench, &[8]);
    bench.pass(8 * S);
    bench.kill("tunnel");

    bench.start("tunnel");
    crash_after(&mut bench, &[15]);
    assert_eq!((steps(&bench), results(&bench)), (vec![0, 0], vec![DidNotHelp, Unknown]));
}
