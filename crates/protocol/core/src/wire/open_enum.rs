//! Fields that are enums in a process, and strings in protobuf and JSON. `build.rs` lists them.

use crate::protocol::evidence::{EvidenceStrength, FaultClass, Reason, Verdict};
use crate::protocol::health::{FirstTick, Health};
use crate::protocol::policy::{KindName, Mode};
use crate::protocol::statement::{ActionOutcome, ReceiptKind, StateName};
use crate::protocol::view::{HeldBy, OverallStatus};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::ops::Deref;

/// An enum whose variants have names on the wire.
pub trait ClosedSet: Copy + PartialEq + 'static {
    const MEMBERS: &'static [Self];

    fn name(self) -> &'static str;
}

macro_rules! closed_sets {
    ($($type:ty = $members:expr,)+) => {$(
        impl ClosedSet for $type {
            const MEMBERS: &'static [Self] = $members;

            fn name(self) -> &'static str {
                self.as_str()
            }
        }
    )+};
}

closed_sets! {
    EvidenceStrength = Self::ALL,
    FaultClass = Self::ALL,
    FirstTick = Self::ALL,
    Health = Self::ALL,
    HeldBy = Self::ALL,
    KindName = Self::ALL,
    Mode = Self::ALL,
    ActionOutcome = Self::ALL,
    Reason = Self::ALL,
    ReceiptKind = Self::ALL,
    StateName = Self::ALL,
    OverallStatus = Self::ALL,
    Verdict = Self::ALL,
}

/// A variant of `T`, or text that names none. It dereferences to its text, for display.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String", bound = "T: ClosedSet")]
pub enum OpenEnum<T> {
    Known(T),
    /// Untrusted text, such as a name from another version. It equals no variant, and is passed on unchanged.
    Other(String),
}

impl<T: ClosedSet> OpenEnum<T> {
    /// The variant of `T`, or `None` if the text names none.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(member) => Some(*member),
            Self::Other(_) => None,
        }
    }

    pub fn as_str(&self) -> &str {
        match self {
            Self::Known(member) => member.name(),
            Self::Other(text) => text,
        }
    }

    /// Resets the field, for `prost::Message::clear`.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The empty string, which is protobuf's default.
impl<T> Default for OpenEnum<T> {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

impl<T: ClosedSet> From<&str> for OpenEnum<T> {
    fn from(text: &str) -> Self {
        match T::MEMBERS.iter().find(|member| member.name() == text) {
            Some(member) => Self::Known(*member),
            None => Self::Other(text.to_owned()),
        }
    }
}

impl<T: ClosedSet> From<String> for OpenEnum<T> {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<T: ClosedSet> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, member: &T) -> bool {
        self.known() == Some(*member)
    }
}

impl<T: ClosedSet> Deref for OpenEnum<T> {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl<T: ClosedSet> fmt::Display for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

impl<T: ClosedSet> Serialize for OpenEnum<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

/// The prost runtime that the generated messages call.
///
/// prost has no custom field types. `build.rs` therefore declares these fields as groups, which proto3 does not use,
/// and this module encodes a group as a string.
pub(super) mod runtime {
    pub use prost::*;

    pub mod encoding {
        pub use prost::encoding::*;

        pub mod group {
            use crate::wire::open_enum::{ClosedSet, OpenEnum};
            use prost::DecodeError;
            use prost::bytes::{Buf, BufMut};
            use prost::encoding::{DecodeContext, WireType, string};

            /// Encodes the field as a string. Omits an empty string, as proto3 does.
            pub fn encode<T: ClosedSet>(tag: u32, field: &OpenEnum<T>, buf: &mut impl BufMut) {
                if !field.is_empty() {
                    string::encode(tag, &field.to_string(), buf);
                }
            }

            pub fn encoded_len<T: ClosedSet>(tag: u32, field: &OpenEnum<T>) -> usize {
                if field.is_empty() { 0 } else { string::encoded_len(tag, &field.to_string()) }
            }

            pub fn merge<T: ClosedSet>(
                _tag: u32,
                wire_type: WireType,
                field: &mut OpenEnum<T>,
                buf: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                let mut text = String::new();
                string::merge(wire_type, &mut text, buf, context)?;
                *field = text.into();
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OpenEnum::{self, Known, Other};
    use crate::protocol::statement::StateName;
    use crate::wire::v1::SubjectView;
    use prost::Message as _;

    /// The field `state` of a `SubjectView`, as a client in another language declares it.
    #[derive(prost::Message)]
    struct PlainState {
        #[prost(string, tag = "4")]
        state: String,
    }

    #[test]
    fn known_unknown_and_unset_names_have_the_bytes_and_json_of_strings() {
        let cases = [("held", Known(StateName::Held)), ("later", Other("later".into())), ("", OpenEnum::default())];
        for (text, state) in cases {
            let bytes = PlainState { state: text.into() }.encode_to_vec();
            let read = SubjectView::decode(bytes.as_slice()).unwrap();
            assert_eq!(read.state, state);
            assert_eq!(read.encode_to_vec(), bytes);
            assert_eq!(read.encoded_len(), bytes.len());

            let json = serde_json::json!(read);
            assert_eq!(json["state"], text);
            assert_eq!(serde_json::from_value::<SubjectView>(json).unwrap(), read);
        }
    }
}
