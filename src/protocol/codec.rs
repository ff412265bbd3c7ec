//! The one codec that a state machine needs for all statements and records.

use super::statement::{Codec, EpisodeStatement, Heartbeat, Receipt, Session, SessionRequest, Vote};
use crate::protocol::record::Record;
use crate::protocol::roster::RosterStatement;

/// The codec of every statement that a state machine touches.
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
