//! Reports the health of etcd's members, and checks whether etcd would keep its quorum after a change of membership.

use serde::Serialize;
use zeta_bft_core::protocol::evidence::closed_set;

pub use zeta_bft_status::problems::fleet::{ALARM_ADVICE, MEMBER_ADVICE};

pub(crate) const JOIN_ADVICE: &str = "Copy its bundle there and run `zeta-bft fleet join`.";
pub const RESTRICTED_WARNING: &str = "the fleet's etcd refuses to list its members or alarms to this node";
/// The versions are from etcd's CHANGELOG-3.5.md and CHANGELOG-3.6.md.
pub const RESTRICTED_ADVICE: &str =
    "etcd 3.5.28 and 3.6.9 do that. Upgrade to at least 3.5.29 or 3.6.10, one member at a time.";

/// The `etcd` field of `zeta-bft fleet --json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct EtcdHealth {
    /// One entry for each etcd endpoint.
    pub members: Vec<MemberHealth>,
    /// etcd's active alarms, or `None` if no member answered the alarm query.
    pub alarms: Option<Vec<Alarm>>,
    /// A member lets this node read keys, but refuses to list the members or the alarms.
    #[serde(skip)]
    pub is_restricted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberHealth {
    /// `None` if etcd has no name for the member, for example because the member has never started.
    pub name: Option<String>,
    pub endpoint: String,
    /// The member served a linearizable read, so it is part of a quorum.
    pub healthy: bool,
    pub problem: Option<String>,
    /// etcd expects this member, which has yet to start for the first time.
    #[serde(skip)]
    pub never_started: bool,
}

closed_set!(
    #[derive(Serialize)]
    #[serde(rename_all = "UPPERCASE")]
    Alarm {
        NoSpace = "NOSPACE",
        Corrupt = "CORRUPT",
        /// An alarm type that etcd 3.5 does not define.
        Other = "OTHER",
    }
);

impl Alarm {
    pub fn describe(self) -> String {
        let meaning = match self {
            Self::NoSpace => ": its database is full, so no node can report or restart a running k3s",
            Self::Corrupt => ": its members' data differs, so no node can report or restart a running k3s",
            Self::Other => "",
        };
        format!("the fleet's etcd has raised the alarm {}{meaning}", self.as_str())
    }
}

impl MemberHealth {
    /// The next step if this member is down on another node.
    pub fn advice(&self) -> &'static str {
        if self.never_started { JOIN_ADVICE } else { MEMBER_ADVICE }
    }

    /// The member's name, or its endpoint if it has none.
    pub fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.endpoint)
    }

    pub fn describe(&self) -> String {
        let problem = match &self.problem {
            Some(problem) => format!("down: {problem}"),
            None => "healthy".to_owned(),
        };
        match &self.name {
            Some(name) => format!("etcd member {name} ({}) is {problem}", self.endpoint),
            None => format!("etcd member {} is {problem}", self.endpoint),
        }
    }
}

impl EtcdHealth {
    pub fn down_members(&self) -> impl Iterator<Item = &MemberHealth> {
        self.members.iter().filter(|member| !member.healthy)
    }

    pub fn up_count(&self) -> usize {
        self.members.len() - self.down_members().count()
    }

    pub fn active_alarms(&self) -> &[Alarm] {
        self.alarms.as_deref().unwrap_or_default()
    }

    pub fn is_up(&self, endpoint: &str) -> bool {
        self.members.iter().any(|member| member.healthy && member.endpoint == endpoint)
    }

    /// Pairs of a problem and advice for the operator. Alarms come before members that are down.
    pub(crate) fn problems_with_advice(&self) -> Vec<(String, &'static str)> {
        let alarms = self.active_alarms().iter().map(|alarm| (alarm.describe(), ALARM_ADVICE.as_str()));
        alarms.chain(self.down_members().map(|member| (member.describe(), member.advice()))).collect()
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MemberChangeRefusal {
    #[error("etcd would be left with one member, and adding a second one stops it until that one has started")]
    TooFew,
    #[error("etcd would lose its quorum: only {up} of the {staying} members that stay are up")]
    NoQuorum { up: usize, staying: usize },
    #[error("etcd adds a member only while all others are up, but {up} of {staying} are; retire those that are gone")]
    NotAllUp { up: usize, staying: usize },
}

/// Checks that a membership change keeps etcd's quorum. `staying` members remain, and `up` of them are healthy. With
/// `adds`, the change also adds a member that is not running yet.
pub(crate) fn check_quorum_after_change(staying: usize, up: usize, adds: bool) -> Result<(), MemberChangeRefusal> {
    if staying < 2 {
        Err(MemberChangeRefusal::TooFew)
    } else if up <= staying / 2 {
        Err(MemberChangeRefusal::NoQuorum { up, staying })
    } else if adds && up < staying {
        Err(MemberChangeRefusal::NotAllUp { up, staying })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_allowed_change_leaves_a_majority_up_at_each_step() {
        for (staying, up, adds) in (0..8).flat_map(|n| (0..=n).flat_map(move |up| [(n, up, false), (n, up, true)])) {
            if check_quorum_after_change(staying, up, adds).is_ok() {
                assert!(2 * up > staying + usize::from(adds), "{up} of {staying}, adds: {adds}");
            }
        }
        assert_eq!([check_quorum_after_change(2, 2, true), check_quorum_after_change(4, 3, false)], [Ok(()), Ok(())]);
    }
}
