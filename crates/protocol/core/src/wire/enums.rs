//! Protobuf conversions for the enums that are encoded as numbers.

use super::v1;
use crate::protocol::evidence::{EvidenceStrength, FaultClass, Verdict};
use crate::protocol::signing::Domain;
use crate::protocol::statement::{DecodeError, VoteChoice};

/// Implements the conversion of `$type` to its protobuf enum, and defines `$decode` to parse the field's number.
macro_rules! enum_conversions {
    ($type:ident as $wire:ident, $decode:ident, $field:literal: $($variant:ident),+) => {
        impl From<$type> for v1::$wire {
            fn from(value: $type) -> Self {
                match value { $($type::$variant => Self::$variant,)+ }
            }
        }

        pub(super) fn $decode(number: i32) -> Result<$type, DecodeError> {
            match v1::$wire::try_from(number) {
                $(Ok(v1::$wire::$variant) => Ok($type::$variant),)+
                Ok(v1::$wire::Unspecified) => Err(DecodeError::Missing($field)),
                Err(_) => Err(DecodeError::OutOfRange($field)),
            }
        }
    };
}

enum_conversions!(Verdict as Verdict, parse_verdict, "verdict": Up, Down, Unknown);
enum_conversions!(FaultClass as FaultClass, parse_fault_class, "fault_class":
    Crash, Hang, Broken, Environment, Operator, Unknown);
enum_conversions!(EvidenceStrength as Evidence, parse_evidence, "evidence": Hard, Soft);
enum_conversions!(VoteChoice as Choice, parse_choice, "choice": Approve, Withdraw);
enum_conversions!(Domain as StatementType, parse_domain, "type":
    SessionRequest, Session, Heartbeat, Episode, Vote, Receipt, Roster, JournalHead);
