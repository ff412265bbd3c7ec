//! Simulates a month of vendor outages, with and without failover, and measures how long the guard posts have a working
//! persona. The method is in benches/README.md.
//!
//! `cargo test --lib simulated_month -- --ignored --nocapture` prints the figures.

use super::properties::Dice;
use super::world::{MEMBERS, MINUTE, SECOND, START, World, catalogue, lines, plan};
use crate::scheduler::Scheduler;
use std::ops::Range;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_harness::{TickClassification, reading};

const SEED: u64 = 1;
const HOUR: u64 = 60 * MINUTE;
const MONTH: u64 = 30 * 24 * HOUR;
const INTERVAL: u64 = MINUTE;
const FAILED_TICK: u64 = 5 * SECOND;
/// Time added to each failed tick, to model how long a real post may take to start the next tick.
const REACTION: u64 = SECOND;

struct Outage {
    line: &'static str,
    during: Range<u64>,
    reading: TickClassification,
}

/// Generates each vendor's faults: 8 outages of 10 to 180 minutes, 4 exhausted quotas of 1 to 5 hours with a reset
/// time, and one login that stays expired for 8 hours.
fn outages(dice: &mut Dice) -> Vec<Outage> {
    let kinds = [(8, Reason::VendorDown, 10, 180), (4, Reason::Quota, 60, 300), (1, Reason::Auth, 480, 480)];
    let mut outages = Vec::new();
    for (_, line, _) in MEMBERS {
        for (_, reason, shortest, longest) in kinds.iter().flat_map(|kind| std::iter::repeat_n(*kind, kind.0)) {
            let start = START + dice.below(MONTH / SECOND) * SECOND;
            let end = start + (shortest + dice.below(longest - shortest + 1)) * MINUTE;
            let resume_at = (reason == Reason::Quota).then_some(end / SECOND);
            outages.push(Outage {
                line,
                during: start..end,
                reading: TickClassification { resume_at, ..reading::environment(reason) },
            });
        }
    }
    outages
}

/// The simulation's results. Times are milliseconds summed over the three posts, and count only while at least one
/// vendor was available.
#[derive(Debug, Default)]
struct Totals {
    available: u64,
    /// Time in which a post had no working persona. Each gap starts with a failed tick, and ends when the persona is
    /// assigned to a vendor on which its tick succeeds.
    unstaffed: u64,
    /// Time that a persona with a due tick waited for a wrapper that was running another persona's tick.
    queued: u64,
    successful_ticks: usize,
}

fn simulate(scheduled: bool) -> Totals {
    let mut dice = Dice::new(SEED);
    let outages = outages(&mut dice);
    let outage = |line: &str, now| outages.iter().find(|outage| outage.line == line && outage.during.contains(&now));

    let all_lines = |first: usize| lines(&[0, 1, 2].map(|offset| MEMBERS[(first + offset) % 3].1));
    let wanted: Vec<_> = (0..3).filter(|_| scheduled).map(|index| (MEMBERS[index].0, all_lines(index))).collect();
    let mut world = World::new(plan(&catalogue(), &wanted));

    let mut totals = Totals::default();
    // For each persona: when its ticks began to fail, and how long it has since waited for a busy wrapper. Both times
    // count only periods in which a vendor was available.
    let mut gaps: [Option<(u64, u64)>; 3] = [None; 3];

    while world.facts.now_ms < START + MONTH {
        let now = world.facts.now_ms;
        world.step(&mut |claim, now| match outage(&claim.placement.model_line, now) {
            Some(outage) => (FAILED_TICK + REACTION, outage.reading),
            None => ((10 + dice.below(41)) * SECOND, reading::GOOD),
        });

        for tick in world.log.iter().rev().take_while(|tick| tick.began == now) {
            let gap = &mut gaps[tick.claim.post as usize - 1];
            if tick.reading.fault.is_some() {
                // The tick failed, so start or continue this persona's gap in service. Reset `queued` to 0: time spent
                // waiting for a busy wrapper is deducted from the gap only if the tick then succeeds.
                *gap = Some((gap.map_or(totals.available / 3, |(since, _)| since), 0));
            } else if let Some((since, queued)) = gap.take() {
                totals.unstaffed += totals.available / 3 - since - queued;
            }
        }

        let personas = world.state.personas.values();
        let timers =
            personas.flat_map(|entry| entry.cooldowns.iter().map(|cooldown| cooldown.until).chain([entry.due]));
        let edges = outages.iter().flat_map(|outage| [outage.during.start, outage.during.end]);
        let events = timers.chain(edges).chain(world.running.iter().map(|tick| tick.ends));
        let next = events.filter(|at| *at > now).min().unwrap_or(now + INTERVAL);

        if MEMBERS.iter().any(|member| outage(member.1, now).is_none()) {
            totals.available += 3 * (next - now);
            let scheduler = Scheduler { plan: &world.plan, facts: &world.facts };
            for (post, entry) in (1..).zip(world.state.personas.values()) {
                if entry.running.is_none() && entry.due <= now && scheduler.next_tick_due(&world.state, post).is_some()
                {
                    totals.queued += next - now;
                    gaps[post as usize - 1].iter_mut().for_each(|(_, queued)| *queued += next - now);
                }
            }
        }
        world.facts.now_ms = next;
    }

    totals.unstaffed += gaps.iter().flatten().map(|(since, _)| totals.available / 3 - since).sum::<u64>();
    totals.successful_ticks = world.log.iter().filter(|tick| tick.reading.fault.is_none()).count();
    totals
}

#[test]
#[ignore = "a benchmark that takes half a minute"]
fn over_a_simulated_month_failover_keeps_posts_working_whenever_a_vendor_is_available() {
    println!("seed {SEED}; shares of the time in which an accepted vendor was available");
    let [fixed, scheduled] = [("static", false), ("scheduled", true)].map(|(name, scheduled)| {
        let Totals { available, unstaffed, queued, successful_ticks } = simulate(scheduled);
        let percent = |time: u64| 100.0 * time as f64 / available as f64;
        let staffed = percent(available - unstaffed);
        let queued = percent(queued);
        println!(
            "{name:9}  staffed {staffed:.3} %  of which queued {queued:.3} %  successful ticks {successful_ticks}"
        );
        staffed
    });
    assert!(scheduled >= 99.9 && fixed < 99.0, "scheduled {scheduled}, static {fixed}");
}
