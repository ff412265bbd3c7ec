//! Sorts the conditions into groups.

use super::conditions::{Condition, Context, of_node, of_subject};
use super::group::{Group, Key};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::warden::facts::{Health, SubjectFacts};

/// One group's part of the facts.
pub(super) struct Observation<'a> {
    pub(super) key: Key,
    /// In order of preference.
    pub(super) conditions: Vec<Condition>,
    /// Set for a subject's group, unless that subject is no longer configured.
    pub(super) subject: Option<&'a SubjectFacts>,
}

/// One observation for each group that exists, or that the facts begin.
pub(super) fn observe<'a>(context: Context<'a>, groups: &BTreeMap<Key, Group>) -> Vec<Observation<'a>> {
    let mut all: BTreeMap<_, _> = groups.keys().map(|key| (key.clone(), (Vec::new(), None))).collect();
    for condition in of_node(context) {
        let (conditions, _) = all.entry(Key::Problem(condition.topic.clone())).or_default();
        if conditions.is_empty() {
            conditions.push(condition);
        }
    }

    for subject in &context.facts.warden.subjects {
        let key = Key::Subject(subject.name.to_string());
        let group = groups.get(&key);
        let is_overdue = group.is_some_and(|group| group.is_overdue(context, subject));

        let start = group.and_then(|group| group.outage_start(subject));
        let conditions = of_subject(context, subject, start, is_overdue);
        let is_quiet = conditions.is_empty() && (subject.outage.is_none() || subject.health == Health::Works);
        if group.is_some() || !is_quiet {
            all.insert(key, (conditions, Some(subject)));
        }
    }
    all.into_iter().map(|(key, (conditions, subject))| Observation { key, conditions, subject }).collect()
}
