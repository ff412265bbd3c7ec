//! Sends the warden's status report and its list of problems together in one `QuorumView` message.
//!
//! Released protobuf messages cannot gain a field, so the list travels as JSON in an extra entry at the end of the
//! message's `notes`. A client asks for the list by sending [`HEADER`], and a response that contains the list has the
//! same header.

use super::Status;
use super::problems::{self, Kind, Problem, Severity};
use super::results::Results;
use tonic::metadata::{MetadataMap, MetadataValue};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::wire::v1::{QuorumRequest, QuorumView};

const HEADER: &str = "zeta-bft-problems";

#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub view: QuorumView,
    /// The node's problems, most important first.
    pub problems: Vec<Problem>,
    pub results: Results,
}

impl Overview {
    /// Sets the status and the notes of `view` from `problems`. Nothing else decides a node's status.
    pub fn new(mut view: QuorumView, mut problems: Vec<Problem>, results: Results) -> Self {
        problems::sort(&mut problems);
        let status = match problems.first() {
            _ if view.vendors_live < view.threshold => Status::Lost,
            Some(worst) if worst.severity > Severity::Notice => Status::Degraded,
            _ => Status::Healthy,
        };
        view.status = status.to_string();
        view.notes = problems.iter().flat_map(notes).chain(settings_notes(&view).map(str::to_owned)).collect();
        Self { view, problems, results }
    }

    /// The overview as it would be without the warnings about a k3s node's resources, pods and rollback.
    pub fn without_warnings(mut self) -> Self {
        self.problems.retain(|problem| !is_mere_warning(problem));
        Self::new(self.view, self.problems, self.results)
    }

    /// Whether the node is degraded, but only by warnings about a k3s node's resources and pods, or by a rollback of k3s.
    pub fn has_only_warnings(&self) -> bool {
        let mut degrading = self.problems.iter().filter(|problem| problem.severity > Severity::Notice).peekable();
        self.view.status == Status::Degraded.as_str() && degrading.peek().is_some() && degrading.all(is_mere_warning)
    }

    /// Whether the node or a persona is starting, and nothing else degrades the node.
    pub fn is_starting(&self) -> bool {
        let is_start = |problem: &Problem| problem.kind == Kind::Starting;
        self.problems.iter().any(is_start)
            && self.problems.iter().all(|problem| is_start(problem) || problem.severity == Severity::Notice)
    }

    /// The status to show to a person: "starting" during startup, otherwise `view.status`. Machine-readable output uses
    /// `view.status`, which is never "starting".
    pub fn word(&self) -> &str {
        if self.is_starting() { "starting" } else { &self.view.status }
    }

    /// Builds a request for the view and the problem list.
    pub fn request(request: QuorumRequest) -> tonic::Request<QuorumRequest> {
        let mut request = tonic::Request::new(request);
        mark(request.metadata_mut());
        request
    }

    pub fn encode(self, with_list: bool) -> QuorumView {
        let Self { mut view, problems, results } = self;
        if with_list {
            view.notes.push(serde_json::to_string(&(problems, results)).expect("these types have no map"));
        }
        view
    }

    /// Reverses [`Self::encode`], which appends the problem list to `view.notes` as JSON if `with_list` is set. Agents
    /// and older wardens do not send that list, so problems are then built from their plain-text notes.
    pub fn decode(mut view: QuorumView, with_list: bool) -> Self {
        let list = if with_list { view.notes.pop() } else { None };
        let (problems, results) = list.and_then(|list| serde_json::from_str(&list).ok()).unwrap_or_else(|| {
            let is_setting = |note: &str| settings_notes(&view).any(|setting| setting == note);
            let notes = view.notes.iter().filter(|note| view.status != Status::Healthy.as_str() && !is_setting(note));
            let problem = |note| Problem::new(Kind::Other, Severity::Warning, note, "Run `zeta-bft doctor`.");
            (notes.map(problem).collect(), Results::default())
        });
        Self { view, problems, results }
    }

    pub fn of_response(response: tonic::Response<QuorumView>) -> Self {
        let with_list = is_marked(response.metadata());
        Self::decode(response.into_inner(), with_list)
    }
}

/// Sets the header with which a request asks for the list of problems, or a response says that it contains the list.
pub fn mark(metadata: &mut MetadataMap) {
    metadata.insert(HEADER, MetadataValue::from_static("1"));
}

pub fn is_marked(metadata: &MetadataMap) -> bool {
    metadata.contains_key(HEADER)
}

fn notes(problem: &Problem) -> impl Iterator<Item = String> {
    let repair =
        problem.subject.as_ref().zip(problem.repair.as_ref()).map(|(name, repair)| format!("{name}: {repair}"));
    let recovery = problem.next_step.clone().filter(|_| problem.kind == Kind::Journal);
    // `Kind::Repair` means that the subject is healthy but its repair has not finished. Show only the note on the
    // repair, and omit `text`, which describes the subject's health.
    let text = Some(problem.text.clone()).filter(|_| problem.kind != Kind::Repair || repair.is_none());
    [text, repair, recovery].into_iter().flatten()
}

/// Notes on settings that weaken the committee but do not count as problems.
pub fn settings_notes(view: &QuorumView) -> impl Iterator<Item = &'static str> + use<> {
    let notes = [
        (view.mode == Mode::Observe.as_str(), "mode observe: faults are recorded but not repaired"),
        (view.drill, "drill: repair budgets and cool-downs are disabled"),
        (!view.isolation, "isolation off: personas share a user, and one could stop another or read its key"),
    ];
    notes.into_iter().filter_map(|(applies, note)| applies.then_some(note))
}

/// Whether the problem leaves every subject and the committee working.
fn is_mere_warning(problem: &Problem) -> bool {
    problem.kind.is_node_warning() || problem.kind == Kind::RolledBack
}
