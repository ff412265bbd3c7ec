//! Keeps the public API `zeta_bft::lookout` of earlier releases working.

pub use zeta_bft_k3s::collector::{
    CollectorError, CollectorError as LookoutError, FILE_CHECK_INTERVAL as LOOK_EVERY, WatchedSubject as Watched,
};

/// Collects and publishes reports until `shutdown` completes, or until the collector needs a new start.
pub async fn run(watched: Vec<Watched>, shutdown: impl Future<Output = ()>) -> Result<(), CollectorError> {
    zeta_bft_k3s::collector::run(watched, std::collections::BTreeMap::new(), shutdown).await
}

pub fn watched(settings: &super::config::Settings) -> Vec<Watched> {
    zeta_bft_config::k3s::collector_settings(&settings.current())
}
