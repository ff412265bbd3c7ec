//! Tests the pace of retries, and of the steps of a new outage.

use super::bench::*;
use super::lasting::{crashes_again, spend_ladder, starts, stays_crashed, with_defaults, with_hard_cap, with_tunnel};
use super::*;

const MIN: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The seconds from each repair to the next.
fn gaps(bench: &Bench) -> Vec<u64> {
    let intents = bench.receipts(ReceiptKind::Intent);
    intents.windows(2).map(|it| it[1].at.saturating_since(it[0].at).as_secs()).collect()
}

/// The whole minutes before each retry.
fn retry_gaps(bench: &Bench) -> Vec<u64> {
    let intents = bench.receipts(ReceiptKind::Intent);
    let gaps = gaps(bench).into_iter().zip(&intents[1..]);
    gaps.filter(|(_, intent)| intent.detail == "retry").map(|(seconds, _)| seconds / 60).collect()
}

/// Lets `time` pass, while two agents report UP.
fn works(bench: &mut Bench, time: Duration) {
    let until = bench.now + time;
    while bench.now < until {
        bench.tick(S);
        ["lior", "vera"].iter().for_each(|voter| bench.heartbeat(voter, &[]));
    }
}

#[test]
fn retries_that_spend_a_written_limit_keep_the_long_intervals() {
    let hard_cap = with_hard_cap(|tunnel| tunnel.budget.capacity = 12);
    let node_limit =
        Bench::with_limits(with_tunnel(|_| {}), RecoveredJournal::default(), |it| it.node_per_day = Some(30));

    for mut bench in [hard_cap, node_limit] {
        bench.on_act = crashes_again;
        spend_ladder(&mut bench, "tunnel");
        stays_crashed(&mut bench, "tunnel", 101 * MIN, MIN);
        assert_eq!(retry_gaps(&bench), [1, 3, 9, 27, 60]);
    }
}

#[test]
fn a_running_service_keeps_the_long_intervals() {
    let mut bench = with_defaults(|tunnel| tunnel.rules = crate::fixture::EAGER_RULES);
    bench.on_act = starts;
    for _ in 0..45 * 30 {
        bench.tick(2 * S);
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[("tunnel", FaultClass::Broken)]);
        }
        if matches!(bench.state("tunnel"), StateName::Suspect | StateName::Challenged) {
            ["lior", "vera"].repeat(2).iter().for_each(|voter| bench.vote(voter, "tunnel", FaultClass::Broken));
        }
    }
    assert_eq!(retry_gaps(&bench)[1..], [3, 9, 27]);
}

#[test]
fn a_service_that_dies_20_s_after_every_start_is_retried_every_five_minutes_until_it_has_worked_for_ten() {
    let mut bench = with_defaults(|tunnel| tunnel.budget.per_day = 2);
    bench.on_act = starts;
    let mut lives_for = |time| {
        works(&mut bench, time);
        bench.kill("tunnel");
        stays_crashed(&mut bench, "tunnel", 10 * MIN, 5 * S);
        retry_gaps(&bench)
    };

    let gaps = (0..7).map(|_| lives_for(20 * S)).last().unwrap();
    assert_eq!(gaps, [1, 2, 4, 5, 5]);
    assert_eq!(lives_for(9 * MIN).last(), Some(&(9 + 5)));
    assert_eq!(lives_for(11 * MIN).last(), Some(&(11 + 1)));
}

#[test]
fn a_day_of_retries_sends_only_the_reminders_and_stays_within_the_limit() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 7 * MIN, MIN);
    stays_crashed(&mut bench, "tunnel", 23 * HOUR + 50 * MIN, 5 * MIN);

    assert_eq!(bench.acts.len(), 3 + 286);
    assert_eq!(bench.pages, ["ladder_spent"; 6]);
    assert!(!bench.paged().needs_person());
}

/// Also prints the journal's growth, which docs/measurements.md states.
#[test]
fn seven_failing_services_are_each_retried_twelve_times_an_hour() {
    let names = ["db", "cache", "queue", "proxy", "shop", "mail", "worker"];
    let mut policy = with_tunnel(|_| {});
    let service = policy.subjects[&subject("tunnel")].clone();
    policy.subjects.extend(names.map(|name| (subject(name), service.clone())));
    let mut bench = Bench::with_default_budgets(policy);
    bench.on_act = crashes_again;
    names.iter().for_each(|name| spend_ladder(&mut bench, name));

    let mut fail_for_an_hour = || {
        for _ in 0..60 {
            bench.tick(MIN);
            for name in names {
                for voter in ["lior", "vera"] {
                    bench.heartbeat(voter, &names.map(|name| (name, FaultClass::Crash)));
                }
                if bench.state(name) != StateName::Held {
                    ["lior", "vera"].iter().for_each(|voter| bench.vote(voter, name, FaultClass::Crash));
                }
            }
        }
        (bench.acts.len(), bench.records.len(), bench.journal_bytes)
    };
    let (retries_before, records_before, bytes_before) = fail_for_an_hour();
    let (retries, records, bytes) = fail_for_an_hour();

    assert_eq!(retries - retries_before, 7 * 12);
    println!("an hour adds {} records with {} bytes", records - records_before, bytes - bytes_before);
}

#[test]
fn a_restarted_warden_takes_the_days_retries_from_the_ledger_without_any_receipt() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 2 * HOUR, 5 * MIN);

    let tunnel = subject("tunnel");
    let recovered = RecoveredJournal {
        ledgers: bench.ledgers(),
        retries_today: bench.stored_retries.clone(),
        ..RecoveredJournal::default()
    };
    let warden = Bench::with_limits(with_tunnel(|_| {}), recovered, |_| {}).warden;

    let ledger = &warden.subject(&tunnel).ledger;
    let now = warden.kernel.total_uptime();
    assert_eq!((ledger.spent_today(now), ledger.steps_today(now)), (26, 2));
}

#[test]
fn each_outage_starts_with_the_first_cool_down_except_under_a_hard_cap() {
    let hard_cap = with_hard_cap(|tunnel| tunnel.budget.capacity = 12);
    let cases = [(with_defaults(|_| {}), [(1, 10); 3]), (hard_cap, [(1, 10), (1, 40), (10, 160)])];

    for (mut bench, expected) in cases {
        let outages = expected.map(|_| {
            let killed = bench.now;
            bench.acts.clear();
            bench.kill("tunnel");
            while bench.acts.len() < 2 {
                stays_crashed(&mut bench, "tunnel", S, S);
            }
            let intents = bench.receipts(ReceiptKind::Intent);
            let first_wait = intents[intents.len() - 2].at.saturating_since(killed).as_secs();

            stays_crashed(&mut bench, "tunnel", 10 * S, S);
            bench.start("tunnel");
            works(&mut bench, MIN);
            (first_wait, *gaps(&bench).last().unwrap())
        });
        assert_eq!(outages, expected);
    }
}
