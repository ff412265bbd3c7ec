//! The warden's open requests for a diagnosis. Agents, wrappers and the collector read them. They hold no evidence.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;

const MAX_BYTES: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosisRequest {
    pub id: u64,
    pub subject: String,
    /// If the request is about a workload of a k3s subject, the key of its warning.
    pub workload: Option<String>,
    /// The personas whose answers are outstanding.
    pub asked: Vec<String>,
    /// False until the evidence has shown that the fault is new.
    pub may_ask: bool,
    /// How long one model may take.
    pub time_limit: Duration,
}

pub(crate) fn requests_file(paths: &Paths) -> PolledFile<Vec<DiagnosisRequest>> {
    PolledFile::new(paths.warden_socket().with_file_name("diagnosis-requests.json"), MAX_BYTES)
}

/// Reads the open requests. There are none without `[diagnosis]`.
pub fn read(paths: &Paths) -> Vec<DiagnosisRequest> {
    requests_file(paths).read().unwrap_or_default()
}
