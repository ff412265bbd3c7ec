//! Tests advice by following it. The operator reads only the [text of a page](page), and holds zeta-bft to it:
//!
//! * **A1** "Wait" comes with a time.
//! * **A2** If a page gives a time for a repair, one starts by then, unless the fault has changed.
//! * **A3** If a page says that `release` or `approve` allows a repair, that command starts one.
//!
//! Every page is read, and also the page that would be sent at any other moment, because `status` shows the same.
//! `ZETA_BFT_ADVICE_SEEDS=200` sets the number of seeds, and `ZETA_BFT_SEED=123` runs one and prints its pages.

mod k3s;
pub mod page;

use crate::number;
use crate::outcomes::node::{plan, restarting};
use crate::schedule::{Plan, foreign, k3s, wrapper};
use crate::systemd::Cause;
use crate::world::World;
use page::{Advice, Speed};
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::policy::{Consent, Mode};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::facts::Fault;

const SEEDS: u64 = if cfg!(debug_assertions) { 6 } else { 60 };
const LENGTH: Duration = Duration::from_mins(12);
const READ_EVERY: Duration = Duration::from_secs(3);
/// The time from a repair's due time to its start: votes, and a challenge with a probe or a tick.
const LEAD: Duration = Duration::from_secs(45);

/// A repair that a page has promised.
struct Promise {
    rule: &'static str,
    by: Duration,
    fault: Option<Fault>,
    text: String,
}

struct Run {
    world: World,
    rng: Rng,
    subject: SubjectName,
    promises: Vec<Promise>,
    /// The rules whose promise a repair has kept.
    kept: BTreeSet<&'static str>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let exits = Cause::Exits { after: Duration::from_millis(50) };
        let faults = [
            (foreign(), exits),
            (foreign(), Cause::Exits { after: Duration::from_secs(20) }),
            (foreign(), Cause::Hangs { after: Duration::from_secs(25) }),
            (wrapper(0), Cause::Hangs { after: Duration::from_secs(3) }),
            (wrapper(0), exits),
            (restarting(), exits),
            (k3s(), exits),
        ];
        let (subject, cause) = faults[seed as usize % faults.len()].clone();

        let mut plan = Plan { probed: vec![k3s(), foreign()], ..plan(seed, Mode::Act) };
        if seed % 3 == 2 {
            let ladder = &mut plan.policy.subjects.get_mut(&subject).expect("it is configured").ladder;
            ladder[0].consent = Consent::QuorumAndOperator;
        }
        if seed % 10 == 8 {
            plan.default_limits = false;
            plan.policy.node_per_day = Some(3);
        }

        let mut world = World::new(seed, plan);
        world.run_for(Duration::from_secs(90));
        world.add_cause(&subject, cause);
        Self { world, rng: Rng::new(!seed), subject, promises: Vec::new(), kept: BTreeSet::new() }
    }

    fn fault(&self) -> Option<Fault> {
        self.world.core()?.facts().subject(self.subject.as_str())?.fault
    }

    fn read(&mut self) -> Result<(), String> {
        let world = &self.world;
        let warden = world.core().expect("no fault ends the warden");
        let node = page::Node { roster: &world.roster, policy: &world.plan.policy, unix_ms: world.wall_ms() };
        let Some(text) = node.page(&warden.view(world.boottime()), warden.facts(), &self.subject) else {
            return Ok(());
        };
        if number("ZETA_BFT_SEED").is_some() {
            println!("{:.0?}: {text}", world.elapsed());
        }

        let Advice { repair_in, order } = Advice::read(&text)?;
        if let Some(time) = repair_in {
            self.expect("A2", time, &text);
        }

        let is_paged = self.world.pager.open(&self.subject).next().is_some();
        if let Some((order, speed)) = order.filter(|_| is_paged && self.rng.chance(4)) {
            let longest_cool_down = self.world.plan.policy.timing.cool_down_max;
            let time = match speed {
                Speed::AtOnce => Duration::ZERO,
                Speed::Sooner => repair_in.unwrap_or_default().saturating_sub(LEAD),
                Speed::Unstated => longest_cool_down,
            };
            self.world.order(order);
            self.expect("A3", time, &text);
        }
        Ok(())
    }

    fn expect(&mut self, rule: &'static str, time: Duration, text: &str) {
        let now = self.world.elapsed();
        let text = format!("at {now:.0?}: {text}");
        self.promises.push(Promise { rule, by: now + time + LEAD, fault: self.fault(), text });
    }

    fn wait(&mut self) -> Result<(), String> {
        let restarts = |run: &Self| run.world.systemd.unit(&run.subject).state.restarts;
        let restarts_before = restarts(self);
        self.world.run_for(READ_EVERY);

        if std::mem::take(&mut self.world.repairs).iter().any(|repair| repair.subject == self.subject) {
            self.kept.extend(self.promises.drain(..).map(|promise| promise.rule));
        }

        // A start by systemd ends the fault too, although the next run fails in the same way.
        let fault = self.fault().filter(|_| restarts(self) == restarts_before);
        self.promises.retain(|promise| promise.fault == fault);

        match self.promises.iter().find(|promise| promise.by < self.world.elapsed()) {
            Some(Promise { rule, by, text, .. }) => Err(format!("{rule}: no repair by {by:.0?}, although {text}")),
            None => self.world.checker.violation.clone().map_or(Ok(()), Err),
        }
    }

    fn follow(&mut self) -> Result<(), String> {
        while self.world.elapsed() < LENGTH {
            self.wait()?;
            self.read()?;
        }
        Ok(())
    }
}

#[test]
fn a_repair_starts_as_the_page_says() {
    let count = number("ZETA_BFT_ADVICE_SEEDS").unwrap_or(SEEDS);
    let seeds = number("ZETA_BFT_SEED").map_or(0..count, |seed| seed..seed + 1);
    let mut failures = Vec::new();
    let mut kept = BTreeSet::new();

    for seed in seeds.clone() {
        let mut run = Run::new(seed);
        failures.extend(run.follow().err().map(|why| format!("ZETA_BFT_SEED={seed}: {why}")));
        kept.extend(run.kept);
    }

    println!("seeds {seeds:?}: kept {kept:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(kept.len() == 2 || seeds.count() == 1, "some rule never applied: {kept:?}");
}
