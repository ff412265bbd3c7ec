//! A snapshot of the node's state, and the facts that the alerter needs from it.

use super::sent::SentAlerts;
use crate::error_digests;
use crate::notice::Topic;
use std::collections::BTreeMap;
use zeta_bft_alerter::{DiskDependencies, NodeFacts};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Problem;
use zeta_bft_status::warnings::WarningReports;

/// The protocol core's facts, and the problem list that was built from them.
pub struct NodeSurvey {
    pub facts: WardenFacts,
    pub downtimes: zeta_bft_outages::Downtimes,
    pub overview: NodeOverview,
    /// Whether the problems outside the core have been collected at least once.
    pub is_complete: bool,
    pub disks: Option<DiskDependencies>,
}

impl NodeSurvey {
    /// Builds the alerter's facts about the node. `reports` are the agents' warnings by subject, once they are read.
    pub(super) fn node_facts(
        &self,
        paths: &Paths,
        sent: &SentAlerts,
        reports: Option<&BTreeMap<String, WarningReports>>,
    ) -> NodeFacts {
        let problems = &self.overview.problems;
        let is_starting = problems.iter().any(|problem| problem.cause == Cause::Starting && problem.subject.is_none());
        let unchecked =
            sent.open_pages().map(|open| &open.topic).filter(|topic| !self.is_warning_ruled_out(topic, reports));
        let has_outage = sent.open_pages().any(|open| open.text.outage.is_some());

        NodeFacts {
            listed_problems: problems.iter().filter_map(Problem::to_listed_problem).collect(),
            is_starting: is_starting || !self.is_complete,
            turned_off_personas: self.turned_off_personas().map(str::to_owned).collect(),
            unchecked_warnings: unchecked.cloned().collect(),
            error_lines: if has_outage { error_digests::load(paths) } else { BTreeMap::new() },
            diagnoses: sent.diagnosis_digests(),
            disks: self.disks.clone(),
        }
    }

    /// The personas that the configuration keeps stopped.
    pub(super) fn turned_off_personas(&self) -> impl Iterator<Item = &str> {
        let view = &self.overview.view;
        let subjects = view.subjects.iter().filter(|subject| zeta_bft_status::site::is_declared_stopped(subject));
        subjects.map(|subject| subject.name.as_str())
    }

    /// Whether a quorum of agents has checked for a warning without finding it. True for any other topic.
    fn is_warning_ruled_out(&self, topic: &Topic, reports: Option<&BTreeMap<String, WarningReports>>) -> bool {
        let cause = topic.cause;
        if cause.is_from_node_watch() {
            let Some(node_reports) = reports.and_then(|by_subject| by_subject.get(WarningReports::NODE)) else {
                return false;
            };
            return match &topic.reason {
                Some(key) => node_reports.has_warning_ended(cause, key),
                None => node_reports.have_all_warnings_ended(cause),
            };
        }

        if !cause.is_subject_warning() {
            return true;
        }
        let Some(key) = &topic.reason else { return true };
        let Some(reports) = reports else { return false };

        let sources = self.overview.view.subjects.iter().filter(|subject| match &topic.subject {
            Some(name) => subject.name == *name,
            None => cause.is_k3s_warning() && subject.kind == KindName::K3s,
        });
        sources.filter_map(|subject| reports.get(&subject.name)).all(|reports| reports.has_warning_ended(cause, key))
    }
}
