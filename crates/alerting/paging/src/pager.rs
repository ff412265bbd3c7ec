//! The task that runs the alerter, and delivers its notices.
//!
//! * The warden sends a [`Survey`] about once a second. The [`Alerter`] decides from it what is due.
//! * [`dispatch`] queues each notice for its destinations, and [`sent`] keeps the texts of the open alerts.
//! * [`ack`] keeps back the reminders that the operator does not want.
//! * [`queue`] retries each destination separately. Delivery is at least once.
//! * [`spool`] saves alerts and the queue across restarts. Delivery never waits for a write.
//! * [`heartbeat`] tells a dead man's switch that the warden works.
//!
//! [`outside`] uses the same queue in another process, to page about the warden itself.
//!
//! The `[page]` configuration is read again for each page and at least once a minute, so a change needs no restart.

pub mod ack;
mod dispatch;
mod heartbeat;
mod link;
pub mod outside;
mod queue;
mod sent;
mod spool;
mod survey;
mod test_page;
#[cfg(test)]
pub(crate) mod tests;

pub use dispatch::Dispatch;
pub use link::{PageChange, Settings, WardenLink};
pub use queue::Queue;
pub use sent::Sent;
pub use spool::Spool;
pub use survey::Survey;
pub use test_page::Test;

use crate::courier::Routes;
use crate::destination::Destination;
use crate::notice::{Notice, Topic, Undelivered};
use ack::AckOrder;
use heartbeat::Heartbeat;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info};
use zeta_bft_alerter::{self as alerter, Alerter, Facts, Listed, Now};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_net::v1::{PageResult, UndeliveredPages};
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::warnings::Reports;

/// The name of the log event that records a page.
pub const LOG_EVENT: &str = "page";

/// How often the `[page]` settings are reloaded between pages. Otherwise a heartbeat newly configured there would not
/// start until the next page.
const RELOAD: Duration = Duration::from_secs(60);
/// The timeout for disk access: reading the `[page]` configuration, and saving the pager's state at shutdown.
const DISK_LIMIT: Duration = Duration::from_secs(2);

enum Event {
    Surveyed(Box<Survey>),
    /// The agents' current warnings, by subject.
    Warnings(BTreeMap<String, Reports>),
    Diagnosis(BTreeSet<Topic>, Option<String>),
    Test(Test, oneshot::Sender<Result<Vec<PageResult>, String>>),
    Ack(AckOrder, oneshot::Sender<Result<Vec<String>, String>>),
    Attempted(Notice, Result<(), Undelivered>),
    Heartbeat(heartbeat::Outcome),
    /// A test page reached this destination.
    Reachable(Destination),
    Loaded(Spool),
}

/// What a [`Pager`] has sent to the task, which [`run`] reads.
pub struct Events(mpsc::UnboundedReceiver<Event>);

/// The handle through which the warden pages.
#[derive(Clone)]
pub struct Pager {
    events: mpsc::UnboundedSender<Event>,
    undelivered: watch::Sender<UndeliveredPages>,
}

impl Pager {
    pub fn new() -> (Self, Events) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, undelivered: watch::Sender::default() }, Events(receiver))
    }

    pub fn set_survey(&self, survey: Survey) {
        self.send(Event::Surveyed(Box::new(survey)));
    }

    /// Takes the agents' current warnings, by subject.
    pub fn set_warnings(&self, reports: BTreeMap<String, Reports>) {
        self.send(Event::Warnings(reports));
    }

    /// Attaches the models' answers to the open pages about one fault.
    pub fn set_diagnosis(&self, topics: BTreeSet<Topic>, text: Option<String>) {
        self.send(Event::Diagnosis(topics, text));
    }

    /// Sends a test page or a digest to each of its destinations.
    pub fn test(&self, test: Test, answer: oneshot::Sender<Result<Vec<PageResult>, String>>) {
        self.send(Event::Test(test, answer));
    }

    /// Acknowledges open pages, or undoes that. The answer has their headlines.
    pub fn ack(&self, order: AckOrder, answer: oneshot::Sender<Result<Vec<String>, String>>) {
        self.send(Event::Ack(order, answer));
    }

    fn send(&self, event: Event) {
        // Sending fails only during shutdown, because the pager task runs as long as the warden does.
        let _ = self.events.send(event);
    }

    pub fn undelivered(&self) -> UndeliveredPages {
        self.undelivered.borrow().clone()
    }
}

struct Task<W> {
    settings: Settings,
    pager: Pager,
    warden: W,
    routes: Routes,
    alerter: Alerter,
    /// The agents' warnings, by subject. `None` until they are first read.
    reports: Option<BTreeMap<String, Reports>>,
    /// The problems of the last survey.
    listed: Vec<Listed>,
    sent: Sent,
    queue: Queue,
    heartbeat: Heartbeat,
    reload_at: Timestamp,
    /// Whether the spool file of saved alerts has been read. The file must not be overwritten until then.
    loaded: bool,
    saved: watch::Sender<Vec<u8>>,
}

/// Runs until `shutdown`, then saves open alerts and undelivered notices.
pub async fn run(
    settings: Settings,
    pager: Pager,
    warden: impl WardenLink,
    Events(mut events): Events,
    shutdown: impl Future<Output = ()>,
) {
    let (saved, to_save) = watch::channel(Vec::new());
    let keeper = tokio::spawn(spool::keep(
        spool::file(&settings.paths),
        spool::spare_file(&settings.paths),
        pager.clone(),
        to_save,
    ));
    let mut task = Task {
        alerter: Alerter::new(settings.alerter.clone(), now()),
        reports: None,
        listed: Vec::new(),
        sent: Sent::default(),
        routes: settings.routes.clone(),
        settings,
        pager,
        warden,
        queue: Queue::default(),
        heartbeat: Heartbeat::default(),
        reload_at: clock::now() + RELOAD,
        loaded: false,
        saved,
    };

    for event in spool_first(&mut events).await {
        task.handle(event).await;
    }

    tokio::pin!(shutdown);
    loop {
        task.start_deliveries();
        task.publish();
        let wait = task.wake_at().saturating_since(clock::now());
        tokio::select! {
            biased;
            Some(event) = events.recv() => task.handle(event).await,
            () = &mut shutdown => break,
            () = tokio::time::sleep(wait) => task.reload_if_due().await,
        }
    }

    drop(task);
    let _ = tokio::time::timeout(DISK_LIMIT, keeper).await;
}

/// The first events, with the saved pages moved to the front. A new warden then continues their outages, instead
/// of paging for them again. Waits at most [`DISK_LIMIT`] for them.
async fn spool_first(events: &mut mpsc::UnboundedReceiver<Event>) -> Vec<Event> {
    let mut first = Vec::new();
    let receive = async {
        while let Some(event) = events.recv().await {
            if matches!(event, Event::Loaded(_)) {
                return first.insert(0, event);
            }
            first.push(event);
        }
    };

    let _ = tokio::time::timeout(DISK_LIMIT, receive).await;
    first
}

fn log_page(topic: &Topic, text: &PageText) {
    error!(name: LOG_EVENT, cause = topic.cause, subject = topic.subject_or_node(), "page: {text}");
}

fn now() -> Now {
    Now { boot: clock::now(), unix_ms: clock::unix_ms() }
}

impl<W: WardenLink> Task<W> {
    fn wake_at(&self) -> Timestamp {
        let heartbeat = self.heartbeat.due(self.routes.heartbeat_interval);
        [self.queue.next_attempt(), heartbeat].into_iter().flatten().fold(self.reload_at, Timestamp::min)
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Surveyed(survey) => self.step(&survey).await,
            Event::Warnings(reports) => self.reports = Some(reports),
            Event::Diagnosis(topics, text) => self.sent.set_diagnosis(&topics, text.as_deref()),
            Event::Test(test, answer) => match self.reload().await {
                Ok(()) => drop(tokio::spawn(test_page::send(
                    test,
                    self.pager.clone(),
                    self.settings.courier.clone(),
                    self.warden.clone(),
                    self.routes.clone(),
                    answer,
                ))),
                Err(why) => drop(answer.send(Err(why))),
            },
            Event::Ack(order, answer) => {
                let headlines = order.apply(&mut self.sent, &self.listed, clock::unix_ms());
                self.publish();
                drop(answer.send(headlines));
            }
            Event::Attempted(notice, result) => {
                let failed = result.is_err();
                self.queue.finish(clock::now(), clock::unix_ms(), &notice, result);
                if failed {
                    let _ = self.reload().await;
                }
            }
            Event::Heartbeat(outcome) => self.heartbeat.finish(clock::now(), clock::unix_ms(), outcome),
            Event::Reachable(Destination::Heartbeat) => self.heartbeat.resume(),
            Event::Reachable(destination) => self.queue.resume(destination),
            Event::Loaded(spool) => self.resume(spool),
        }
    }

    fn resume(&mut self, spool: Spool) {
        self.loaded = true;
        // Store the loaded content without waking the writer task, so that the file is rewritten only after a change.
        self.saved.send_if_modified(|saved| {
            *saved = spool.to_bytes();
            false
        });

        let now = now();
        let memory = spool.memory_of_this_boot();
        spool.restore(now.boot, &mut self.sent, &mut self.queue);
        self.alerter = Alerter::resume(self.settings.alerter.clone(), now, self.sent.for_alerter(now.unix_ms), memory);

        self.queue.keep_only(&self.routes.all);
        self.announce_open_pages();
        self.warden.set_starts(self.alerter.starts());
    }

    async fn step(&mut self, survey: &Survey) {
        let now = now();
        let node = survey.node_facts(&self.settings.paths, &self.sent, &self.routes, self.reports.as_ref());
        let notices = self.alerter.step(now, Facts { warden: &survey.facts, node: &node });
        self.listed = node.listed;
        self.warden.set_starts(self.alerter.starts());

        if !notices.is_empty() {
            // If the configuration is unusable, keep the last known destinations.
            let _ = self.reload().await;
        }
        for notice in notices {
            self.carry_out(now, notice, survey);
        }
        self.dispatch(now).refresh_alertmanagers();
    }

    fn carry_out(&mut self, now: Now, notice: alerter::Notice, survey: &Survey) {
        match notice {
            alerter::Notice::Page(page) => {
                let text = PageText::of_page(&page, &survey.overview, &survey.facts, now.unix_ms);
                log_page(&page.topic, &text);
                self.warden.paged(&page.topic, &text.headline);

                self.dispatch(now).page(&page, text);
                self.warden.pages_changed(PageChange::Raised(page.topic));
            }
            alerter::Notice::Diagnosis(topic) => self.dispatch(now).diagnosis(&topic),
            alerter::Notice::Resolved { topics, ended_ms, spells } => {
                for topic in &topics {
                    info!(cause = topic.cause, subject = topic.subject_or_node(), "page resolved");
                }
                survey.turned_off().for_each(|persona| self.sent.set_turned_off(persona, &topics));
                self.dispatch(now).resolved(&topics, ended_ms, spells);
                self.announce_open_pages();
            }
        }
    }

    fn dispatch(&mut self, now: Now) -> Dispatch<'_> {
        Dispatch { now, routes: &self.routes, sent: &mut self.sent, queue: &mut self.queue }
    }

    fn announce_open_pages(&self) {
        let open = self.sent.open().map(|message| message.topic.clone()).collect();
        self.warden.pages_changed(PageChange::StillOpen(open));
    }

    async fn reload(&mut self) -> Result<(), String> {
        self.reload_at = clock::now() + RELOAD;
        let paths = self.settings.paths.clone();
        let read = self.settings.read_routes;
        let load = tokio::task::spawn_blocking(move || read(&paths));
        let Ok(Ok(loaded)) = tokio::time::timeout(DISK_LIMIT, load).await else {
            return Err("reading the configuration timed out; check the disk".to_owned());
        };
        self.routes = loaded.ok_or("the warden cannot load the configuration; run `zeta-bft check-config`")?;
        self.queue.keep_only(&self.routes.all);
        Ok(())
    }

    async fn reload_if_due(&mut self) {
        if clock::now() >= self.reload_at {
            let _ = self.reload().await;
        }
    }

    fn are_pages_stuck(&self) -> bool {
        let limit = heartbeat::STUCK_LIMIT.min(self.settings.alerter.timing.page_interval);
        self.queue.is_stuck(clock::unix_ms(), &self.routes.all, limit)
    }

    fn start_heartbeat(&self) {
        let pager = self.pager.clone();
        if self.are_pages_stuck() {
            return pager.send(Event::Heartbeat(heartbeat::Outcome::Withheld(heartbeat::PAGES_STUCK)));
        }

        let attempt = heartbeat::attempt(self.warden.clone(), self.settings.courier.clone());
        tokio::spawn(async move { pager.send(Event::Heartbeat(attempt.await)) });
    }

    fn start_deliveries(&mut self) {
        if self.heartbeat.take_due(clock::now(), self.routes.heartbeat_interval) {
            self.start_heartbeat();
        }
        while let Some(notice) = self.queue.take_due(clock::now()) {
            let pager = self.pager.clone();
            let courier = self.settings.courier.clone();
            tokio::spawn(async move {
                let result = courier.deliver(notice.clone()).await;
                pager.send(Event::Attempted(notice, result));
            });
        }
    }

    fn publish(&self) {
        let mut undelivered = self.queue.undelivered();
        if self.routes.heartbeat_interval.is_some() && self.are_pages_stuck() {
            for backlog in &mut undelivered.destinations {
                backlog.error += &format!("; the heartbeat is withheld while {}", heartbeat::PAGES_STUCK);
            }
        }
        undelivered.destinations.extend(self.routes.heartbeat_interval.and_then(|_| self.heartbeat.backlog()));
        self.warden.set_acks(ack::problems(&self.sent, clock::unix_ms()));
        self.warden.set_undelivered(undelivered.count);
        self.pager.undelivered.send_replace(undelivered);
        if self.loaded {
            let mut spool = Spool::of(&self.sent, &self.queue).with_memory(self.alerter.memory());
            if self.routes.all.is_empty() {
                spool.alerts.clear();
            }

            let bytes = spool.to_bytes();
            if *self.saved.borrow() != bytes {
                self.saved.send_replace(bytes);
            }
        }
    }
}
