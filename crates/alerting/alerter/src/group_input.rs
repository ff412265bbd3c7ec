//! Sorts the conditions into groups.

use super::conditions::{Condition, StepContext, listed_condition, subject_conditions};
use super::group::{AlertGroup, GroupKey};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::warden::facts::SubjectFacts;

/// One group's part of the facts.
pub(super) struct GroupInput<'a> {
    pub(super) key: GroupKey,
    /// In order of preference.
    pub(super) conditions: Vec<Condition>,
    /// Set for a subject's group, unless that subject is no longer configured.
    pub(super) subject: Option<&'a SubjectFacts>,
}

/// Returns the input of each group that exists or that the facts call for.
pub(super) fn prepare_group_inputs<'a>(
    context: StepContext<'a>,
    groups: &BTreeMap<GroupKey, AlertGroup>,
) -> Vec<GroupInput<'a>> {
    let mut inputs: BTreeMap<_, _> = groups.keys().map(|key| (key.clone(), (Vec::new(), None))).collect();
    for condition in context.facts.node.listed_problems.iter().map(|listed| listed_condition(context, listed)) {
        let (conditions, _) = inputs.entry(GroupKey::Problem(condition.topic.clone())).or_default();
        // Of several conditions with one topic, only the first counts.
        if conditions.is_empty() {
            conditions.push(condition);
        }
    }

    for subject in context.enabled_subjects() {
        let key = GroupKey::Subject(subject.name.to_string());
        let conditions = subject_conditions(context, subject);
        if groups.contains_key(&key) || subject.outage.is_some() || !conditions.is_empty() {
            inputs.insert(key, (conditions, Some(subject)));
        }
    }
    inputs.into_iter().map(|(key, (conditions, subject))| GroupInput { key, conditions, subject }).collect()
}
