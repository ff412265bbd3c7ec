//! Keeps the public API `zeta_bft::backend` of earlier releases working. Unlike in the internal API, the [`Backend`]
//! trait here also sends pages, and the systemd backend also runs repairs as root.

pub use crate::compat::page;
pub use zeta_bft_backend::{ActReport, BackendError, BackendEvent};

pub mod systemd;
pub mod cpu {
    pub use zeta_bft_backend::cpu::read_main_thread as read;
}
pub mod process {
    use std::path::PathBuf;
    use zeta_bft_core::protocol::types::SubjectName;

    /// The backend for units that `zeta-bft up` runs as its children.
    #[derive(Clone, Debug)]
    pub struct ProcessBackend(pub(super) zeta_bft_backend::process::ProcessBackend);

    impl ProcessBackend {
        /// Creates a client that reports on `subjects` and connects on first use.
        pub fn new(socket: PathBuf, subjects: impl IntoIterator<Item = SubjectName>) -> Self {
            Self(zeta_bft_backend::process::ProcessBackend::new(socket, subjects))
        }
    }

    pub mod protocol {
        pub use zeta_bft_backend::process::protocol::{
            LINE_MAX, LineError, OwnerReport, SerialisedAction as ActionOrder, SerialisedPermit as ActOrder,
            UnitReport, UpAnswer as Answer, UpRequest as Request, parse_subject as subject, read_line, write_line,
        };
    }
}

use page::Page;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;
use zeta_bft_backend::Backend as Current;
use zeta_bft_core::compat::warden::ActionPermit;
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::{self, PeerUnit};

/// A service manager.
pub trait Backend: Send + Sync + 'static {
    /// Reports every configured unit's state, then every change. While the backend is disconnected, all states are
    /// `None`.
    fn watch(&self) -> Receiver<BackendEvent>;

    fn read(&self, subject: &SubjectName) -> impl Future<Output = Result<UnitState, BackendError>> + Send;

    fn unit_of(&self, pid: u32) -> impl Future<Output = Result<Option<PeerUnit>, BackendError>> + Send;

    /// Performs the permitted action, if the unit has not restarted since the vote.
    fn act(&self, permit: ActionPermit) -> impl Future<Output = Result<ActReport, BackendError>> + Send;

    /// Sends a page with the configured command.
    fn page(&self, page: &Page) -> impl Future<Output = Result<(), BackendError>> + Send;
}

/// Implements the four methods that the public and the internal `Backend` trait share, by calling the methods of
/// `$trait` on `$inner`.
macro_rules! forward {
    ($trait:ident, $permit:ty, $self:ident => $inner:expr) => {
        fn watch(&$self) -> Receiver<BackendEvent> {
            $trait::watch($inner)
        }
        async fn read(&$self, subject: &SubjectName) -> Result<UnitState, BackendError> {
            $trait::read($inner, subject).await
        }
        async fn unit_of(&$self, pid: u32) -> Result<Option<PeerUnit>, BackendError> {
            $trait::unit_of($inner, pid).await
        }
        async fn act(&$self, permit: $permit) -> Result<ActReport, BackendError> {
            $trait::act($inner, permit.into()).await
        }
    };
}

/// Adapts an implementation of the public [`Backend`] trait to the internal trait that the daemons use.
pub(crate) struct Adapter<B>(pub(crate) Arc<B>);

impl<B: Backend> Current for Adapter<B> {
    forward!(Backend, warden::ActionPermit, self => &*self.0);
}

impl Backend for process::ProcessBackend {
    forward!(Current, ActionPermit, self => &self.0);

    async fn page(&self, page: &Page) -> Result<(), BackendError> {
        match self.0.ask_with_timeout(&process::protocol::Request::Page(page.clone())).await? {
            process::protocol::Answer::Done { .. } => Ok(()),
            other => Err(BackendError::Nonsense(format!("{other:?}"))),
        }
    }
}

impl Backend for systemd::SystemdBackend {
    forward!(Current, ActionPermit, self => &self.current);

    async fn page(&self, page: &Page) -> Result<(), BackendError> {
        if self.pages { self.current.send_page(&page.to_bytes()).await } else { Ok(()) }
    }
}
