//! Compatibility with daemons and clients up to 0.3.0, which lack some message fields. They use seven headers instead,
//! and take the problem list as JSON from the last of a view's notes.
//!
//! A sender does not know its peer's version, so it sends both the field and the header. A receiver uses the header
//! only if the field is not set. The problem list is large, and is sent only in the form that the client asked for.
//!
//! A new field needs nothing here.

use crate::v1::{
    Attention, CollectResponse, EpisodeResult, Finding, FleetReport, ProblemList, ProblemView, QuorumRequest,
    QuorumView, RunRequest, Severity, TicksResponse,
};
use serde::{Deserialize, Serialize};
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status, Streaming};

const ERROR_LINE: &str = "zeta-bft-error-line-bin";
const FAILING_SINCE: &str = "zeta-bft-failing-since";
const NEEDS_RESULT: &str = "zeta-bft-needs-result";
const SKIPPED: &str = "zeta-bft-skipped";
const SLOW_DOWN: &str = "zeta-bft-slow-down";
const NEWEST_SILENCE: &str = "zeta-bft-newest-silence";
/// On a request, asks for the problem list. On a response, says that each view's last note is that list.
const PROBLEMS: &str = "zeta-bft-problems";

/// A message with fields that older peers read from headers.
pub trait WriteHeaders {
    fn write(&self, headers: &mut MetadataMap);
}

/// A message with fields that older peers do not set, and that their headers supply.
pub trait ReadHeaders {
    fn read(&mut self, headers: &MetadataMap);
}

/// Wraps `message` in a request, and repeats as headers the fields that an older peer reads from headers.
pub fn request_with_headers<T: WriteHeaders>(message: T) -> Request<T> {
    let mut request = Request::new(());
    message.write(request.metadata_mut());
    request.map(|()| message)
}

/// Wraps `message` in a response, and repeats as headers the fields that an older peer reads from headers.
pub fn response_with_headers<T: WriteHeaders>(message: T) -> Response<T> {
    let mut response = Response::new(());
    message.write(response.metadata_mut());
    response.map(|()| message)
}

/// Takes a request's message, and fills the fields that an older peer sent as headers.
pub fn read_request<T: ReadHeaders>(request: Request<T>) -> T {
    let (headers, _, message) = request.into_parts();
    fill_from_headers(message, &headers)
}

/// Takes the first message of a streamed request, if it has one, and fills the fields that an older peer sent as
/// headers.
pub async fn read_first_message<T: ReadHeaders>(request: Request<Streaming<T>>) -> Result<Option<T>, Status> {
    let (headers, _, mut messages) = request.into_parts();
    Ok(messages.message().await?.map(|message| fill_from_headers(message, &headers)))
}

/// Takes a response's message, and fills the fields that an older peer sent as headers.
pub fn read_response<T: ReadHeaders>(response: Response<T>) -> T {
    let (headers, message, _) = response.into_parts();
    fill_from_headers(message, &headers)
}

/// The messages of a streamed response.
pub struct ResponseStream<T> {
    headers: MetadataMap,
    messages: Streaming<T>,
}

impl<T: ReadHeaders> ResponseStream<T> {
    pub fn new(response: Response<Streaming<T>>) -> Self {
        let (headers, messages, _) = response.into_parts();
        Self { headers, messages }
    }

    /// Waits for the next message, and fills the fields that an older peer sent as headers. `None` once the stream has
    /// ended.
    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        Ok(self.messages.message().await?.map(|message| fill_from_headers(message, &self.headers)))
    }
}

fn fill_from_headers<T: ReadHeaders>(mut message: T, headers: &MetadataMap) -> T {
    message.read(headers);
    message
}

fn write_number(headers: &mut MetadataMap, name: &'static str, number: Option<u64>) {
    if let Some(number) = number {
        headers.insert(name, number.into());
    }
}

/// Adds the header with the value 1 if `is_set`. Otherwise the header is left out.
fn write_flag(headers: &mut MetadataMap, name: &'static str, is_set: bool) {
    write_number(headers, name, is_set.then_some(1));
}

fn read_number<T: std::str::FromStr>(headers: &MetadataMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

impl WriteHeaders for TicksResponse {
    fn write(&self, headers: &mut MetadataMap) {
        if let Some(line) = &self.error_line {
            headers.insert_bin(ERROR_LINE, MetadataValue::from_bytes(line.as_bytes()));
        }
        write_number(headers, FAILING_SINCE, self.failing_since_ms);
    }
}

impl ReadHeaders for TicksResponse {
    fn read(&mut self, headers: &MetadataMap) {
        if self.error_line.is_none() {
            let line = headers.get_bin(ERROR_LINE).and_then(|line| line.to_bytes().ok());
            self.error_line = line.map(|line| String::from_utf8_lossy(&line).into_owned());
        }
        self.failing_since_ms = self.failing_since_ms.or_else(|| read_number(headers, FAILING_SINCE));
    }
}

impl WriteHeaders for RunRequest {
    fn write(&self, headers: &mut MetadataMap) {
        write_flag(headers, NEEDS_RESULT, self.needs_result);
    }
}

impl ReadHeaders for RunRequest {
    fn read(&mut self, headers: &MetadataMap) {
        self.needs_result |= headers.contains_key(NEEDS_RESULT);
    }
}

impl WriteHeaders for CollectResponse {
    fn write(&self, headers: &mut MetadataMap) {
        write_flag(headers, SKIPPED, self.skipped);
        write_number(headers, SLOW_DOWN, self.slow_down.filter(|factor| *factor > 1).map(u64::from));
    }
}

impl ReadHeaders for CollectResponse {
    fn read(&mut self, headers: &MetadataMap) {
        self.skipped |= headers.contains_key(SKIPPED);
        self.slow_down = self.slow_down.or_else(|| read_number(headers, SLOW_DOWN));
    }
}

impl WriteHeaders for FleetReport {
    fn write(&self, headers: &mut MetadataMap) {
        write_number(headers, NEWEST_SILENCE, self.newest_silence_ns);
    }
}

impl ReadHeaders for FleetReport {
    fn read(&mut self, headers: &MetadataMap) {
        self.newest_silence_ns = self.newest_silence_ns.or_else(|| read_number(headers, NEWEST_SILENCE));
    }
}

impl WriteHeaders for QuorumRequest {
    fn write(&self, headers: &mut MetadataMap) {
        write_flag(headers, PROBLEMS, self.with_problems);
    }
}

impl ReadHeaders for QuorumView {
    fn read(&mut self, headers: &MetadataMap) {
        if self.problem_list.is_none() && headers.contains_key(PROBLEMS) {
            let list = self.notes.pop().and_then(|note| serde_json::from_str::<JsonProblemList>(&note).ok());
            self.problem_list = list.map(ProblemList::from);
        }
    }
}

/// The form in which a client wants a view's problem list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemListForm {
    Omitted,
    Field,
    LastNote,
}

impl ProblemListForm {
    /// The form that the client asked for: with the request's field, with the header that an older client sends, or not
    /// at all.
    pub fn requested_by(request: &Request<QuorumRequest>) -> Self {
        if request.get_ref().with_problems {
            Self::Field
        } else if request.metadata().contains_key(PROBLEMS) {
            Self::LastNote
        } else {
            Self::Omitted
        }
    }

    /// Wraps `view` in a response, with its problem list in this form.
    pub fn to_response(self, view: QuorumView) -> Response<QuorumView> {
        self.response_with_flag(self.convert_view(view))
    }

    /// Wraps `views` in a streamed response, with each one's problem list in this form.
    pub fn to_streamed_response(
        self,
        views: impl Stream<Item = QuorumView>,
    ) -> Response<impl Stream<Item = QuorumView>> {
        self.response_with_flag(views.map(move |view| self.convert_view(view)))
    }

    /// Wraps `body` in a response, with a header that tells an older client if the list is in the last note.
    fn response_with_flag<T>(self, body: T) -> Response<T> {
        let mut response = Response::new(body);
        write_flag(response.metadata_mut(), PROBLEMS, self == Self::LastNote);
        response
    }

    /// Puts the view's problem list into this form.
    fn convert_view(self, mut view: QuorumView) -> QuorumView {
        match self {
            Self::Omitted => view.problem_list = None,
            Self::Field => {}
            Self::LastNote => {
                let list = JsonProblemList::from(view.problem_list.take().unwrap_or_default());
                view.notes.push(serde_json::to_string(&list).expect("these types have no map"));
            }
        }
        view
    }
}

#[derive(Serialize, Deserialize)]
struct JsonProblemList(Vec<JsonProblem>, JsonResults);

#[derive(Serialize, Deserialize)]
struct JsonProblem {
    kind: String,
    severity: Severity,
    subject: Option<String>,
    text: String,
    since_ms: Option<u64>,
    error: Option<String>,
    repair: Option<String>,
    attention: Option<Attention>,
    next_step: Option<String>,
    #[serde(default)]
    is_explained: bool,
}

#[derive(Serialize, Deserialize)]
struct JsonResults {
    episodes: Vec<(String, Finding)>,
    #[serde(default)]
    newest_runbook_receipt: u64,
}

impl From<ProblemList> for JsonProblemList {
    fn from(list: ProblemList) -> Self {
        let problems = list.problems.into_iter().map(|problem| JsonProblem {
            severity: problem.severity(),
            attention: Some(problem.attention()).filter(|attention| *attention != Attention::Unspecified),
            kind: problem.kind,
            subject: problem.subject,
            text: problem.text,
            since_ms: problem.since_ms,
            error: problem.error,
            repair: problem.repair,
            next_step: problem.next_step,
            is_explained: problem.is_explained,
        });
        let episodes = list.results.iter().map(|result| (result.episode.clone(), result.finding())).collect();

        Self(problems.collect(), JsonResults { episodes, newest_runbook_receipt: list.newest_runbook_receipt })
    }
}

#[allow(clippy::needless_update, reason = "a new field needs no change in this file")]
impl From<JsonProblemList> for ProblemList {
    fn from(JsonProblemList(problems, results): JsonProblemList) -> Self {
        let problems = problems.into_iter().map(|problem| ProblemView {
            kind: problem.kind,
            severity: problem.severity.into(),
            subject: problem.subject,
            text: problem.text,
            since_ms: problem.since_ms,
            error: problem.error,
            repair: problem.repair,
            attention: problem.attention.unwrap_or_default().into(),
            next_step: problem.next_step,
            is_explained: problem.is_explained,
            ..ProblemView::default()
        });
        let episodes = results.episodes.into_iter().map(|(episode, finding)| EpisodeResult {
            episode,
            finding: finding.into(),
            ..EpisodeResult::default()
        });

        Self {
            problems: problems.collect(),
            results: episodes.collect(),
            newest_runbook_receipt: results.newest_runbook_receipt,
            ..Self::default()
        }
    }
}
