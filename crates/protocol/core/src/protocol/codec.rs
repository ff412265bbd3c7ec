//! Defines [`StatementCodec`], a shorthand for the trait bounds needed to encode and decode every statement and journal
//! record.

use super::statement::{Codec, EpisodeStatement, Heartbeat, Receipt, Session, SessionRequest, Vote};
use crate::protocol::record::Record;
use crate::protocol::roster::RosterStatement;

/// A codec for every statement type that the state machines use.
pub trait StatementCodec:
    Codec<SessionRequest>
    + Codec<Session>
    + Codec<Heartbeat>
    + Codec<EpisodeStatement>
    + Codec<Vote>
    + Codec<Receipt>
    + Codec<RosterStatement>
    + Codec<Record>
{
}

impl<C> StatementCodec for C where
    C: Codec<SessionRequest>
        + Codec<Session>
        + Codec<Heartbeat>
        + Codec<EpisodeStatement>
        + Codec<Vote>
        + Codec<Receipt>
        + Codec<RosterStatement>
        + Codec<Record>
{
}
