//! Sends the pager the warden's surveys and the operator's commands, and shows what it reports.
//!
//! Its reports are untrusted. They reach the problem list, the metrics, the log and the diagnosis, but never the core.

use crate::mailbox::Mailbox;
use crate::metrics::WardenMetrics;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use zeta_bft_alerter::Topic;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_diagnosis::coordinator::CoordinatorInput;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::users::{PAGE, Users};
use zeta_bft_host::{clock, files};
use zeta_bft_net::v1::{PageBacklog, UndeliveredPages};
use zeta_bft_paging::link::{
    self, CALM_INTERVAL, Link, LinkListener, NodeSurvey, Order, OrderResult, PagerMessage, PagerReport, SILENCE_LIMIT,
    WardenMessage,
};
use zeta_bft_paging::pager::spool;
use zeta_bft_status::problems::{Problem, Severity};
use zeta_bft_status::tracker::PagerState;
use zeta_bft_untrusted as untrusted;

/// How long the pager may be away before that is a problem, and how long an operator's command waits for it.
const RETURN_TIME: Duration = Duration::from_secs(5);

type Reply = oneshot::Sender<Result<OrderResult, String>>;

/// The handle through which the rest of the warden reaches the pager.
#[derive(Clone)]
pub(crate) struct Pager {
    surveys: mpsc::Sender<NodeSurvey>,
    orders: mpsc::UnboundedSender<(Order, Reply)>,
    /// Since when no pager has been connected.
    absent_since: watch::Sender<Option<Timestamp>>,
    pub(crate) diagnoses: watch::Sender<Vec<(Topic, Option<String>)>>,
}

/// What the warden has for the pager.
pub(crate) struct Outbox {
    surveys: mpsc::Receiver<NodeSurvey>,
    orders: mpsc::UnboundedReceiver<(Order, Reply)>,
}

impl Pager {
    pub(crate) fn new() -> (Self, Outbox) {
        let (surveys, survey_queue) = mpsc::channel(1);
        let (orders, order_queue) = mpsc::unbounded_channel();
        let pager = Self {
            surveys,
            orders,
            absent_since: watch::Sender::new(Some(clock::now())),
            diagnoses: watch::Sender::default(),
        };
        (pager, Outbox { surveys: survey_queue, orders: order_queue })
    }

    /// Offers the pager a survey. It is dropped unless the pager is connected, and has been sent the last one.
    pub(crate) fn offer_survey(&self, survey: NodeSurvey) {
        if self.absent_since.borrow().is_none() {
            let _ = self.surveys.try_send(survey);
        }
    }

    /// Passes on an operator's command, and returns the reply. `None` if there is no pager.
    pub(crate) async fn order(&self, order: Order) -> Option<Result<OrderResult, String>> {
        let mut absent_since = self.absent_since.subscribe();
        tokio::time::timeout(RETURN_TIME, absent_since.wait_for(Option::is_none)).await.ok()?.ok()?;

        let (reply, replied) = oneshot::channel();
        self.orders.send((order, reply)).ok()?;
        replied.await.ok()
    }

    pub(crate) fn absence_problem(&self, paths: &Paths) -> Option<Problem> {
        self.absent_since.borrow().filter(|since| clock::now().saturating_since(*since) >= RETURN_TIME)?;
        let next_step = match ServiceManager::for_paths(paths) {
            ServiceManager::Up => "See the output of `zeta-bft up`.",
            ServiceManager::Systemd => {
                "See why with `systemctl status zeta-bft-pager`, then run `systemctl restart zeta-bft-pager`."
            }
        };
        let text = "the pager is not running or does not answer, so no page or heartbeat is sent";
        Some(Problem::new(Cause::PagerDown, Severity::Error, text, next_step))
    }
}

/// The task that serves the pager's connection.
pub(crate) struct PagerLink {
    pub(crate) paths: Paths,
    pub(crate) pager: Pager,
    pub(crate) outbox: Outbox,
    pub(crate) mailbox: Mailbox,
    pub(crate) metrics: WardenMetrics,
    pub(crate) coordinator: mpsc::UnboundedSender<CoordinatorInput>,
    pub(crate) report: Option<PagerReport>,
}

/// Opens the socket. Under `up`, the pager runs as the warden's own user.
pub(crate) fn listen(paths: &Paths) -> io::Result<LinkListener> {
    match ServiceManager::for_paths(paths) {
        ServiceManager::Up => LinkListener::bind(paths, 0o600, Some(rustix::process::geteuid().as_raw())),
        ServiceManager::Systemd => {
            LinkListener::bind(paths, 0o666, Users::OfThisMachine.find(PAGE).map(|user| user.uid))
        }
    }
}

impl PagerLink {
    /// Serves one pager after the other, and tells the last that the warden stops.
    pub(crate) async fn run(mut self, listener: LinkListener, shutdown: impl Future<Output = ()>) {
        tokio::pin!(shutdown);
        loop {
            let mut link = tokio::select! {
                link = listener.accept() => link,
                () = &mut shutdown => return,
            };
            tokio::select! {
                Err(error) = self.serve(&mut link) => tracing::info!(%error, "lost the connection to the pager"),
                () = &mut shutdown => {
                    let _ = tokio::time::timeout(Duration::from_secs(1), link.send(&WardenMessage::Stopping)).await;
                    return;
                }
            }
            self.pager.absent_since.send_modify(|since| *since = since.or(Some(clock::now())));
        }
    }

    async fn serve(&mut self, link: &mut Link) -> io::Result<()> {
        let old_files = spool::wardens_files(&self.paths);
        let read = move || old_files.iter().find_map(|file| files::read_text(file, spool::MAX_BYTES).ok());
        let old_pages = tokio::time::timeout(RETURN_TIME, tokio::task::spawn_blocking(read)).await;
        link.send(&WardenMessage::Hello(old_pages.ok().and_then(Result::ok).flatten())).await?;

        let mut replies = BTreeMap::new();
        let mut order_count = 0;
        // Since when a survey has had no answer, and when the next is due if the node stays calm.
        let mut asked_at = None;
        let mut calm_until = Timestamp::ZERO;
        loop {
            tokio::select! {
                biased;
                message = link.receive() => {
                    let message = message?;
                    if matches!(message, PagerMessage::SurveyWanted) {
                        calm_until = Timestamp::ZERO;
                    }
                    self.on_message(message, &mut replies);
                    asked_at = None;
                    self.pager.absent_since.send_replace(None);
                }
                Some((order, reply)) = self.outbox.orders.recv() => if !reply.is_closed() {
                    order_count += 1;
                    replies.insert(order_count, reply);
                    link.send(&WardenMessage::Order(order_count, order)).await?;
                },
                Some(survey) = self.outbox.surveys.recv() => {
                    let now = clock::now();
                    if asked_at.is_some_and(|at| now.saturating_since(at) >= SILENCE_LIMIT) {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    let is_calm = self.is_calm(&survey);
                    if !is_calm || now >= calm_until {
                        calm_until = if is_calm { now + CALM_INTERVAL } else { now };
                        asked_at.get_or_insert(now);
                        let diagnoses = self.pager.diagnoses.borrow().clone();
                        link.send(&WardenMessage::Survey(Box::new(NodeSurvey { diagnoses, ..survey }))).await?;
                    }
                }
            }
        }
    }

    fn open_pages(&self) -> impl Iterator<Item = &Topic> {
        self.report.iter().flat_map(|report| &report.open)
    }

    /// Whether nothing could page or resolve soon.
    fn is_calm(&self, survey: &NodeSurvey) -> bool {
        self.open_pages().next().is_none()
            && survey.facts.subjects.iter().all(|subject| subject.outage.is_none())
            && survey.overview.problems.iter().all(|problem| problem.severity == Severity::Notice)
    }

    fn on_message(&mut self, message: PagerMessage, replies: &mut BTreeMap<u64, Reply>) {
        match message {
            PagerMessage::TookOver => {
                let old_files = spool::wardens_files(&self.paths);
                tokio::task::spawn_blocking(move || old_files.map(|file| files::remove(&file)));
            }
            PagerMessage::Report(report) if self.report.as_ref() == Some(&report) => {}
            PagerMessage::Report(report) => self.on_report(report),
            PagerMessage::Paged { topic, headline, text } if has_valid_subject(&topic) => {
                link::log_page(&topic, &untrusted::printable_line(&text));
                self.metrics.on_page(topic.cause);
                self.mailbox.note_page(topic.clone(), untrusted::printable_line(&headline));
                // The channel is closed without `[diagnosis]`.
                let _ = self.coordinator.send(CoordinatorInput::PageRaised(topic));
            }
            PagerMessage::Paged { .. } | PagerMessage::SurveyWanted => {}
            PagerMessage::Reply(number, result) => drop(replies.remove(&number).map(|reply| reply.send(result))),
        }
    }

    fn on_report(&mut self, report: PagerReport) {
        for topic in self.open_pages().filter(|topic| !report.open.contains(topic) && has_valid_subject(topic)) {
            tracing::info!(cause = topic.cause.as_str(), subject = topic.subject_or_node(), "page resolved");
        }
        if self.report.as_ref().is_none_or(|earlier| earlier.open != report.open) {
            let _ = self.coordinator.send(CoordinatorInput::PagesOpen(report.open.clone()));
        }

        self.metrics.set_pages_undelivered(report.undelivered.count);
        let destinations = report.undelivered.destinations.iter().map(sanitized_backlog).collect();
        let state = PagerState {
            open: report.dated_pages().filter(|(topic, _)| has_valid_subject(topic)).collect(),
            acks: report.acknowledged.iter().filter_map(|page| page.to_problem()).collect(),
            undelivered: UndeliveredPages { count: report.undelivered.count, destinations },
        };
        self.mailbox.tracker.set_pager_state(state, clock::unix_ms());
        self.report = Some(report);
    }
}

fn has_valid_subject(topic: &Topic) -> bool {
    SubjectName::new(topic.subject_or_node()).is_ok()
}

fn sanitized_backlog(backlog: &PageBacklog) -> PageBacklog {
    let PageBacklog { destination, count, since, cause, subject, error } = backlog;
    let [destination, since, cause, subject, error] =
        [destination, since, cause, subject, error].map(|text| untrusted::printable_line(text));
    PageBacklog { destination, count: *count, since, cause, subject, error }
}
