//! Basic protocol types: names, identifiers, digests and timestamps.
//!
//! Each identifier has its own type, so that one kind of ID cannot be passed as another. All implement `Ord`, because
//! encoded bytes and effects must be deterministic and so come from sorted collections.

use std::fmt;
use std::ops::{Add, Sub};
use std::sync::Arc;
use std::time::Duration;

/// A point on the node's `CLOCK_BOOTTIME`, in nanoseconds since this boot.
///
/// The safety rules use only this clock (rule S4). It is monotonic, shared by the whole node, and keeps counting during
/// suspend. Timestamps from different boots are not comparable, so statements also carry the [`BootId`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The moment of boot.
    pub const ZERO: Self = Self(0);

    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Time elapsed from `self` to `now`, or `None` if `self` is later.
    pub fn age_at(self, now: Self) -> Option<Duration> {
        now.0.checked_sub(self.0).map(Duration::from_nanos)
    }

    /// Time from `earlier` to `self`, zero when `earlier` is later.
    pub fn saturating_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The next time that is a whole multiple of `interval` since boot. Timers set this way fire together in all
    /// processes.
    pub fn next_multiple_of(self, interval: Duration) -> Self {
        let interval = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        Self((self.0 / interval).saturating_add(1).saturating_mul(interval))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;
    fn add(self, d: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;
    fn sub(self, d: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// A duration in whole milliseconds, or `u64::MAX` if it is longer.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub const DAY: Duration = Duration::from_hours(24);

/// The number of the UTC day that has this Unix time, counted from 1970.
pub const fn utc_day(unix_ms: u64) -> u64 {
    unix_ms / 1000 / DAY.as_secs()
}

/// The time between two Unix times in milliseconds, in either order, because the clock may have been set back.
pub const fn time_between(one_ms: u64, other_ms: u64) -> Duration {
    Duration::from_millis(one_ms.abs_diff(other_ms))
}

/// A name with invalid syntax.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what} `{name}`: {rule}")]
pub struct NameError {
    /// The kind of name expected, such as `persona`.
    pub what: &'static str,
    /// The rejected text, truncated.
    pub name: String,
    /// The syntax of a valid name.
    pub rule: &'static str,
}

const LABEL_RULE: &str = "use 1 to 64 characters from a-z, 0-9, `-`, `.`, `_`, starting with a letter or digit";

/// Whether the text follows [`LABEL_RULE`].
fn is_valid_label(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 64
        && text.as_bytes()[0].is_ascii_alphanumeric()
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.' | b'_'))
}

fn is_valid_subject_name(text: &str) -> bool {
    is_valid_label(text.strip_suffix("/agent").unwrap_or(text))
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:literal) => {
        name!($(#[$doc])* $type, $what, is_valid_label, LABEL_RULE);
    };
    ($(#[$doc:meta])* $type:ident, $what:literal, $is_valid:ident, $rule:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(Arc<str>);

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::new(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
            }
        }

        impl $type {
            /// Accepts 1 to 64 characters from `a-z 0-9 - . _`, starting with a letter or digit. Only a subject's name
            /// may have `/agent` after them.
            pub fn new(name: &str) -> Result<Self, NameError> {
                if $is_valid(name) {
                    Ok(Self(name.into()))
                } else {
                    Err(NameError { what: $what, name: name.chars().take(80).collect(), rule: $rule })
                }
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name!(
    /// The name of an AI persona and of its agent: `otto`, `lior`, `vera`.
    PersonaId,
    "persona"
);
name!(
    /// The vendor of a persona's model. Personas of one vendor can fail together, so they share one vote.
    VendorId,
    "vendor"
);
name!(
    /// The cluster a node belongs to.
    ClusterId,
    "cluster name"
);
name!(
    /// The name of a node. A cloned machine needs a new one.
    NodeId,
    "node name"
);
name!(
    /// The name of a monitored service: `otto` (a wrapper unit), `otto/agent` (a sidecar unit), `k3s`, or a unit that
    /// the operator configured.
    SubjectName,
    "subject",
    is_valid_subject_name,
    "use a name such as `otto` or `otto/agent`"
);

impl SubjectName {
    /// The subject name of a persona's wrapper.
    pub fn wrapper(persona: &PersonaId) -> Self {
        Self(persona.as_str().into())
    }

    /// The subject name of a persona's agent, such as `otto/agent`.
    pub fn agent(persona: &PersonaId) -> Self {
        Self(format!("{persona}/agent").into())
    }
}

macro_rules! bytes {
    ($(#[$doc:meta])* $type:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub [u8; $len]);

        impl $type {
            /// Returns `None` if the slice has the wrong length.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
        }

        impl Default for $type {
            fn default() -> Self {
                Self([0; $len])
            }
        }

        /// All bytes, in lower-case hexadecimal.
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
            }
        }

        /// Formats the first four bytes in lower-case hexadecimal, for logs and test output.
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0[..4].iter().try_for_each(|b| write!(f, "{b:02x}"))?;
                f.write_str("…")
            }
        }
    };
}

bytes!(
    /// A SHA-256 digest. The identity of a statement is the digest of its payload.
    Digest,
    32
);
bytes!(
    /// The raw bytes of an Ed25519 public key. `VerifyingKey` is the validated form.
    PublicKey,
    32
);
bytes!(
    /// The kernel's boot id: timestamps compare only within one boot.
    BootId,
    16
);
bytes!(
    /// systemd's `InvocationID` for one run of a unit. It always comes from the service manager, never from what a
    /// service says about itself.
    #[derive(serde::Serialize, serde::Deserialize)]
    InvocationId,
    16
);
bytes!(
    /// A random 128-bit number from the warden. A message that contains a nonce cannot be older than that nonce, which
    /// prevents replays.
    Nonce,
    16
);

impl Digest {
    /// Computes the SHA-256 digest of `bytes`.
    pub fn sha256(bytes: &[u8]) -> Self {
        use sha2::Digest as _;
        Self(sha2::Sha256::digest(bytes).into())
    }
}

/// One invocation of a subject's unit, from its start to its exit. Each vote and repair applies to exactly one
/// invocation (rule S3 in `docs/protocol.md`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    pub boot: BootId,
    /// All zero if the unit has not been started since boot.
    pub invocation: InvocationId,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.invocation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_multiple_of_an_interval_is_always_in_the_future() {
        let every = Duration::from_millis(250);
        for (now, next) in [(0, 250), (1, 250), (249, 250), (250, 500), (499, 500)] {
            let at = |ms| Timestamp::ZERO + Duration::from_millis(ms);
            assert_eq!(at(now).next_multiple_of(every), at(next));
        }
    }

    #[test]
    fn a_future_timestamp_has_no_age() {
        let early = Timestamp::from_nanos(5);
        let late = Timestamp::from_nanos(9);
        assert_eq!(early.age_at(late), Some(Duration::from_nanos(4)));
        assert_eq!(late.age_at(early), None);
    }

    #[test]
    fn names_that_could_escape_a_path_or_a_label_are_refused() {
        for bad in ["", "../x", "Otto", "a b", "-x", "a/b", "a\n", &"x".repeat(65)] {
            assert!(PersonaId::new(bad).is_err(), "{bad:?}");
            assert!(SubjectName::new(bad).is_err(), "{bad:?}");
        }
        assert_eq!(SubjectName::new("otto/agent").unwrap(), SubjectName::agent(&PersonaId::new("otto").unwrap()));
    }
}
