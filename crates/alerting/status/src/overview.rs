//! The warden's status report together with its list of problems, and their conversion to and from a `QuorumView`.

use super::Status;
use super::problems::{self, Kind, Problem, Severity};
use super::results::Results;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{ProblemList, QuorumRequest, QuorumView};
use zeta_bft_net::grpc::older_peers;

#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// The view without its `problem_list`, which the other fields hold.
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
        view.status = Known(status);
        view.notes = problems.iter().flat_map(notes).chain(settings_notes(&view).map(str::to_owned)).collect();
        Self { view, problems, results }
    }

    /// The problem that lists a subject's health or repair, with the response to it.
    pub fn of_subject(&self, name: &str) -> Option<&Problem> {
        let is_of_state = |problem: &&Problem| problem.kind.is_of_state() && problem.subject.as_deref() == Some(name);
        self.problems.iter().find(is_of_state)
    }

    /// The overview as it would be without the warnings about a k3s node's resources, pods and rollback.
    pub fn without_warnings(mut self) -> Self {
        self.problems.retain(|problem| !is_mere_warning(problem));
        Self::new(self.view, self.problems, self.results)
    }

    /// Whether the node is degraded, but only by warnings about a k3s node's resources and pods, or by a rollback of k3s.
    pub fn has_only_warnings(&self) -> bool {
        let mut degrading = self.problems.iter().filter(|problem| problem.severity > Severity::Notice).peekable();
        self.view.status == Status::Degraded && degrading.peek().is_some() && degrading.all(is_mere_warning)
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
        older_peers::request(QuorumRequest { with_problems: true, ..request })
    }

    pub fn encode(self) -> QuorumView {
        let list = ProblemList {
            problems: self.problems.into_iter().map(Into::into).collect(),
            results: self.results.encode(),
            newest_runbook_receipt: self.results.newest_runbook_receipt,
        };
        QuorumView { problem_list: Some(list), ..self.view }
    }

    /// Reverses [`Self::encode`]. If the view has no problem list, problems are built from its plain-text notes.
    pub fn decode(mut view: QuorumView) -> Self {
        let Some(list) = view.problem_list.take() else {
            return Self { problems: problems_of_notes(&view), view, results: Results::default() };
        };

        let problems = list.problems.into_iter().map(Into::into).collect();
        Self { view, problems, results: Results::decode(&list.results, list.newest_runbook_receipt) }
    }

    pub fn of_response(response: tonic::Response<QuorumView>) -> Self {
        Self::decode(older_peers::read_response(response))
    }
}

fn problems_of_notes(view: &QuorumView) -> Vec<Problem> {
    let is_setting = |note: &str| settings_notes(view).any(|setting| setting == note);
    let notes = view.notes.iter().filter(|note| view.status != Status::Healthy && !is_setting(note));
    notes.map(|note| Problem::new(Kind::Other, Severity::Warning, note, "See the warden's log.")).collect()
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
        (view.mode == Mode::Observe, "mode observe: faults are recorded but not repaired"),
        (view.drill, "drill: repair budgets and cool-downs are disabled"),
        (!view.isolation, "isolation off: personas share a user, and one could stop another or read its key"),
    ];
    notes.into_iter().filter_map(|(applies, note)| applies.then_some(note))
}

/// Whether the problem leaves every subject and the committee working.
fn is_mere_warning(problem: &Problem) -> bool {
    problem.kind.is_node_warning() || problem.kind == Kind::RolledBack
}
