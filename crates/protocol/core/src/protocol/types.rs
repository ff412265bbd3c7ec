//! Basic protocol types. This module defines the warden's counters, and re-exports the policy crate's types, which the
//! root services also use.

pub use zeta_bft_policy::types::*;

use std::fmt;

macro_rules! instance_counter {
    ($(#[$doc:meta])* $type:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub u64);

        impl $type {
            /// Combines the warden instance (high 32 bits) and a counter, so that a restarted warden never reuses a
            /// number.
            pub const fn new(instance: WardenInstance, counter: u32) -> Self {
                Self(((instance.0 as u64) << 32) | counter as u64)
            }

            /// The warden instance that issued the number.
            pub const fn instance(self) -> WardenInstance {
                WardenInstance((self.0 >> 32) as u32)
            }
        }

        /// Formats the number as `instance.counter`.
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}.{}", self.0 >> 32, self.0 & 0xffff_ffff)
            }
        }

        impl std::str::FromStr for $type {
            type Err = NameError;
            fn from_str(s: &str) -> Result<Self, NameError> {
                let parse = || {
                    let (instance, counter) = s.split_once('.')?;
                    Some(Self::new(WardenInstance(instance.parse().ok()?), counter.parse().ok()?))
                };
                parse().ok_or_else(|| NameError {
                    what: "episode or session number",
                    name: s.chars().take(80).collect(),
                    rule: "use two numbers joined by a dot, such as `3.17`",
                })
            }
        }
    };
}

/// Counts the warden's starts. A starting warden first increments the count and writes it to the journal in a BOOT
/// record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct WardenInstance(pub u32);

instance_counter!(
    /// Identifies an episode: the time from a fault until the subject is healthy again or its repairs are paused. Votes
    /// and repairs carry this ID.
    EpisodeId
);
instance_counter!(
    /// The number that the warden gives an agent's session. It is never reused, and a newer session ends older ones.
    SessionIncarnation
);

/// A voting round within an episode and repair step. A new round starts when the subject restarts, or when a repair is
/// abandoned or aborted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u32);

/// The index of a step in a subject's repair ladder, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Rung(pub u32);

/// The *voter-set epoch*: a counter that increases whenever a persona is repaired, or an agent is quarantined or
/// readmitted. Each increase invalidates earlier HANG and BROKEN votes on personas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SetEpoch(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_episode_id_round_trips_through_text() {
        let id = EpisodeId::new(WardenInstance(7), 12);
        assert_eq!(id.to_string(), "7.12");
        assert_eq!("7.12".parse::<EpisodeId>().unwrap(), id);
        assert!("7".parse::<EpisodeId>().is_err());
    }
}
