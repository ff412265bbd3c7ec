//! What one agent tells `explain` about k3s or a probed unit, and its encoding.
//!
//! The released reply has only a list of findings, so changes and facts travel as entries with reserved rule names.
//! Only this module knows them.

use super::changes::ChangeSummary;
use zeta_bft_core::wire::v1::LookView;

const CHANGES_RULE: &str = "(changes)";
const FACT_RULE: &str = "node-fact";

/// [`ChangeSummary::has_new_binary`], in the entry's `held_back` field. Older clients ignore it.
const NEW_BINARY: &str = "new-binary";
const SAME_BINARY: &str = "same-binary";
/// How older agents, which leave that field empty, describe a new binary. Do not reword these with the messages.
const OLDER_NEW_BINARY_PHRASES: [&str; 2] = ["k3s changed from ", "the k3s binary changed"];

/// One agent's latest finding about a subject, with the changes and facts that `explain` shows beside it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// The matching k3s rule or the probe's result. It also carries the observation's author and age.
    pub finding: LookView,
    /// What has changed since k3s was last stable.
    pub changes: Option<ChangeSummary>,
    /// Lines about the Node's conditions, containerd and the free resources.
    pub facts: Vec<String>,
}

impl Observation {
    /// Encodes the observation as the entries of an `explain` reply.
    pub fn encode(self) -> Vec<LookView> {
        let entry = |rule: &str, says| LookView {
            persona: self.finding.persona.clone(),
            age_ms: self.finding.age_ms,
            row: rule.to_owned(),
            says,
            ..LookView::default()
        };

        let mut entries = Vec::new();
        if let Some(ChangeSummary { what, way_back, has_new_binary }) = self.changes {
            let binary = if has_new_binary { NEW_BINARY } else { SAME_BINARY };
            entries.push(LookView { seen: way_back, held_back: Some(binary.to_owned()), ..entry(CHANGES_RULE, what) });
        }
        entries.extend(self.facts.into_iter().map(|fact| entry(FACT_RULE, fact)));

        // The finding must be last, because older clients read only the last entry.
        entries.push(self.finding);
        entries
    }

    /// Decodes the entries of an `explain` reply. Returns `None` if the agent has no finding. All text is untrusted.
    pub fn decode(mut entries: Vec<LookView>) -> Option<Self> {
        let finding = entries.pop()?;
        let changes = entries.iter().find(|entry| entry.row == CHANGES_RULE).map(decode_changes);
        let facts = entries.into_iter().filter(|entry| entry.row == FACT_RULE).map(|entry| entry.says).collect();
        Some(Self { finding, changes, facts })
    }
}

/// Decodes the entry that carries a [`ChangeSummary`]. An older agent sends no flag for a new binary, so it is then
/// inferred from the text.
fn decode_changes(entry: &LookView) -> ChangeSummary {
    let has_new_binary = match &entry.held_back {
        Some(flag) => flag == NEW_BINARY,
        None => OLDER_NEW_BINARY_PHRASES.iter().any(|phrase| entry.says.contains(phrase)),
    };
    ChangeSummary { what: entry.says.clone(), way_back: entry.seen.clone(), has_new_binary }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(what: &str, has_new_binary: bool) -> Observation {
        Observation {
            finding: LookView { row: "crash-loop".into(), ..LookView::default() },
            changes: Some(ChangeSummary { what: what.into(), way_back: "undo".into(), has_new_binary }),
            facts: vec!["containerd answers".into()],
        }
    }

    #[test]
    fn an_observation_survives_its_encoding_whatever_its_wording() {
        for sent in
            [observation("upgraded", true), observation("the k3s binary changed", false), Observation::default()]
        {
            assert_eq!(Observation::decode(sent.clone().encode()), Some(sent));
        }
        assert_eq!(Observation::decode(Vec::new()), None);
    }

    #[test]
    fn older_clients_find_the_entries_that_they_expect() {
        let entries = observation("upgraded", true).encode();
        let fields: Vec<_> = entries.iter().map(|entry| [&*entry.row, &*entry.says, &*entry.seen]).collect();
        assert_eq!(
            fields,
            [["(changes)", "upgraded", "undo"], ["node-fact", "containerd answers", ""], ["crash-loop", "", ""]]
        );
    }

    #[test]
    fn an_older_agents_reply_decodes_to_the_same_changes() {
        for sent in [observation("k3s changed from v1 to v2.", true), observation("config.yaml changed.", false)] {
            let mut entries = sent.clone().encode();
            entries[0].held_back = None;
            assert_eq!(Observation::decode(entries), Some(sent));
        }
    }
}
