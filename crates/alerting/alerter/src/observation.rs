//! Sorts the conditions into groups.

use super::conditions::{Condition, Context, of_node, of_subject};
use super::downtime::Downtime;
use super::group::{Group, Key};
use std::collections::BTreeMap;
use zeta_bft_core::protocol::warden::facts::SubjectFacts;

/// One group's part of the facts.
pub(super) struct Observation<'a> {
    pub(super) key: Key,
    /// In order of preference.
    pub(super) conditions: Vec<Condition>,
    /// Set for a subject's group, unless that subject is no longer configured.
    pub(super) subject: Option<&'a SubjectFacts>,
}

/// One observation for each group that exists, or that the facts begin. It brings each subject's downtime up to date.
pub(super) fn observe<'a>(context: Context<'a>, groups: &mut BTreeMap<Key, Group>) -> Vec<Observation<'a>> {
    let mut all: BTreeMap<_, _> = groups.keys().map(|key| (key.clone(), (Vec::new(), None))).collect();
    for condition in of_node(context) {
        let (conditions, _) = all.entry(Key::Problem(condition.topic.clone())).or_default();
        if conditions.is_empty() {
            conditions.push(condition);
        }
    }

    for subject in context.subjects() {
        let key = Key::Subject(subject.name.to_string());
        if subject.outage.is_some() {
            groups.entry(key.clone()).or_insert_with(|| Group::new(context.now));
        }
        if let Some(group) = groups.get_mut(&key) {
            group.downtime.follow(context, subject, !group.alerts.is_empty());
        }

        let downtime = groups.get(&key).map(|group| &group.downtime);
        let is_overdue = downtime.is_some_and(|downtime| downtime.is_overdue(context, subject));
        let conditions = of_subject(context, subject, downtime.and_then(Downtime::start), is_overdue);
        if downtime.is_some() || !conditions.is_empty() {
            all.insert(key, (conditions, Some(subject)));
        }
    }
    all.into_iter().map(|(key, (conditions, subject))| Observation { key, conditions, subject }).collect()
}
