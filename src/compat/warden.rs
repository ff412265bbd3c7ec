//! Keeps the public API `zeta_bft::warden` of earlier releases working.

use super::backend::{Adapter, Backend};
use super::config::Settings;
use crate::protocol::roster::Roster;
use crate::protocol::signing::SigningKey;
use std::sync::Arc;
use zeta_bft_host::paths::Paths;
use zeta_bft_paging::courier::{Courier, PageRoutes};
use zeta_bft_paging::destination::Destination;

pub use crate::compat::warden::subscribers as audience;
pub use zeta_bft_warden::{OpenJournal, WardenError};
pub mod agents_socket;
pub mod inspect_socket {
    pub use zeta_bft_warden::compat::Committee;
    pub use zeta_bft_warden::inspect_socket::InspectSocket;
}

released! {
    journal_thread = zeta_bft_warden::journal_thread::{PendingRecord as Append, DurableStorage as Durable, JournalFailure as Failed, JournalThread};
    mailbox = zeta_bft_warden::mailbox::{WardenSnapshot as Facts, Mailbox, WardenStopping as Stopping};
    operator_socket = zeta_bft_warden::operator_socket::{AllowedOperators as Obeyed, OperatorSocket};
    subscribers = zeta_bft_warden::subscribers::{Subscribers as Audience, Subscribers, WATCHER_QUEUE};
    succession = zeta_bft_warden::succession::{SuccessionError};
    timeline = zeta_bft_warden::timeline::{Timelines};
}

/// Runs a warden until `shutdown` completes. Pages go to [`Backend::page`].
pub async fn run<B: Backend>(
    settings: Settings,
    roster: Arc<Roster>,
    key: SigningKey,
    open: OpenJournal,
    backend: B,
    shutdown: impl Future<Output = ()>,
) -> Result<(), WardenError> {
    let backend = Arc::new(backend);
    let adapter = Adapter(Arc::clone(&backend));
    let courier = Courier::new(backend, |backend, notice| async move { backend.page(&notice.to_legacy_page()).await });
    let mut settings = crate::commands::warden::warden_settings(settings.current(), courier);
    // Send all pages to [`Backend::page`], whatever `[page]` configures. The backend gets no "resolved" notices.
    let only_backend = |_: &Paths| Some(PageRoutes { all: vec![Destination::Program], ..PageRoutes::default() });
    settings.file_readers.routes = only_backend;
    settings.fleet = None;
    settings.routes = only_backend(&settings.paths).unwrap_or_default();
    zeta_bft_warden::run(settings, roster, key, open, adapter, shutdown).await
}
