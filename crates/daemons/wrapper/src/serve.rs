//! What the wrapper does for other processes. Neither a tick's output nor a stalled log reader can delay an answer.

pub mod challenge;
pub mod host;
pub mod pulse;
pub mod question;
