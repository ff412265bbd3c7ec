//! The one rule for a quorum outside the protocol core: count vendors, not agents.
//!
//! Several personas can share a vendor, and one faulty vendor controls all of them.

use std::collections::BTreeSet;

/// The number of distinct vendors among the authors of some reports.
pub(crate) fn count_vendors<V: Ord>(authors: impl IntoIterator<Item = V>) -> usize {
    authors.into_iter().collect::<BTreeSet<_>>().len()
}

/// Whether at least `quorum` distinct vendors are among the authors of some reports.
pub(crate) fn is_quorum<V: Ord>(authors: impl IntoIterator<Item = V>, quorum: usize) -> bool {
    count_vendors(authors) >= quorum.max(1)
}

/// Groups `(vendor, report)` pairs by `are_alike`, and returns the group with the most vendors.
pub fn largest_group<V: Ord + Copy, T: Copy>(reports: &[(V, T)], are_alike: impl Fn(T, T) -> bool) -> Vec<(V, T)> {
    let group = |one: T| reports.iter().copied().filter(|(_, other)| are_alike(one, *other)).collect::<Vec<_>>();
    let groups = reports.iter().map(|(_, one)| group(*one));
    groups.max_by_key(|group| count_vendors(group.iter().map(|(vendor, _)| *vendor))).unwrap_or_default()
}

/// The largest group of `(vendor, report)` pairs that `are_alike`, if it has at least `quorum` distinct vendors.
pub fn quorum_group<V: Ord + Copy, T: Copy>(
    reports: &[(V, T)],
    quorum: usize,
    are_alike: impl Fn(T, T) -> bool,
) -> Option<Vec<(V, T)>> {
    let group = largest_group(reports, are_alike);
    is_quorum(group.iter().map(|(vendor, _)| *vendor), quorum).then_some(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_personas_of_one_vendor_count_once() {
        let mut reports = vec![("a", "forged"), ("a", "forged"), ("a", "forged"), ("b", "true")];
        assert_eq!(quorum_group(&reports, 2, |one, other| one == other), None);

        reports.push(("c", "true"));
        assert_eq!(quorum_group(&reports, 2, |one, other| one == other), Some(vec![("b", "true"), ("c", "true")]));
    }
}
