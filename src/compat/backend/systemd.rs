//! Keeps the public API `zeta_bft::backend::systemd` of earlier releases working.

pub use request as deed;

use super::{ActReport, BackendError};
use request::ActionRequest;
use std::path::PathBuf;
use std::sync::Arc;
use zeta_bft_core::compat::policy::{Policy, current_policy};
use zeta_bft_host::paths::Paths;
use zeta_bft_root::executor::Executor;
use zeta_bft_setup::root_policy;

/// The backend for units that systemd manages.
#[derive(Clone, Debug)]
pub struct SystemdBackend {
    pub(in crate::compat) current: zeta_bft_backend::systemd::SystemdBackend,
    pub(super) pages: bool,
}

impl SystemdBackend {
    /// A D-Bus client that connects when `watch` is called. `pages` says whether a page command is configured.
    pub fn new(policy: Arc<Policy>, paths: Paths, pages: bool) -> Self {
        Self { current: zeta_bft_backend::systemd::SystemdBackend::new(current_policy(&policy), paths), pages }
    }

    /// Performs a repair request with this process's privileges. `begin` is awaited just before the repair starts. It
    /// must return whether the warden is still connected; if not, the repair is cancelled.
    pub async fn perform(
        &self,
        request: &ActionRequest,
        begin: impl Future<Output = bool>,
    ) -> Result<ActReport, BackendError> {
        self.executor().perform(&request.current(), begin).await
    }

    /// Whether `request` uses the configuration that is now on disk, while this backend still has an older one.
    pub async fn is_outdated(&self, request: &ActionRequest) -> bool {
        self.executor().is_outdated(&request.current()).await
    }

    pub(in crate::compat) fn executor(&self) -> Executor {
        // Pass an empty path as the k3s data directory. The executor does not need that path; only the separate unit
        // that runs a repair step does.
        let policy = root_policy::from_policy(&self.current.policy, |_| PathBuf::new());
        Executor::new(policy, root_policy::new_store(&self.current.paths), self.current.client.clone())
    }
}

/// The protocol between the warden and the executor.
pub mod request {
    pub use ActionRequest as Deed;
    pub use zeta_bft_host::systemd::request::{announce_start as begin, read_result as answer, send_result as tell};

    use super::{ActReport, BackendError};
    use std::path::Path;
    use tokio::io::AsyncBufRead;
    use zeta_bft_core::compat::warden::{ActionPermit, current_permit};
    use zeta_bft_core::protocol::evidence::FaultClass;
    use zeta_bft_core::protocol::types::{Digest, Incarnation, SubjectName, Timestamp};
    use zeta_bft_host::systemd::request as current;
    use zeta_bft_policy::steps::StepId;

    /// A request to run one repair step on one invocation of a subject's unit.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ActionRequest {
        pub subject: SubjectName,
        pub rung: usize,
        pub run: Incarnation,
        pub class: FaultClass,
        pub policy: Digest,
        pub ordered_at: Timestamp,
    }

    impl ActionRequest {
        /// A request for the permitted action, issued now under the policy with this digest.
        pub fn new(permit: &ActionPermit, policy: Digest) -> Self {
            Self::of(zeta_bft_backend::systemd::action_request_for(current_permit(permit), policy))
        }

        /// Whether the request is still recent enough at `now` for its action to start.
        pub fn is_timely(&self, now: Timestamp) -> bool {
            self.current().is_timely(now)
        }

        pub fn to_line(&self) -> String {
            self.current().to_line()
        }

        fn of(request: current::ActionRequest) -> Self {
            let current::ActionRequest { subject, step, run, class, policy, ordered_at } = request;
            Self { subject, rung: step.encode(), run, class, policy, ordered_at }
        }

        pub(super) fn current(&self) -> current::ActionRequest {
            let Self { subject, rung, run, class, policy, ordered_at } = self.clone();
            current::ActionRequest { subject, step: StepId::decode(rung), run, class, policy, ordered_at }
        }
    }

    /// Sends a request to the executor and waits for the result.
    pub async fn ask(socket: &Path, request: &ActionRequest) -> Result<ActReport, BackendError> {
        current::ask_executor(socket, &request.current()).await
    }

    pub async fn take(stream: &mut (impl AsyncBufRead + Unpin)) -> std::io::Result<ActionRequest> {
        current::read_request(stream).await.map(ActionRequest::of)
    }
}
