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

#[cfg(test)]
mod tests {
    use super::{recode, v1 as released};
    use crate::protocol::statement::StateName;
    use crate::protocol::view::HeldBy;
    use crate::wire::OpenEnum::{self, Known, Other};
    use crate::wire::v1::SubjectView;
    use prost::Message as _;

    #[test]
    fn known_unknown_and_unset_names_have_the_bytes_and_json_of_strings() {
        let cases = [("held", Known(StateName::Held)), ("later", Other("later".into())), ("", OpenEnum::default())];
        for (text, state) in cases {
            let held_by = Some("ladder".into());
            let sent = released::SubjectView { state: text.into(), held_by, pid: Some(7), ..Default::default() };
            let read: SubjectView = recode(&sent);
            assert_eq!((&read.state, &read.held_by), (&state, &Some(Known(HeldBy::Ladder))));

            assert_eq!(read.encode_to_vec(), sent.encode_to_vec());
            assert_eq!(read.encoded_len(), sent.encoded_len());

            let json = serde_json::to_string(&sent).unwrap();
            let with_later_keys = json.replace('}', r#","health":null,"health_reason":null}"#);
            assert_eq!(serde_json::to_string(&read).unwrap(), with_later_keys);
            assert_eq!(serde_json::from_str::<SubjectView>(&json).unwrap(), read);
        }
    }
}
