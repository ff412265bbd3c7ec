//! What one agent tells `explain` about k3s or a probed unit.

use super::changes::ChangeSummary;
use zeta_bft_core::wire::v1::{ChangeView, Explanation, LookView};

/// One agent's latest finding about a subject, with the changes and facts that `explain` shows beside it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// The matching k3s rule or the probe's result. It also carries the observation's author and age.
    pub finding: LookView,
    /// What has changed since k3s was last stable.
    pub changes: Option<ChangeSummary>,
    /// Lines about the Node's conditions, containerd and the free resources.
    pub facts: Vec<String>,
    /// Whether `finding` is known not to quote the subject. Only the agent has this.
    pub has_only_our_words: bool,
}

impl Observation {
    /// An `explain` reply that holds only this observation.
    pub fn encode(self) -> Explanation {
        let changes = self.changes.map(|ChangeSummary { what, way_back, has_new_binary }| ChangeView {
            what,
            way_back,
            has_new_binary,
        });
        Explanation { looks: vec![self.finding], changes, facts: self.facts, ..Explanation::default() }
    }

    /// Takes the observation from an agent's `explain` reply. Returns `None` if the agent has no finding. All text is
    /// untrusted.
    pub fn decode(mut reply: Explanation) -> Option<Self> {
        let changes = reply.changes.map(|ChangeView { what, way_back, has_new_binary }| ChangeSummary {
            what,
            way_back,
            has_new_binary,
        });
        Some(Self { finding: reply.looks.pop()?, changes, facts: reply.facts, has_only_our_words: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observation_survives_its_encoding() {
        let full = Observation {
            has_only_our_words: false,
            finding: LookView { row: "crash-loop".into(), ..LookView::default() },
            changes: Some(ChangeSummary { what: "upgraded".into(), way_back: "undo".into(), has_new_binary: true }),
            facts: vec!["containerd answers".into()],
        };
        for sent in [full, Observation::default()] {
            assert_eq!(Observation::decode(sent.clone().encode()), Some(sent));
        }
        assert_eq!(Observation::decode(Explanation::default()), None);
    }
}
