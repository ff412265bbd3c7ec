//! The warden's `InspectService`: read-only, and open to every user of the node.
//!
//! * Queries run inside the warden's event loop, which has deadlines to keep. So each query must finish quickly,
//!   however much data there is.
//! * Memory per reader is bounded, because a client can open many calls and read none.
//! * A query is cancelled when its client disconnects.

use super::agents_socket::ReplyStream;
use super::mailbox::{Mailbox, WardenSnapshot};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::{EpisodeId, SubjectName, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::server::calling_process;
use zeta_bft_net::v1;
use zeta_bft_net::v1::inspect_service_server::{InspectService, InspectServiceServer, SERVICE_NAME};
use zeta_bft_published::own_text::{OwnTextReaders, TextReader};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::snapshot::CoreSnapshot;
use zeta_bft_status::tracker::ProblemTracker;
use zeta_bft_status::{self as inspect, ViewContext, receipts};

/// Minimum time between two status updates sent to one watching client.
const WATCH_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of status updates queued for a client of the `Watch` stream. A slow client gets newer updates once it
/// catches up.
const WATCH_QUEUE_CAPACITY: usize = 2;

/// Maximum bytes of receipts in a reply to `zeta-bft explain`, which must fit in one gRPC message. Older receipts are
/// left out, but `zeta-bft history` shows them.
const MAX_RECEIPT_BYTES: usize = MAX_MESSAGE / 4;

/// How many history entries are fetched from the warden's event loop at a time. More are fetched once the client has
/// read these.
const HISTORY_BATCH: usize = 4;

/// The settings that are needed, besides the protocol core's state, to build a status view.
#[derive(Clone, Debug)]
pub struct Committee {
    /// The agents that may vote.
    pub roster: Arc<Roster>,
    /// The subjects and their repair rules.
    pub policy: Arc<Policy>,
    /// Whether personas run as separate users.
    pub isolation: bool,
    /// Whether the journal is unusable because of its disk, rather than its content.
    pub disk_trouble: bool,
}

impl Committee {
    /// Borrows these settings in the form that the status crate needs to build a view at `now`.
    pub(super) fn view_context(&self, now: Timestamp) -> ViewContext<'_> {
        let Self { roster, policy, isolation, disk_trouble } = self;
        ViewContext { roster, policy, is_isolated: *isolation, has_disk_trouble: *disk_trouble, now }
    }

    fn find_subject(&self, name: &str) -> Result<SubjectName, Status> {
        self.policy.named(name).map_err(|error| Status::not_found(error.to_string()))
    }

    /// Builds the view of all subjects and agents. The node's overall status is not filled in.
    fn view_without_status(&self, snapshot: &WardenSnapshot<'_>) -> v1::QuorumView {
        let last_action = |subject: &SubjectName| receipts::last_action(snapshot.receipts, snapshot.durable, subject);
        inspect::view_without_status(&snapshot.view, self.view_context(snapshot.now), last_action)
    }

    fn subject_view(&self, snapshot: &WardenSnapshot<'_>, subject: &SubjectName) -> Option<v1::SubjectView> {
        self.view_without_status(snapshot).subjects.into_iter().find(|view| view.name == subject.as_str())
    }

    /// Builds the status view and the problem list, for the whole node or for one `subject`.
    pub(super) fn overview(
        &self,
        core: &CoreSnapshot,
        tracker: &ProblemTracker,
        subject: Option<&SubjectName>,
    ) -> NodeOverview {
        let mut overview = tracker.overview(core, self.view_context(core.now), clock::unix_ms());
        // When the query is about one subject, leave out node warnings such as a full disk or a failing pod, so that
        // they do not make the answer "degraded".
        if let Some(subject) = subject {
            overview = overview.without_warnings(subject.as_str());
        }
        inspect::keep_only_subject(&mut overview.view, subject);
        overview
    }

    /// Explains a subject's current state, or the outcome of an episode.
    fn explain(
        &self,
        snapshot: &WardenSnapshot<'_>,
        subject_or_episode: &str,
        reader: &TextReader,
    ) -> Result<v1::Explanation, Status> {
        let (subject, episode) = match self.policy.named(subject_or_episode) {
            Ok(subject) => (subject, None),
            Err(_) => {
                let episode = subject_or_episode.parse::<EpisodeId>().map_err(|_| {
                    Status::not_found(format!(
                        "`{subject_or_episode}` is neither a subject nor an episode number such as `3.17`; `zeta-bft quorum` \
                         lists the subjects"
                    ))
                })?;
                (self.find_episode_subject(snapshot, episode)?, Some(episode))
            }
        };

        let status = snapshot.view.subjects.iter().find(|status| status.subject == subject);
        let status = status.ok_or_else(|| Status::not_found(format!("no state is known for {subject} yet")))?;
        let receipts =
            receipts::newest_ended_entries(snapshot.receipts, snapshot.durable, MAX_RECEIPT_BYTES, reader, |receipt| {
                receipt.subject == subject && episode.is_none_or(|wanted| receipt.episode == wanted)
            });

        let current_summary = inspect::subject_summary(status, self.view_context(snapshot.now));
        let summary = match episode {
            Some(past) if past != status.episode => {
                let ended = match receipts.iter().rev().find_map(inspect::runbooks::record::to_repair_entry) {
                    Some(last) => format!("{}, outcome {}", last.action, last.outcome.as_deref().unwrap_or("unknown")),
                    None => "no repair ran".to_owned(),
                };
                format!("Episode {past} of {subject} has ended: {ended}. Now {current_summary}")
            }
            _ => current_summary,
        };

        Ok(v1::Explanation {
            subject: self.subject_view(snapshot, &subject),
            summary,
            timeline: snapshot.timelines.entries(&subject, episode, reader),
            receipts,
            ..v1::Explanation::default()
        })
    }

    /// Finds the subject of `episode` among the current episodes, then in the timelines, and then in the receipts.
    fn find_episode_subject(&self, snapshot: &WardenSnapshot<'_>, episode: EpisodeId) -> Result<SubjectName, Status> {
        if let Some(status) = snapshot.view.subjects.iter().find(|status| status.episode == episode) {
            return Ok(status.subject.clone());
        }
        if let Some(subject) = snapshot.timelines.subject_of(episode) {
            return Ok(subject.clone());
        }
        snapshot.receipts.subject_of(episode).cloned().ok_or_else(|| {
            Status::not_found(format!("episode {episode} is not a recent episode; look for it with `zeta-bft history`"))
        })
    }
}

/// The read-only gRPC service that gives any user the node's status, explanations and history.
pub(crate) struct InspectSocket {
    committee: Arc<Committee>,
    mailbox: Mailbox,
    readers: OwnTextReaders,
}

impl InspectSocket {
    pub const NAME: &'static str = SERVICE_NAME;

    pub(crate) fn new(committee: Committee, mailbox: Mailbox, readers: OwnTextReaders) -> Self {
        Self { committee: Arc::new(committee), mailbox, readers }
    }

    pub fn routes(self) -> Routes {
        Routes::new(InspectServiceServer::new(self).max_decoding_message_size(MAX_MESSAGE))
    }

    /// Runs `query` on a snapshot inside the warden's event loop.
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Committee, &WardenSnapshot<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let committee = Arc::clone(&self.committee);
        Ok(self.mailbox.look(move |snapshot| query(&committee, snapshot)).await?)
    }

    fn requested_subject(&self, request: &v1::QuorumRequest) -> Result<Option<SubjectName>, Status> {
        request.subject.as_deref().map(|name| self.committee.find_subject(name)).transpose()
    }

    fn calling_reader<T>(&self, request: &Request<T>) -> TextReader {
        match calling_process(request) {
            Ok(caller) => self.readers.reader(caller.uid, &self.committee.policy),
            Err(_) => TextReader::Anyone,
        }
    }

    /// Turns an overview into the answer to `request`. The problem list is large, so only a client that asks gets it.
    fn view_encoder(&self, request: &Request<v1::QuorumRequest>) -> impl Fn(NodeOverview) -> v1::QuorumView + use<> {
        let with_problems = request.get_ref().with_problems;
        let reader = self.calling_reader(request);

        move |overview| {
            let overview = overview.for_reader(&reader);
            if with_problems { overview.encode() } else { overview.view }
        }
    }
}

#[tonic::async_trait]
impl InspectService for InspectSocket {
    async fn quorum(&self, request: Request<v1::QuorumRequest>) -> Result<Response<v1::QuorumView>, Status> {
        let subject = self.requested_subject(request.get_ref())?;
        let overview =
            self.committee.overview(&self.mailbox.snapshot().await?, &self.mailbox.tracker, subject.as_ref());
        Ok(Response::new(self.view_encoder(&request)(overview)))
    }

    type WatchStream = ReplyStream<v1::QuorumView>;

    async fn watch(&self, request: Request<v1::QuorumRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let subject = self.requested_subject(request.get_ref())?;
        let (views, watched) = mpsc::channel(WATCH_QUEUE_CAPACITY);
        tokio::spawn(stream_views(Arc::clone(&self.committee), self.mailbox.clone(), subject, views));
        let views = ReceiverStream::new(watched).map(self.view_encoder(&request)).map(Ok);
        Ok(Response::new(Box::pin(views)))
    }

    async fn subject(&self, request: Request<v1::SubjectRequest>) -> Result<Response<v1::SubjectView>, Status> {
        let subject = self.committee.find_subject(&request.get_ref().subject)?;
        let view = self.query(move |committee, snapshot| committee.subject_view(snapshot, &subject)).await?;
        view.map(Response::new).ok_or_else(|| Status::not_found("no state is known for this subject yet"))
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::Explanation>, Status> {
        let reader = self.calling_reader(&request);
        let about = request.into_inner().about;
        self.query(move |committee, snapshot| committee.explain(snapshot, &about, &reader)).await?.map(Response::new)
    }

    type HistoryStream = ReplyStream<v1::HistoryEntry>;

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        let subject = request.get_ref().subject.as_deref().map(|name| self.committee.find_subject(name)).transpose()?;
        let (entries, receiver) = mpsc::channel(1);
        tokio::spawn(stream_history(self.mailbox.clone(), subject, self.calling_reader(&request), entries));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// Runs a query, or cancels it and returns `None` if the client disconnects. The task that calls this outlives its gRPC
/// call, so an abandoned query would otherwise stay in the queue.
async fn query_unless_closed<R, T>(replies: &mpsc::Sender<R>, query: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = replies.closed() => None,
        result = query => Some(result),
    }
}

/// Streams the finished repairs, fetching more as the client reads. Records that reach the disk after the stream has
/// begun are left out.
async fn stream_history(
    mailbox: Mailbox,
    subject: Option<SubjectName>,
    reader: TextReader,
    entries: mpsc::Sender<Result<v1::HistoryEntry, Status>>,
) {
    let mut last_sent_seq = 0;
    let mut final_seq = None;
    loop {
        let wanted = subject.clone();
        let reader = reader.clone();
        let queried = mailbox.look(move |snapshot| {
            let final_seq = final_seq.unwrap_or(snapshot.durable);
            let ended = receipts::ended_entries(snapshot.receipts, last_sent_seq, final_seq, &reader, |receipt| {
                wanted.as_ref().is_none_or(|wanted| *wanted == receipt.subject)
            });
            (final_seq, ended.take(HISTORY_BATCH).collect::<Vec<_>>())
        });

        let batch = match query_unless_closed(&entries, queried).await {
            None => return,
            Some(Ok((durable, batch))) => {
                final_seq = Some(durable);
                batch
            }
            Some(Err(stopping)) => {
                // Send the error to the client, which would otherwise take the partial history for complete.
                let _ = entries.send(Err(stopping.into())).await;
                return;
            }
        };

        let may_have_more = batch.len() == HISTORY_BATCH;
        for entry in batch {
            last_sent_seq = entry.seq;
            if entries.send(Ok(entry)).await.is_err() {
                return;
            }
        }
        if !may_have_more {
            return;
        }
    }
}

/// Sends the node's status immediately and after every change, until the client disconnects or the warden stops.
async fn stream_views(
    committee: Arc<Committee>,
    mailbox: Mailbox,
    subject: Option<SubjectName>,
    views: mpsc::Sender<NodeOverview>,
) {
    let mut changes = mailbox.news();
    let mut last_sent = None;
    loop {
        let Some(Ok(core)) = query_unless_closed(&views, mailbox.snapshot()).await else { return };
        let overview = committee.overview(&core, &mailbox.tracker, subject.as_ref());

        // Ages grow all the time, so they do not count as a change.
        let kinds: Vec<_> = overview.problems.iter().map(|problem| problem.cause).collect();
        let ageless = (inspect::without_ages(&overview.view), kinds, overview.results.newest_runbook_receipt);
        if last_sent.as_ref() != Some(&ageless) {
            last_sent = Some(ageless);
            if views.send(overview).await.is_err() {
                return;
            }
        }

        tokio::select! {
            () = views.closed() => return,
            () = tokio::time::sleep(WATCH_PAUSE) => {}
        }
        tokio::select! {
            () = views.closed() => return,
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests;
