//! Keeps the public API `zeta_bft::wrapper` of earlier releases working.

use super::config::paths::Paths;
use super::config::settings::PersonaSettings;
use crate::protocol::policy::Timing;
use crate::protocol::types::PersonaId;
use std::io;
use zeta_bft_harness::relay::{self, StandardStream, WriterFinished};
use zeta_bft_wrapper as wrapper;

pub use zeta_bft_wrapper::WrapperError;

/// A handle for queueing lines of output. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Relay(relay::OutputRelay);

impl Relay {
    /// Starts the thread that writes to this process's stdout and stderr.
    pub fn start() -> io::Result<(Self, WriterFinished)> {
        relay::OutputRelay::start().map(|(relay, written)| (Self(relay), written))
    }

    /// Queues a line, or drops it if the queue stays full.
    pub async fn pass(&self, sink: StandardStream, line: Vec<u8>) {
        self.0.queue_line(sink, line).await;
    }

    /// Stops the writer after the lines that are already queued.
    pub async fn close(&self) {
        self.0.close().await;
    }
}

impl io::Write for Relay {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[derive(Clone, Debug)]
pub struct WrapperConfig {
    pub persona: PersonaId,
    pub paths: Paths,
    pub settings: PersonaSettings,
    pub users: Vec<u32>,
}

/// Runs ticks until `shutdown` completes, without guard posts or rollback.
pub async fn run(
    config: WrapperConfig,
    relay: Relay,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), WrapperError> {
    let WrapperConfig { persona, paths, settings, users } = config;
    let settings = settings.current();
    let ping = Timing::default().ping;
    let config = wrapper::WrapperConfig {
        persona,
        paths,
        settings,
        committee_uids: users,
        agent_uid: None,
        posts: None,
        ping_interval: ping,
        broken_ticks_to_vote: Timing::default().broken_ticks,
        read_mode: |_| Some(zeta_bft_core::protocol::policy::Mode::Observe),
        kubelet_directories: |_| Vec::new(),
        has_custom_repair: false,
        brief_evidence: None,
    };
    match wrapper::run(config, Default::default(), relay.0, shutdown).await? {
        wrapper::WrapperExit::Stopped => Ok(()),
        wrapper::WrapperExit::NeedsRestart(_) => {
            Err(WrapperError::Ended("the run without a private temporary directory"))
        }
    }
}
