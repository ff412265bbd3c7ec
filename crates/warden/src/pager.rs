//! The task that delivers the warden's pages to their destinations.
//!
//! * [`alerts`] tracks each page's cause, so that a resolved notice is sent when it ends. A cause normally pages at
//!   most once an hour, but can page again sooner if its reason changes.
//! * [`queue`] retries each destination separately. Delivery is at least once.
//! * [`spool`] saves alerts and the queue across restarts. Delivery never waits for the disk.
//! * [`heartbeat`] tells a dead man's switch that the warden works.
//!
//! The `[page]` configuration is read again for each page and at least once a minute, so a change needs no restart.

mod alerts;
mod heartbeat;
mod queue;
mod spool;
#[cfg(test)]
mod tests;

use super::mailbox::Mailbox;
use super::settings::Settings;
use crate::courier::{Courier, Routes};
use crate::metrics::WardenMetrics;
use alerts::Alerts;
use heartbeat::Heartbeat;
use queue::Queue;
use spool::Spool;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info, warn};
use zeta_bft_backend::destination::Destination;
use zeta_bft_backend::notice::{Notice, TEST, Topic, Undelivered};
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_host::clock;
use zeta_bft_net::v1::{PageResult, UndeliveredPages};
use zeta_bft_status::warnings::{Cause, Reports};

/// How often to check whether the problems behind recent pages still exist.
const POLL: Duration = Duration::from_secs(2);
/// How often the `[page]` settings are reloaded between pages. Otherwise a heartbeat newly configured there would not
/// start until the next page.
const RELOAD: Duration = Duration::from_secs(60);
/// A warning that is still unresolved is paged again after this time.
const WARNING_REPEAT: Duration = Duration::from_hours(24);
/// The timeout for disk access: reading the `[page]` configuration, and saving the pager's state at shutdown.
const DISK_LIMIT: Duration = Duration::from_secs(2);

pub(super) enum Event {
    Raised(Topic, String),
    /// A page's cause has ended. Used only for causes that the protocol core does not track.
    Ended(Topic),
    /// The agents' current warnings about each k3s subject.
    Warnings(Vec<Reports>),
    Test(oneshot::Sender<Result<Vec<PageResult>, String>>),
    Attempted(Notice, Result<(), Undelivered>),
    Heartbeat(heartbeat::Outcome),
    /// A test page reached this destination.
    Reachable(Destination),
    Loaded(Spool),
}

/// The handle through which the rest of the warden pages.
#[derive(Clone)]
pub(super) struct Pager {
    events: mpsc::UnboundedSender<Event>,
    undelivered: watch::Sender<UndeliveredPages>,
    metrics: WardenMetrics,
}

impl Pager {
    pub(super) fn new(metrics: WardenMetrics) -> (Self, mpsc::UnboundedReceiver<Event>) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, undelivered: watch::Sender::default(), metrics }, receiver)
    }

    /// Logs and counts a page, and queues it for delivery.
    pub(super) fn raise(&self, topic: Topic, text: String) {
        self.record(&topic, &text);
        self.send(Event::Raised(topic, text));
    }

    fn record(&self, topic: &Topic, text: &str) {
        error!(cause = topic.cause, subject = topic.subject_or_node(), "page: {text}");
        self.metrics.on_page(&topic.cause);
    }

    pub(super) fn send(&self, event: Event) {
        // Sending fails only during shutdown, because the pager task runs as long as the warden does.
        let _ = self.events.send(event);
    }

    pub(super) fn undelivered(&self) -> UndeliveredPages {
        self.undelivered.borrow().clone()
    }
}

struct Task {
    settings: Arc<Settings>,
    pager: Pager,
    mailbox: Mailbox,
    routes: Routes,
    alerts: Alerts,
    queue: Queue,
    heartbeat: Heartbeat,
    poll_at: Timestamp,
    reload_at: Timestamp,
    /// Alerts that were resolved before the previous warden's saved alerts were loaded. They are resolved again after
    /// loading, because the saved file may still list them as open.
    ended_early: Vec<Topic>,
    /// Whether the spool file of saved alerts has been read. The file must not be overwritten until then.
    loaded: bool,
    saved: watch::Sender<Vec<u8>>,
}

/// Runs until `shutdown`, then saves open alerts and undelivered notices.
pub(super) async fn run(
    settings: Arc<Settings>,
    pager: Pager,
    mailbox: Mailbox,
    mut events: mpsc::UnboundedReceiver<Event>,
    shutdown: impl Future<Output = ()>,
) {
    let (saved, to_save) = watch::channel(Vec::new());
    let keeper = tokio::spawn(spool::keep(spool::file(&settings.paths), pager.clone(), to_save));
    let mut task = Task {
        alerts: Alerts::new(settings.policy.timing.page_interval),
        routes: settings.routes.clone(),
        settings,
        pager,
        mailbox,
        queue: Queue::default(),
        heartbeat: Heartbeat::default(),
        poll_at: Timestamp::ZERO,
        reload_at: clock::now() + RELOAD,
        ended_early: Vec::new(),
        loaded: false,
        saved,
    };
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

impl Task {
    fn wake_at(&self) -> Timestamp {
        let poll = (!self.alerts.is_empty()).then_some(self.poll_at);
        let heartbeat = self.heartbeat.due(self.routes.heartbeat_interval);
        [self.queue.next_attempt(), poll, heartbeat].into_iter().flatten().fold(self.reload_at, Timestamp::min)
    }

    async fn handle(&mut self, event: Event) {
        match event {
            Event::Raised(topic, text) => self.raise(topic, &text).await,
            Event::Warnings(reports) => self.follow_warnings(&reports).await,
            Event::Ended(topic) if self.loaded => self.end(&topic),
            Event::Ended(topic) => {
                self.ended_early.retain(|ended| *ended != topic);
                self.ended_early.push(topic);
            }
            Event::Test(answer) => match self.reload().await {
                Ok(()) => drop(tokio::spawn(test(
                    self.pager.clone(),
                    self.settings.courier.clone(),
                    self.mailbox.clone(),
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
                self.alerts.restore(clock::now(), spool.alerts);
                self.queue.restore(spool.queue);
                self.queue.keep_only(&self.routes.all);
                std::mem::take(&mut self.ended_early).iter().for_each(|topic| self.end(topic));
            }
        }
    }

    async fn raise(&mut self, topic: Topic, text: &str) {
        // If the configuration is unusable, keep the last known destinations.
        let _ = self.reload().await;
        self.ended_early.retain(|ended| *ended != topic);
        let message = self.alerts.raise(clock::now(), clock::unix_ms(), topic, text);
        self.queue.push(clock::unix_ms(), &message, &self.routes.all);
    }

    /// Pages for new warnings, and resolves those that have ended.
    async fn follow_warnings(&mut self, reports: &[Reports]) {
        for topic in self.alerts.topics() {
            let (Some(cause), Some(key)) = (Cause::from_word(&topic.cause), &topic.reason) else { continue };
            let has_ended = reports.iter().all(|reports| reports.has_ended(cause, key));
            let state = if has_ended { CauseState::Ended } else { CauseState::Unknown };
            if let Some(message) = self.alerts.observe(clock::now(), clock::unix_ms(), &topic, state) {
                self.announce_end(&message);
            }
        }
        let paging: Vec<_> = reports.iter().flat_map(Reports::agreed).filter(|(_, warning)| warning.page).collect();
        for (cause, warning) in paging {
            let topic = Topic { reason: Some(warning.key.clone()), ..Topic::of_node(cause.as_str()) };
            if self.alerts.paged_at(&topic).is_none_or(|at| clock::now().saturating_since(at) >= WARNING_REPEAT) {
                let text = warning.page_text();
                self.pager.record(&topic, &text);
                self.raise(topic, &text).await;
            }
        }
    }

    async fn reload(&mut self) -> Result<(), String> {
        self.reload_at = clock::now() + RELOAD;
        let (paths, read) = (self.settings.paths.clone(), self.settings.sources.routes);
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
        if clock::now() < self.poll_at || self.alerts.is_empty() {
            return;
        }
        self.poll_at = clock::now() + POLL;
        let subject = |topic: &Topic| topic.subject.as_deref().and_then(|name| SubjectName::new(name).ok());
        let mut topics = self.alerts.topics();
        // Leave out k3s node warnings, which the core does not track. `follow_warnings` resolves those.
        topics.retain(|topic| Cause::from_word(&topic.cause).is_none());
        let states = self.mailbox.with_core(move |core| {
            let state = |topic: Topic| (core.cause_state(&topic.cause, subject(&topic).as_ref()), topic);
            topics.into_iter().map(state).collect::<Vec<_>>()
        });
        let Ok(states) = states.await else { return };
        // First record the pages that the core has just raised. Otherwise `is_new_reason` below would treat their
        // reasons as unreported, and the operator would be paged twice.
        while let Ok(event) = events.try_recv() {
            self.handle(event).await;
        }
        let (now, wall_ms, mut lift) = (clock::now(), clock::unix_ms(), Vec::new());
        for (state, topic) in states {
            let resolved = self.alerts.observe(now, wall_ms, &topic, state);
            resolved.iter().for_each(|message| self.announce_end(message));
            // Pages for one cause are normally limited to one an hour. Lift that limit once the operator has been told
            // that the problem is resolved, so that a recurrence pages again.
            let announced = resolved.is_some() && !self.routes.resolving.is_empty();
            if announced || self.alerts.is_new_reason(now, &topic, state) {
                lift.push(topic);
            }
        }
        for message in self.alerts.upkeep(now) {
            for to in self.routes.all.iter().filter(|to| matches!(to, Destination::Alertmanager(_))) {
                self.queue.push_refresh(wall_ms, &message, *to);
            }
        }
        if !lift.is_empty() {
            let lifted = self.mailbox.with_core(move |core| {
                lift.iter().for_each(|topic| core.lift_page_limit(&topic.cause, subject(topic).as_ref()));
            });
            let _ = lifted.await;
        }
    }

    fn end(&mut self, topic: &Topic) {
        if let Some(message) = self.alerts.end(clock::now(), clock::unix_ms(), topic) {
            self.announce_end(&message);
        }
    }

    fn announce_end(&mut self, message: &alerts::Message) {
        info!(cause = message.topic.cause, subject = message.topic.subject_or_node(), "page resolved");
        self.queue.push(clock::unix_ms(), message, &self.routes.resolving);
    }

    fn start_deliveries(&mut self) {
        if self.heartbeat.take_due(clock::now(), self.routes.heartbeat_interval) {
            let pager = self.pager.clone();
            let attempt = heartbeat::attempt(self.mailbox.clone(), self.settings.courier.clone());
            tokio::spawn(async move { pager.send(Event::Heartbeat(attempt.await)) });
        }
        while let Some(notice) = self.queue.take_due(clock::now()) {
            let (pager, courier) = (self.pager.clone(), self.settings.courier.clone());
            tokio::spawn(async move {
                let result = courier.deliver(notice.clone()).await;
                pager.send(Event::Attempted(notice, result));
            });
        }
    }

    fn publish(&self) {
        let mut undelivered = self.queue.undelivered();
        undelivered.destinations.extend(self.routes.heartbeat_interval.and_then(|_| self.heartbeat.backlog()));
        self.pager.metrics.set_pages_undelivered(undelivered.count);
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

/// Sends a test page to all destinations at once, and a heartbeat to the external monitor. Neither is retried.
async fn test(
    pager: Pager,
    courier: Courier,
    mailbox: Mailbox,
    routes: Routes,
    answer: oneshot::Sender<Result<Vec<PageResult>, String>>,
) {
    let now_ms = clock::unix_ms();
    let start = |destination| {
        let notice =
            Notice::once(destination, TEST, "test page from `zeta-bft test-page`; no action is needed", now_ms);
        (destination, tokio::spawn(courier.clone().deliver(notice)))
    };
    let mut attempts: Vec<_> = routes.all.into_iter().map(start).collect();
    if routes.heartbeat_interval.is_some() {
        let attempt = heartbeat::attempt(mailbox, courier);
        attempts.push((Destination::Heartbeat, tokio::spawn(async { attempt.await.into_result() })));
    }
    let mut results = Vec::new();
    for (destination, attempt) in attempts {
        let error =
            attempt.await.unwrap_or_else(|error| Err(error.to_string().into())).err().map(|failure| failure.why);
        match &error {
            Some(error) => warn!(%destination, error, "test page failed"),
            None => pager.send(Event::Reachable(destination)),
        }
        results.push(PageResult { destination: destination.to_string(), delivered: error.is_none(), error });
    }
    let _ = answer.send(Ok(results));
}
