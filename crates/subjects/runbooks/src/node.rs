//! The runbook configuration that the agents and the collector share, and their access to the warden's status file.

use crate::settings::RunbookSettings;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_host::paths::Paths;

/// How often the warden's status file is read, and how often an agent renews its ballots (its votes on runbooks).
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The node's paths, policy and runbooks, which the agents and the collector both need.
#[derive(Clone, Debug)]
pub struct RunbookContext {
    pub paths: Paths,
    pub policy: Arc<Policy>,
    pub runbooks: Vec<RunbookSettings>,
}

impl RunbookContext {
    /// Reads the warden's runbook status. Returns an empty status if the warden has a different configuration. The
    /// status identifies runbooks by index, so it could then refer to the wrong ones.
    pub(crate) async fn read_warden_status(&self) -> RunbookOverview {
        let paths = self.paths.clone();
        let read = tokio::task::spawn_blocking(move || zeta_bft_published::runbooks::read(&paths)).await;
        match read {
            Ok(Some(status)) if status.policy == self.policy.digest.to_string() => status,
            _ => RunbookOverview::default(),
        }
    }
}
