//! The released protobuf messages. The current ones have the same encoding, and may have more fields.

use crate::protocol::evidence::{TickEnd, TickState};
use crate::protocol::statement::DecodeError;
use crate::wire::v1 as current;
use prost::Message;

/// Generated from `proto/compat`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod v1 {
    pub use crate::wire::v1::{
        ActionCertificate, Attestation, BootRecord, Choice, Envelope, Episode, EquivocationProof, Evidence, FaultClass,
        Head, Header, Heartbeat, HoldOrder, Incarnation, JournalHead, LedgerEntry, Member, OperatorRecord,
        QuarantineRecord, Receipt, Record, ReleaseOrder, Roster, Session, SessionRequest, StatementType, Verdict, Vote,
        operator_record, record,
    };

    include!(concat!(env!("OUT_DIR"), "/compat/zeta.bft.v1.rs"));
}

/// Converts between the released and the current message of one name, as sending it to a peer would.
pub fn recode<To: Message + Default>(message: &impl Message) -> To {
    To::decode(message.encode_to_vec().as_slice()).expect("a released field keeps its number and type")
}

impl From<&TickState> for v1::TicksResponse {
    fn from(state: &TickState) -> Self {
        recode(&current::TicksResponse::from(state))
    }
}

impl TryFrom<v1::TicksResponse> for TickState {
    type Error = DecodeError;

    fn try_from(message: v1::TicksResponse) -> Result<Self, DecodeError> {
        recode::<current::TicksResponse>(&message).try_into()
    }
}

impl TryFrom<v1::TickEnd> for TickEnd {
    type Error = DecodeError;

    fn try_from(message: v1::TickEnd) -> Result<Self, DecodeError> {
        recode::<current::TickEnd>(&message).try_into()
    }
}
