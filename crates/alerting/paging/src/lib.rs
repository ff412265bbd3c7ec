//! Paging: the `[page]` table, the queue of pages, and the requests that deliver them.
//!
//! The pager daemon uses all of it. The warden uses only the [`link`], and never reads a secret or opens a connection.

pub mod destination;
pub mod digest;
pub mod link;
pub mod notice;
pub mod pager;
mod saved_state;
pub mod send;
pub mod settings;
#[cfg(test)]
mod tests;
pub mod url;
