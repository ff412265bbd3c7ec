//! Each configured destination is owed each open page, until it has accepted a message that names it.
//!
//! The judge reads only the requests that the destinations get. `ZETA_BFT_SEED` replays one seed.

use crate::destination::Destination::{
    self, Alertmanager, Discord, Ntfy, PagerDuty, Program, Slack, Telegram, Webhook,
};
use crate::notice::{Ack, Attempt, Notice, Topic};
use crate::pager::ack::AckOrder;
use crate::pager::tests::at;
use crate::pager::{DeliveryQueue, NoticeDispatcher, SentAlerts, Spool};
use crate::send::fits_whole;
use crate::send::tests::{request_text, response};
use crate::settings::PageRoutes;
use std::collections::{BTreeMap, BTreeSet};
use testkit::rng::Rng;
use zeta_bft_alerter::{DuePage, PageTrigger};
use zeta_bft_causes::{Cause, PageSeverity};
use zeta_bft_outages::{ClockReading, OutageSpan};
use zeta_bft_status::page_text::{PageField, PageText};

const DESTINATIONS: [Destination; 8] = [Alertmanager(0), Webhook, Ntfy, Slack, Discord, Telegram, PagerDuty, Program];
const DAY: u64 = 86_400;
/// Every destination rejects a message with this word.
const FORBIDDEN: &str = "forbidden";

/// A pager, and what its destinations have seen.
#[derive(Default)]
struct World {
    second: u64,
    wall_offset_s: i64,
    routes: PageRoutes,
    sent: SentAlerts,
    queue: DeliveryQueue,
    /// Each destination's HTTP status and `Retry-After`. It accepts messages if it has none.
    answers: BTreeMap<Destination, (u16, Option<u64>)>,
    paused_until: BTreeMap<Destination, u64>,
    addresses: BTreeMap<Destination, u64>,
    open: BTreeSet<String>,
    /// The names in the pages that each destination has accepted, since the problem began.
    named: BTreeSet<(Destination, String)>,
    /// The second and the text of each request.
    requests: Vec<(u64, String)>,
}

fn topic(name: &str) -> Topic {
    Topic { cause: Cause::LadderSpent, subject: Some(name.into()), reason: None }
}

impl World {
    fn new(destinations: &[Destination]) -> Self {
        let mut world = Self::default();
        world.configure(destinations.to_vec());
        world
    }

    fn now(&self) -> ClockReading {
        let unix_s = (1_800_000_000 + self.second).saturating_add_signed(self.wall_offset_s);
        ClockReading { boot: at(self.second), unix_ms: unix_s * 1000 }
    }

    fn dispatcher(&mut self) -> NoticeDispatcher<'_> {
        NoticeDispatcher { now: self.now(), routes: &self.routes, sent: &mut self.sent, queue: &mut self.queue }
    }

    fn configure(&mut self, all: Vec<Destination>) {
        self.named.retain(|(to, _)| all.contains(to));
        self.paused_until.retain(|to, _| all.contains(to));
        self.routes = PageRoutes { resolving: all.clone(), all, has_severities: true };
        for to in self.routes.all.clone() {
            let digest = *self.addresses.entry(to).or_default();
            self.dispatcher().note_address(to, digest);
        }
        self.dispatcher().queue_owed_pages(|_| false);
    }

    fn change_url(&mut self, to: Destination) {
        let digest = *self.addresses.entry(to).and_modify(|digest| *digest += 1).or_default();
        self.named.retain(|(other, _)| *other != to);
        self.paused_until.remove(&to);
        self.dispatcher().note_address(to, digest);
    }

    fn restart(&mut self) {
        let saved = serde_json::to_vec(&Spool::snapshot(&self.sent, &self.queue)).unwrap();
        self.sent = SentAlerts::default();
        self.queue = DeliveryQueue::default();
        self.paused_until.clear();
        Spool::parse(&saved).unwrap().restore(at(self.second), &mut self.sent, &mut self.queue);
    }

    /// Pages about `name`, with an error of its own. It is a reminder if the page is open.
    fn page(&mut self, name: &str) {
        let trigger = if self.open.insert(name.into()) { PageTrigger::First } else { PageTrigger::Repeat };
        let span = OutageSpan::unbroken(0);
        let severity = PageSeverity::Critical;
        let page = DuePage {
            topic: topic(name),
            trigger,
            severity,
            span,
            has_other_cause: false,
            problem_index: None,
            needs_person: true,
        };

        let error = format!("\"error {} {}\"", name.replace('-', "_"), "in the configuration ".repeat(6));
        let text =
            PageText { fields: vec![PageField::new("Error", error)], ..format!("{name} is down").as_str().into() };
        self.dispatcher().queue_page(&page, text);
    }

    fn resolve(&mut self, name: &str) {
        self.open.remove(name);
        self.named.retain(|(_, other)| other != name);
        let ended_ms = self.now().unix_ms;
        self.dispatcher().queue_resolved(&[topic(name)], ended_ms, None, &[]);
    }

    fn acknowledge(&mut self, name: &str, seconds: u64) {
        let at_ms = self.now().unix_ms;
        let ack = Some(Ack { at_ms, until_ms: at_ms + seconds * 1000, uid: 0, reason: None });
        let _ = AckOrder { names: vec![name.into()], ack }.apply(&mut self.sent, &[], at_ms);
    }

    /// Lets time pass. As in the pager, all attempts that are due begin before the first has its answer.
    fn run(&mut self, seconds: u64) {
        let end = self.second + seconds;
        loop {
            self.dispatcher().queue_owed_pages(|_| false);
            let messages: Vec<_> = std::iter::from_fn(|| self.queue.take_due(at(self.second))).collect();
            for to in messages.iter().map(|notices| notices[0].destination) {
                assert!(self.paused_until.get(&to).is_none_or(|until| *until <= self.second), "{to} asked for a pause");
            }
            for notices in messages {
                let attempt = self.receive(&notices);
                self.queue.record_attempt(at(self.second), &notices, attempt);
            }

            let next = self.queue.next_attempt_time().map(|next| next.saturating_since(at(0)).as_secs());
            if self.second == end && next.is_none_or(|next| next > end) {
                return;
            }
            self.second = next.unwrap_or(end).clamp(self.second, end);
        }
    }

    fn receive(&mut self, notices: &[Notice]) -> Attempt {
        let text = |notice: &Notice| PageText { fields: notice.fields.clone(), ..notice.text.as_str().into() };
        let written: Vec<_> = notices.iter().map(|notice| (notice.clone(), text(notice))).collect();
        let (message, named) = Notice::joined("n", &written, fits_whole).unwrap();
        let to = message.destination;
        let request = request_text(&message);

        let usual = (if request.contains(FORBIDDEN) { 400 } else { 200 }, None);
        let (status, pause) = self.answers.get(&to).copied().unwrap_or(usual);
        let result = response(status, pause);
        if let Some(pause) = pause.filter(|_| result.is_err()) {
            self.paused_until.insert(to, self.second + pause);
        }

        if result.is_ok() && message.ended_ms.is_none() {
            let is_over = |name: &String| notices.iter().any(|it| it.topic == topic(name) && it.over_ms.is_some());
            let names = self.open.iter().filter(|name| request.contains(*name) && !is_over(name));
            self.named.extend(names.map(|name| (to, name.clone())));
        }
        self.requests.push((self.second, request));
        Attempt { named, result }
    }

    /// The open pages that a destination has not accepted, apart from those that it never will.
    fn missing(&self) -> Vec<(Destination, String)> {
        let names = self.open.iter().filter(|name| !name.contains(FORBIDDEN));
        let owed = names.flat_map(|name| self.routes.all.iter().map(|to| (*to, name.clone())));
        owed.filter(|pair| !self.named.contains(pair)).collect()
    }
}

/// No name is a part of another.
fn service(number: usize) -> String {
    format!("service-{number:03}")
}

#[test]
fn every_open_page_arrives_whatever_came_before() {
    let given = std::env::var("ZETA_BFT_SEED").ok().map(|seed| seed.parse().unwrap());
    for seed in given.map_or(0..30, |seed| seed..seed + 1) {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut world = World::new(&[*rng.pick(&DESTINATIONS)]);
        let padding = "x".repeat(rng.index(50));
        let name = |number| format!("{}{padding}{}", service(number), if number % 19 == 0 { FORBIDDEN } else { "" });

        for _ in 0..40 {
            let to = *rng.pick(&world.routes.all);
            match rng.below(11) {
                0 | 1 => world.page(&name(rng.index(60))),
                2 => (0..rng.below(40)).for_each(|_| world.page(&name(rng.index(60)))),
                3 => (0..rng.below(20)).for_each(|_| world.resolve(&name(rng.index(60)))),
                4 | 5 => {
                    let pause = rng.chance(25).then(|| rng.below(3600));
                    world.answers.insert(to, (200 + rng.below(400) as u16, pause));
                }
                6 => drop(world.answers.remove(&to)),
                7 if rng.chance(50) => world.change_url(to),
                7 => world.configure(Vec::from_iter(BTreeSet::from([0; 2].map(|_| *rng.pick(&DESTINATIONS))))),
                8 => world.restart(),
                9 => world.wall_offset_s = (rng.below(40) as i64 - 20) * DAY as i64,
                _ => world.acknowledge(&name(rng.index(60)), rng.below(3600)),
            }
            world.run(*rng.pick(&[0, 0, 1, 20, 200, 2000]));
        }

        // Every acknowledgement has ended by then.
        world.wall_offset_s = 21 * DAY as i64;
        world.answers.clear();
        world.run(3 * 3600);
        assert_eq!(world.missing(), [], "seed {seed}");
    }
}

#[test]
fn pages_outlast_five_minutes_of_rejections() {
    for status in [401, 404] {
        let mut world = World::new(&[Ntfy]);
        world.answers.insert(Ntfy, (status, None));
        for number in 0..8 {
            world.page(&service(number));
            world.run(38);
        }

        world.answers.clear();
        world.run(120);
        assert_eq!(world.missing(), [], "{status}");
    }
}

#[test]
fn an_open_page_is_never_given_up_and_a_rejecting_destination_is_tried_once_an_hour() {
    let mut world = World::new(&[Webhook]);
    world.answers.insert(Webhook, (401, None));
    (0..200).for_each(|number| world.page(&service(number)));
    world.run(9 * DAY);

    let last_day: Vec<_> =
        world.requests.iter().map(|(second, _)| *second).filter(|second| *second > 8 * DAY).collect();
    assert_eq!((BTreeSet::from_iter(&last_day).len(), last_day.len()), (24, 24 * 4));

    world.answers.clear();
    world.run(3600);
    assert_eq!(world.missing(), []);
}

#[test]
fn a_step_of_the_clock_drops_nothing() {
    let mut world = World::new(&[Ntfy]);
    world.answers.insert(Ntfy, (503, None));
    world.page("open");
    world.page("ended");
    world.resolve("ended");
    world.run(2);

    world.wall_offset_s = 30 * DAY as i64;
    world.run(60);
    assert_eq!(world.queue.undelivered().count, 3);
}

#[test]
fn a_new_destination_or_url_gets_the_open_pages_that_are_not_acknowledged() {
    let mut world = World::new(&[Discord]);
    world.page("delivered");
    world.run(0);
    world.answers.insert(Discord, (503, None));
    ["waiting", "acknowledged", "ended"].into_iter().for_each(|name| world.page(name));
    world.run(100);
    world.resolve("ended");
    world.acknowledge("acknowledged", 1000);

    world.requests.clear();
    world.configure(vec![Slack]);
    world.run(100);
    assert_eq!((world.missing(), world.requests.len()), (vec![(Slack, "acknowledged".into())], 2));

    world.restart();
    world.run(100);
    assert_eq!(world.requests.len(), 2, "a restart sends nothing again");

    world.change_url(Slack);
    world.run(100);
    assert_eq!((world.missing(), world.requests.len()), (vec![(Slack, "acknowledged".into())], 4));

    world.run(700);
    assert_eq!(world.missing(), [], "the acknowledgement has ended");
}

#[test]
fn a_storm_cuts_its_errors_before_its_names() {
    let mut world = World::new(&[Discord]);
    (0..26).for_each(|number| world.page(&service(number)));
    world.run(0);

    let [(_, text)] = &world.requests[..] else { panic!("{:?}", world.requests) };
    assert!(text.contains("service-025 is down: \"error service_025 in the"), "{text}");
    assert_eq!(world.missing(), []);
}

#[test]
fn names_that_do_not_fit_come_in_the_next_message() {
    let mut world = World::new(&[Discord]);
    (0..60).for_each(|number| world.page(&format!("{}{}", service(number), "x".repeat(40))));
    world.run(29);
    assert!(!world.missing().is_empty());

    world.run(1);
    assert_eq!((world.missing(), world.requests.len()), (vec![], 2));
}

#[test]
fn a_rejected_page_holds_up_no_other() {
    for to in [Ntfy, Webhook] {
        let mut world = World::new(&[to]);
        (0..5).for_each(|number| world.page(&format!("{FORBIDDEN}-{number}")));
        world.run(DAY);

        world.page("alone");
        world.run(0);
        assert_eq!(world.missing(), [], "{to}");
        world.run(DAY);

        world.page(FORBIDDEN);
        (0..25).for_each(|number| world.page(&service(number)));
        world.run(600);
        assert_eq!(world.missing(), [], "{to}");
    }
}
