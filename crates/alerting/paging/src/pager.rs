//! The task that delivers the warden's pages to their destinations.
//!
//! * [`rules`] reads the table of causes. By it, [`listed`] turns the problem list into pages, and [`deferred`] lets the
//!   protocol core's pages wait for their grace.
//! * [`alerts`] tracks each page's cause, so that a resolved notice is sent when it ends. A cause normally pages at
//!   most once an hour, but can page again sooner if its reason changes.
//! * [`error_lines`] says when a crashed unit's page is sent again, because its error line has changed.
//! * [`full_disk`] says which pages report the same full disk, so that only the first is sent.
//! * [`queue`] retries each destination separately. Delivery is at least once.
//! * [`spool`] saves alerts and the queue across restarts. Delivery never waits for a write.
//! * [`heartbeat`] tells a dead man's switch that the warden works.
//!
//! [`outside`] uses the same queue in another process, to page about the warden itself.
//!
//! The `[page]` configuration is read again for each page and at least once a minute, so a change needs no restart.

mod alerts;
mod deferred;
mod error_lines;
mod full_disk;
mod heartbeat;
mod link;
mod listed;
pub mod outside;
mod queue;
mod rules;
mod spool;
mod test_page;
#[cfg(test)]
mod tests;

pub use link::{PageChange, Settings, WardenLink};

use crate::courier::Routes;
use crate::destination::Destination;
use crate::error_digests::{self, ErrorDigest};
use crate::notice::{Notice, Topic, Undelivered};
use alerts::{Alerts, Message};
use deferred::{Decision, Deferred};
use error_lines::{ErrorLines, Reading};
use heartbeat::Heartbeat;
use listed::{Due, Listed};
use queue::Queue;
use rules::Rules;
use spool::Spool;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info, warn};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Manager;
use zeta_bft_net::v1::{PageResult, UndeliveredPages};
use zeta_bft_status::causes::PageSeverity;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::page_text::{Field, PageText};
use zeta_bft_status::warnings::Reports;

/// The name of the log event that records a page.
pub const LOG_EVENT: &str = "page";

/// How often to check whether the problems behind recent pages still exist.
const POLL: Duration = Duration::from_secs(2);
/// How often the `[page]` settings are reloaded between pages. Otherwise a heartbeat newly configured there would not
/// start until the next page.
const RELOAD: Duration = Duration::from_secs(60);
/// How long systemd may need to start all units on a slow machine.
const BOOT: Duration = Duration::from_secs(120);
/// The timeout for disk access: reading the `[page]` configuration, and saving the pager's state at shutdown.
const DISK_LIMIT: Duration = Duration::from_secs(2);

enum Event {
    /// A page of the protocol core, which is already logged.
    Raised(Due),
    /// A page of the protocol core whose cause has a grace.
    Requested(Topic, PageText),
    Problems(Box<Overview>),
    /// The agents' current warnings, by subject.
    Warnings(BTreeMap<String, Reports>),
    Diagnosis(BTreeSet<Topic>, Option<String>),
    Test(oneshot::Sender<Result<Vec<PageResult>, String>>),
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
    rules: Rules,
}

impl Pager {
    pub fn new(policy: Arc<Policy>) -> (Self, Events) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, undelivered: watch::Sender::default(), rules: Rules(policy) }, Events(receiver))
    }

    /// Takes a page of the protocol core. Returns whether it goes out at once.
    pub fn request(&self, topic: Topic, text: PageText) -> bool {
        let rule = self.rules.of_topic(&topic);
        if rule.grace.is_zero() {
            log_page(&topic, &text);
            self.send(Event::Raised(Due { topic, text, severity: rule.severity }));
        } else {
            self.send(Event::Requested(topic, text));
        }
        rule.grace.is_zero()
    }

    pub fn set_problems(&self, overview: Overview) {
        self.send(Event::Problems(Box::new(overview)));
    }

    /// Takes the agents' current warnings, by subject.
    pub fn set_warnings(&self, reports: BTreeMap<String, Reports>) {
        self.send(Event::Warnings(reports));
    }

    /// Attaches the models' answers to the open pages about one fault, and sends one update if they are new.
    pub fn set_diagnosis(&self, topics: BTreeSet<Topic>, text: Option<String>) {
        self.send(Event::Diagnosis(topics, text));
    }

    /// Sends a test page to every destination.
    pub fn test(&self, answer: oneshot::Sender<Result<Vec<PageResult>, String>>) {
        self.send(Event::Test(answer));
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
    listed: Listed,
    deferred: Deferred,
    alerts: Alerts,
    error_lines: ErrorLines,
    queue: Queue,
    heartbeat: Heartbeat,
    poll_at: Timestamp,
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
    let boot = if Manager::of(&settings.paths) == Manager::Systemd { pager.rules.limit(BOOT) } else { Duration::ZERO };
    let mut task = Task {
        listed: Listed::new(pager.rules.clone(), clock::now() + boot, settings.may_need_approval.clone()),
        deferred: Deferred::default(),
        alerts: Alerts::new(pager.rules.0.timing.page_interval),
        error_lines: ErrorLines::default(),
        routes: settings.routes.clone(),
        settings,
        pager,
        warden,
        queue: Queue::default(),
        heartbeat: Heartbeat::default(),
        poll_at: Timestamp::ZERO,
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
            () = tokio::time::sleep(wait) => task.poll(&mut events).await,
        }
    }

    drop(task);
    let _ = tokio::time::timeout(DISK_LIMIT, keeper).await;
}

/// The first events, with the saved pages moved to the front. A page that a new warden raises at once then continues its
/// incident, instead of starting another. Waits at most [`DISK_LIMIT`] for them.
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

/// Those of `destinations` that should get a message. A page about a failing destination goes only to the others.
fn receivers(message: &Message, destinations: &[Destination]) -> Vec<Destination> {
    if message.is_covered {
        return Vec::new();
    }

    let failing =
        message.topic.reason.as_ref().filter(|_| message.topic.known_cause() == Some(PageCause::PagesUndelivered));
    destinations.iter().copied().filter(|to| failing != Some(&to.to_string())).collect()
}

impl<W: WardenLink> Task<W> {
    fn has_topics(&self) -> bool {
        !self.alerts.is_empty() || self.deferred.topics().next().is_some()
    }

    fn wake_at(&self) -> Timestamp {
        let poll = self.has_topics().then_some(self.poll_at);
        let heartbeat = self.heartbeat.due(self.routes.heartbeat_interval);
        [self.queue.next_attempt(), poll, heartbeat].into_iter().flatten().fold(self.reload_at, Timestamp::min)
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Raised(page) => self.raise_for_core(page).await,
            Event::Requested(topic, text) => {
                let is_repeat = self.alerts.paged_at(&topic).is_some();
                let grace = if is_repeat { Duration::ZERO } else { self.pager.rules.of_topic(&topic).grace };
                self.deferred.add(clock::now(), topic, text, grace);
            }
            // Wait for the previous warden's open pages, or they would be sent again.
            Event::Problems(_) if !self.loaded => {}
            Event::Problems(overview) => {
                for page in self.listed.update(clock::now(), *overview, &self.alerts) {
                    self.record(&page);
                    self.raise(page).await;
                }
            }
            Event::Warnings(reports) => self.listed.set_reports(reports),
            Event::Diagnosis(topics, text) => {
                if let Some(update) = self.alerts.set_diagnosis(&topics, text.as_deref()) {
                    self.queue.push_update(clock::unix_ms(), &update, &self.routes.all);
                }
            }
            Event::Test(answer) => match self.reload().await {
                Ok(()) => drop(tokio::spawn(test_page::send(
                    self.pager.clone(),
                    self.settings.courier.clone(),
                    self.warden.clone(),
                    self.routes.clone(),
                    answer,
                ))),
                Err(why) => drop(answer.send(Err(why))),
            },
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
            Event::Loaded(spool) => {
                self.loaded = true;
                // Store the loaded content without waking the writer task, so that the file is rewritten only after a
                // change.
                self.saved.send_if_modified(|saved| {
                    *saved = spool.to_bytes();
                    false
                });

                for (subject, since_ms) in spool.latest_outages() {
                    self.warden.resume_outage(subject, since_ms);
                }
                self.alerts.restore(clock::now(), clock::unix_ms(), spool.alerts);
                self.queue.restore(spool.queue);
                self.queue.keep_only(&self.routes.all);
                self.announce_open_pages();
            }
        }
    }

    fn record(&self, page: &Due) {
        log_page(&page.topic, &page.text);
        self.warden.paged(&page.topic, &page.text.to_string());
    }

    /// Gives a page the start of its subject's outage, which an earlier warden may have seen.
    fn date(&self, topic: &Topic, text: &mut PageText) {
        if let Some((subject, outage)) = topic.subject.as_ref().zip(text.outage.as_mut()) {
            outage.since_ms = outage.since_ms.map(|since_ms| self.warden.outage_start(subject, since_ms));
        }
    }

    async fn raise_for_core(&mut self, mut page: Due) {
        self.date(&page.topic, &mut page.text);
        if !self.alerts.hold_repeat(clock::now(), &page.topic, &page.text) {
            return self.raise(page).await;
        }

        let Topic { cause, subject, .. } = &page.topic;
        warn!(cause, subject, "not sent again, because the previous warden has reported this");
        if self.alerts.paged_at(&page.topic).is_some() {
            self.warden.pages_changed(PageChange::Raised(page.topic));
        }
    }

    async fn raise(&mut self, Due { topic, text, severity }: Due) {
        // If the configuration is unusable, keep the last known destinations.
        let _ = self.reload().await;
        let wall_ms = clock::unix_ms();

        // To Alertmanager, a warning that turns critical is a new alert, so end the old one there.
        let is_warning = self.routes.severities && severity == PageSeverity::Warning;
        if let Some(mut old) = self.alerts.open_warning(&topic).filter(|_| !is_warning) {
            // The outage goes on, so this notice must not say that the subject works again.
            old.text.outage = None;
            let alertmanagers = self.alertmanagers();
            self.queue.push(wall_ms, &Message { ended_ms: Some(wall_ms), ..old }, &alertmanagers);
        }

        let is_covered = self.alerts.is_covered(clock::now(), wall_ms, &topic, self.listed.has_full_disk());
        let message = self.alerts.raise(clock::now(), wall_ms, topic, text, is_warning);
        if is_covered {
            let Topic { cause, subject, .. } = &message.topic;
            warn!(cause, subject, "not sent, because the full disk is already reported");
            return self.alerts.cover(&message.topic);
        }
        self.send(wall_ms, message);
    }

    fn send(&mut self, wall_ms: u64, message: Message) {
        self.queue.push(wall_ms, &message, &receivers(&message, &self.routes.all));
        self.warden.pages_changed(PageChange::Raised(message.topic));
    }

    fn page_if_error_changed(&mut self, subject: &str, digest: ErrorDigest) {
        let Some((open, paged)) = self.alerts.of_outage(subject) else { return };
        if self.listed.is_held(&open.topic) {
            return;
        }

        match self.error_lines.observe(subject, paged, digest) {
            Reading::NoNews => {}
            Reading::First => info!(subject, "watching for a change of the error line"),
            Reading::Changed => {
                let wall_ms = clock::unix_ms();
                // The models' answers are about the earlier line.
                let mut message = Message { raised_ms: Some(wall_ms), diagnosis: None, ..open.clone() };
                message.text.fields.push(Field::new("Update", "the error line has changed"));

                log_page(&message.topic, &message.text);
                self.warden.paged(&message.topic, &message.text.to_string());
                self.send(wall_ms, message);
            }
        }
    }

    fn announce_open_pages(&self) {
        let open = self.alerts.open_pages().map(|(topic, _)| topic.clone()).collect();
        self.warden.pages_changed(PageChange::StillOpen(open));
    }

    fn alertmanagers(&self) -> Vec<Destination> {
        self.routes.all.iter().copied().filter(|to| matches!(to, Destination::Alertmanager(_))).collect()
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

    /// Reloads `[page]` and asks the protocol core whether the causes of recent pages have ended. Each happens only
    /// when due.
    async fn poll(&mut self, events: &mut mpsc::UnboundedReceiver<Event>) {
        if clock::now() >= self.reload_at {
            let _ = self.reload().await;
        }
        if clock::now() < self.poll_at || !self.has_topics() {
            return;
        }
        self.poll_at = clock::now() + POLL;

        let topics: BTreeSet<_> = self.alerts.topics().into_iter().chain(self.deferred.topics().cloned()).collect();
        let Some(states) = self.warden.cause_states(topics).await else { return };
        // First record the pages that the core has just raised. Otherwise `is_new_reason` below would treat their
        // reasons as unreported, and the operator would be paged twice.
        while let Ok(event) = events.try_recv() {
            self.handle(event).await;
        }

        let mut lift = Vec::new();
        for (state, topic) in states {
            let was_cancelled = self.decide_deferred(&topic, state).await;
            // Once the operator has been told that a problem is resolved, a recurrence must page again.
            let was_announced = self.resolve_if_ended(&topic, state) && !self.routes.resolving.is_empty();
            let waits =
                self.deferred.topics().any(|other| other.cause == topic.cause && other.subject == topic.subject);
            if was_cancelled || was_announced || (!waits && self.alerts.is_new_reason(clock::now(), &topic, state)) {
                lift.push(topic);
            }
        }

        for (subject, digest) in error_digests::load(&self.settings.paths) {
            self.page_if_error_changed(&subject, digest);
        }

        lift.extend(self.alerts.take_held_repeats(clock::now()));
        for message in self.alerts.take_uncovered() {
            self.send(clock::unix_ms(), message);
        }

        for message in self.alerts.upkeep(clock::now()) {
            for to in receivers(&message, &self.alertmanagers()) {
                self.queue.push_refresh(clock::unix_ms(), &message, to);
            }
        }

        if !lift.is_empty() {
            self.warden.lift_page_limits(lift).await;
        }
    }

    /// Sends a deferred page on `topic` if it is due. Returns whether one was cancelled.
    async fn decide_deferred(&mut self, topic: &Topic, state: CauseState) -> bool {
        match self.deferred.decide(clock::now(), topic, state, self.listed.is_held(topic)) {
            Decision::Wait => false,
            Decision::Cancel => true,
            Decision::Send(text) => {
                let severity = self.pager.rules.of_topic(topic).severity;
                let page = Due { topic: topic.clone(), text, severity };
                self.record(&page);
                self.raise_for_core(page).await;
                false
            }
        }
    }

    /// Returns whether an open page on `topic` was resolved.
    fn resolve_if_ended(&mut self, topic: &Topic, in_core: CauseState) -> bool {
        let state = self.listed.state(topic, in_core);
        let calm = self.pager.rules.of_topic(topic).calm;
        let Some(message) = self.alerts.observe(clock::now(), clock::unix_ms(), topic, state, calm) else {
            return false;
        };

        info!(cause = topic.cause, subject = topic.subject_or_node(), "page resolved");
        self.listed.forget(topic);
        self.announce_open_pages();
        self.queue.push(clock::unix_ms(), &message, &receivers(&message, &self.routes.resolving));
        true
    }

    fn are_pages_stuck(&self) -> bool {
        self.queue.is_stuck(clock::unix_ms(), &self.routes.all, self.pager.rules.limit(heartbeat::STUCK_LIMIT))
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
        while let Some(mut notice) = self.queue.take_due(clock::now()) {
            let over_ms = notice.over_ms.or_else(|| self.alerts.over_ms(&notice.topic));
            notice.over_ms = over_ms.filter(|_| self.queue.is_news(&notice));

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
        self.warden.set_undelivered(undelivered.count);
        self.pager.undelivered.send_replace(undelivered);
        if self.loaded {
            let alerts = if self.routes.all.is_empty() { Vec::new() } else { self.alerts.saved() };
            let bytes = Spool::new(alerts, self.queue.saved()).to_bytes();
            if *self.saved.borrow() != bytes {
                self.saved.send_replace(bytes);
            }
        }
    }
}
