//! The task that runs the alerter, and delivers its notices.
//!
//! * The warden sends a [`NodeSurvey`] about once a second. The [`Alerter`] decides from it what is due.
//! * [`dispatch`] queues each notice for its destinations, and [`sent`] keeps the texts of the open alerts.
//! * [`ack`] holds back the reminders that the operator does not want.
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

pub use dispatch::NoticeDispatcher;
pub use link::{PageChange, PagerSettings, WardenLink};
pub use queue::DeliveryQueue;
pub use sent::SentAlerts;
pub use spool::Spool;
pub use survey::NodeSurvey;
pub use test_page::TestKind;

use crate::courier::PageRoutes;
use crate::destination::Destination;
use crate::notice::{DeliveryError, Notice, Topic};
use ack::AckOrder;
use heartbeat::HeartbeatSchedule;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info};
use zeta_bft_alerter::{self as alerter, Alerter, AlerterFacts, ListedProblem};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_net::v1::{PageResult, UndeliveredPages};
use zeta_bft_outages::ClockReading;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::warnings::WarningReports;

/// The name of the log event that records a page.
pub const LOG_EVENT: &str = "page";

/// How often the `[page]` settings are reloaded between pages. Otherwise a heartbeat newly configured there would not
/// start until the next page.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout for disk access: reading the `[page]` configuration, and saving the pager's state at shutdown.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

enum PagerEvent {
    Surveyed(Box<NodeSurvey>),
    /// The agents' current warnings, by subject.
    Warnings(BTreeMap<String, WarningReports>),
    Diagnosis(BTreeSet<Topic>, Option<String>),
    Test(TestKind, oneshot::Sender<Result<Vec<PageResult>, String>>),
    Ack(AckOrder, oneshot::Sender<Result<Vec<String>, String>>),
    Attempted(Notice, Result<(), DeliveryError>),
    Heartbeat(heartbeat::HeartbeatOutcome),
    /// A test page reached this destination.
    Reachable(Destination),
    Loaded(Spool),
}

/// What a [`Pager`] has sent to the task, which [`run`] reads.
pub struct PagerEvents(mpsc::UnboundedReceiver<PagerEvent>);

/// The handle through which the warden pages.
#[derive(Clone)]
pub struct Pager {
    events: mpsc::UnboundedSender<PagerEvent>,
    undelivered: watch::Sender<UndeliveredPages>,
}

impl Pager {
    pub fn new() -> (Self, PagerEvents) {
        let (events, receiver) = mpsc::unbounded_channel();
        (Self { events, undelivered: watch::Sender::default() }, PagerEvents(receiver))
    }

    pub fn set_survey(&self, survey: NodeSurvey) {
        self.send(PagerEvent::Surveyed(Box::new(survey)));
    }

    /// Takes the agents' current warnings, by subject.
    pub fn set_warnings(&self, reports: BTreeMap<String, WarningReports>) {
        self.send(PagerEvent::Warnings(reports));
    }

    /// Attaches the models' answers to the open pages about one fault.
    pub fn set_diagnosis(&self, topics: BTreeSet<Topic>, text: Option<String>) {
        self.send(PagerEvent::Diagnosis(topics, text));
    }

    /// Sends a test page or a digest to each of its destinations.
    pub fn send_test(&self, test: TestKind, answer: oneshot::Sender<Result<Vec<PageResult>, String>>) {
        self.send(PagerEvent::Test(test, answer));
    }

    /// Acknowledges open pages, or undoes that. The answer has their headlines.
    pub fn ack(&self, order: AckOrder, answer: oneshot::Sender<Result<Vec<String>, String>>) {
        self.send(PagerEvent::Ack(order, answer));
    }

    fn send(&self, event: PagerEvent) {
        // Sending fails only during shutdown, because the pager task runs as long as the warden does.
        let _ = self.events.send(event);
    }

    pub fn undelivered(&self) -> UndeliveredPages {
        self.undelivered.borrow().clone()
    }
}

struct PagerTask<W> {
    settings: PagerSettings,
    pager: Pager,
    warden: W,
    routes: PageRoutes,
    alerter: Alerter,
    /// The agents' warnings, by subject. `None` until they are first read.
    warning_reports: Option<BTreeMap<String, WarningReports>>,
    /// The problems of the last survey.
    listed_problems: Vec<ListedProblem>,
    sent: SentAlerts,
    queue: DeliveryQueue,
    heartbeat: HeartbeatSchedule,
    reload_at: Timestamp,
    /// Whether the spool file of saved alerts has been read. The file must not be overwritten until then.
    is_spool_loaded: bool,
    spool_bytes: watch::Sender<Vec<u8>>,
}

/// Runs the pager task: handles its events, and starts the deliveries and heartbeats that are due. On `shutdown`, it
/// waits briefly until the open alerts and undelivered notices are saved.
pub async fn run(
    settings: PagerSettings,
    pager: Pager,
    warden: impl WardenLink,
    PagerEvents(mut events): PagerEvents,
    shutdown: impl Future<Output = ()>,
) {
    let (saved, to_save) = watch::channel(Vec::new());
    let spool_writer = tokio::spawn(spool::load_and_keep_saved(
        spool::spool_path(&settings.paths),
        spool::spare_path(&settings.paths),
        pager.clone(),
        to_save,
    ));
    let mut task = PagerTask {
        alerter: Alerter::new(settings.alerter.clone(), now()),
        warning_reports: None,
        listed_problems: Vec::new(),
        sent: SentAlerts::default(),
        routes: settings.routes.clone(),
        settings,
        pager,
        warden,
        queue: DeliveryQueue::default(),
        heartbeat: HeartbeatSchedule::default(),
        reload_at: clock::now() + RELOAD_INTERVAL,
        is_spool_loaded: false,
        spool_bytes: saved,
    };

    for event in receive_until_spool_loaded(&mut events).await {
        task.handle(event).await;
    }

    tokio::pin!(shutdown);
    loop {
        task.start_deliveries();
        task.publish_and_save();
        let wait = task.next_wakeup().saturating_since(clock::now());
        tokio::select! {
            biased;
            Some(event) = events.recv() => task.handle(event).await,
            () = &mut shutdown => break,
            () = tokio::time::sleep(wait) => task.reload_if_due().await,
        }
    }

    drop(task);
    let _ = tokio::time::timeout(DISK_TIMEOUT, spool_writer).await;
}

/// Receives events until the spool is loaded, or for [`DISK_TIMEOUT`], and returns them with the spool's event first.
/// A new warden thus continues the saved outages, instead of paging for them again.
async fn receive_until_spool_loaded(events: &mut mpsc::UnboundedReceiver<PagerEvent>) -> Vec<PagerEvent> {
    let mut received = Vec::new();
    let receive = async {
        while let Some(event) = events.recv().await {
            if matches!(event, PagerEvent::Loaded(_)) {
                received.insert(0, event);
                return;
            }
            received.push(event);
        }
    };

    let _ = tokio::time::timeout(DISK_TIMEOUT, receive).await;
    received
}

fn log_page(topic: &Topic, text: &PageText) {
    error!(name: LOG_EVENT, cause = topic.cause.as_str(), subject = topic.subject_or_node(), "page: {text}");
}

fn now() -> ClockReading {
    ClockReading { boot: clock::now(), unix_ms: clock::unix_ms() }
}

impl<W: WardenLink> PagerTask<W> {
    fn next_wakeup(&self) -> Timestamp {
        let heartbeat = self.heartbeat.next_due(self.routes.heartbeat_interval);
        [self.queue.next_attempt_time(), heartbeat].into_iter().flatten().fold(self.reload_at, Timestamp::min)
    }

    async fn handle(&mut self, event: PagerEvent) {
        match event {
            PagerEvent::Surveyed(survey) => self.on_survey(&survey).await,
            PagerEvent::Warnings(reports) => self.warning_reports = Some(reports),
            PagerEvent::Diagnosis(topics, text) => self.sent.set_diagnosis(&topics, text.as_deref()),
            PagerEvent::Test(test, answer) => match self.reload_routes().await {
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
            PagerEvent::Ack(order, answer) => {
                let headlines = order.apply(&mut self.sent, &self.listed_problems, clock::unix_ms());
                self.publish_and_save();
                drop(answer.send(headlines));
            }
            PagerEvent::Attempted(notice, result) => {
                let failed = result.is_err();
                self.queue.record_attempt(clock::now(), clock::unix_ms(), &notice, result);
                if failed {
                    let _ = self.reload_routes().await;
                }
            }
            PagerEvent::Heartbeat(outcome) => self.heartbeat.record_outcome(clock::now(), clock::unix_ms(), outcome),
            PagerEvent::Reachable(Destination::Heartbeat) => self.heartbeat.reset_failures(),
            PagerEvent::Reachable(destination) => self.queue.resume_destination(destination),
            PagerEvent::Loaded(spool) => self.restore_from_spool(spool),
        }
    }

    /// Continues with the open alerts, undelivered notices and alerter's memory that the previous warden saved.
    fn restore_from_spool(&mut self, spool: Spool) {
        self.is_spool_loaded = true;
        // Store the loaded content without waking the writer task, so that the file is rewritten only after a change.
        self.spool_bytes.send_if_modified(|saved| {
            *saved = spool.to_bytes();
            false
        });

        let now = now();
        let memory = spool.memory_to_resume();
        spool.restore(now.boot, &mut self.sent, &mut self.queue);
        self.alerter =
            Alerter::resume(self.settings.alerter.clone(), now, self.sent.to_open_alerts(now.unix_ms), memory);

        self.queue.retain_destinations(&self.routes.all);
        self.announce_open_pages();
        self.warden.set_page_state(self.alerter.page_state());
    }

    /// Steps the alerter with the node's present state, and queues the notices that it returns.
    async fn on_survey(&mut self, survey: &NodeSurvey) {
        let now = now();
        let node = survey.node_facts(&self.settings.paths, &self.sent, self.warning_reports.as_ref());
        let notices =
            self.alerter.step(now, AlerterFacts { warden: &survey.facts, downtimes: &survey.downtimes, node: &node });
        self.listed_problems = node.listed_problems;
        self.warden.set_page_state(self.alerter.page_state());

        if !notices.is_empty() {
            // If the configuration is unusable, keep the last known destinations.
            let _ = self.reload_routes().await;
        }
        for notice in notices {
            self.dispatch_notice(now, notice, survey);
        }
        self.dispatcher(now).refresh_alertmanagers();
    }

    fn dispatch_notice(&mut self, now: ClockReading, notice: alerter::Notice, survey: &NodeSurvey) {
        match notice {
            alerter::Notice::Page(page) => {
                let text = PageText::from_due_page(&page, &survey.overview, &survey.facts, now.unix_ms);
                log_page(&page.topic, &text);
                self.warden.paged(&page.topic, &text.headline);

                self.dispatcher(now).queue_page(&page, text);
                self.warden.pages_changed(PageChange::Raised(page.topic));
            }
            alerter::Notice::Diagnosis(topic) => self.dispatcher(now).queue_diagnosis(&topic),
            alerter::Notice::Resolved { topics, ended_ms, spells } => {
                for topic in &topics {
                    info!(cause = topic.cause.as_str(), subject = topic.subject_or_node(), "page resolved");
                }
                survey.turned_off_personas().for_each(|persona| self.sent.set_turned_off(persona, &topics));
                self.dispatcher(now).queue_resolved(&topics, ended_ms, spells, &survey.overview.problems);
                self.announce_open_pages();
            }
        }
    }

    fn dispatcher(&mut self, now: ClockReading) -> NoticeDispatcher<'_> {
        NoticeDispatcher { now, routes: &self.routes, sent: &mut self.sent, queue: &mut self.queue }
    }

    fn announce_open_pages(&self) {
        let open = self.sent.open_pages().map(|message| message.topic.clone()).collect();
        self.warden.pages_changed(PageChange::StillOpen(open));
    }

    /// Reads the page destinations from the configuration again, and drops the notices for those that are gone. After
    /// an error, the last known destinations stay.
    async fn reload_routes(&mut self) -> Result<(), String> {
        self.reload_at = clock::now() + RELOAD_INTERVAL;
        let paths = self.settings.paths.clone();
        let read = self.settings.read_routes;
        let load = tokio::task::spawn_blocking(move || read(&paths));
        let Ok(Ok(loaded)) = tokio::time::timeout(DISK_TIMEOUT, load).await else {
            return Err("reading the configuration timed out; check the disk".to_owned());
        };
        self.routes = loaded.ok_or("the warden cannot load the configuration; run `zeta-bft check-config`")?;
        self.queue.retain_destinations(&self.routes.all);
        Ok(())
    }

    async fn reload_if_due(&mut self) {
        if clock::now() >= self.reload_at {
            let _ = self.reload_routes().await;
        }
    }

    /// Whether every destination has failed to take a notice for so long that heartbeats must stop.
    fn are_pages_stuck(&self) -> bool {
        let limit = heartbeat::STUCK_LIMIT.min(self.settings.alerter.timing.page_interval);
        self.queue.is_stuck(clock::unix_ms(), &self.routes.all, limit)
    }

    /// Sends a heartbeat in the background, unless pages are stuck. The outcome comes back as an event.
    fn start_heartbeat(&self) {
        let pager = self.pager.clone();
        if self.are_pages_stuck() {
            pager.send(PagerEvent::Heartbeat(heartbeat::HeartbeatOutcome::Withheld(heartbeat::PAGES_STUCK)));
            return;
        }

        let attempt = heartbeat::send_heartbeat(self.warden.clone(), self.settings.courier.clone());
        tokio::spawn(async move { pager.send(PagerEvent::Heartbeat(attempt.await)) });
    }

    fn start_deliveries(&mut self) {
        if self.heartbeat.try_start(clock::now(), self.routes.heartbeat_interval) {
            self.start_heartbeat();
        }
        while let Some(notice) = self.queue.take_due(clock::now()) {
            let pager = self.pager.clone();
            let courier = self.settings.courier.clone();
            tokio::spawn(async move {
                let result = courier.deliver(notice.clone()).await;
                pager.send(PagerEvent::Attempted(notice, result));
            });
        }
    }

    /// Tells the warden about undelivered and acknowledged pages, and hands a changed spool to its writer.
    fn publish_and_save(&self) {
        let mut undelivered = self.queue.undelivered();
        if self.routes.heartbeat_interval.is_some() && self.are_pages_stuck() {
            for backlog in &mut undelivered.destinations {
                backlog.error += &format!("; the heartbeat is withheld while {}", heartbeat::PAGES_STUCK);
            }
        }
        if self.routes.heartbeat_interval.is_some() {
            undelivered.destinations.extend(self.heartbeat.backlog());
        }

        self.warden.set_acks(ack::ack_problems(&self.sent, clock::unix_ms()));
        self.warden.set_undelivered(undelivered.count);
        self.pager.undelivered.send_replace(undelivered);

        if self.is_spool_loaded {
            let mut spool = Spool::snapshot(&self.sent, &self.queue).with_memory(self.alerter.memory());
            if self.routes.all.is_empty() {
                spool.alerts.clear();
            }

            let bytes = spool.to_bytes();
            if *self.spool_bytes.borrow() != bytes {
                self.spool_bytes.send_replace(bytes);
            }
        }
    }
}
