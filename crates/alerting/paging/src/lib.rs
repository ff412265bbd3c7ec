//! Paging: the `[page]` table, the warden's queue of pages, and the requests that deliver them.
//!
//! [`pager`] runs inside the warden, which has no network. It hands each [`notice`] to a `zeta-bft page` process. Only
//! that process runs [`send`], which reads the secrets and opens the connections.

pub mod courier;
pub mod destination;
pub mod digest;
pub mod error_digests;
pub mod notice;
pub mod pager;
mod saved_state;
pub mod send;
pub mod settings;
pub mod url;
