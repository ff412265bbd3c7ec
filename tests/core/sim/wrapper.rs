//! A virtual wrapper: the process that runs a persona's ticks and answers pings.

use crate::cli::Cli;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, TickEnd, TickState};
use zeta_bft_core::protocol::markers::{self, CliReport as _};
use zeta_bft_core::protocol::types::Timestamp;

/// Whether a simulated persona's ticks succeed or fail. This setting outlives any one wrapper process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Good,
    /// Every tick fails until the wrapper has been restarted this many times.
    Broken {
        restarts: u32,
    },
    /// Every tick hits a quota.
    Environment,
}

/// One wrapper process, from its start to its exit.
#[derive(Clone, Debug)]
pub struct Wrapper {
    pub pid: u32,
    pub ticks: TickState,
    /// When a tick of this process last failed, on the simulation's clock.
    pub last_failed: Option<u64>,
}

impl Wrapper {
    pub fn new(pid: u32, interval: Duration) -> Self {
        Self { pid, ticks: TickState { interval, ..TickState::default() }, last_failed: None }
    }

    pub fn begin(&mut self, now: Timestamp) {
        self.ticks.begun += 1;
        self.ticks.running_since = Some(now);
    }

    pub fn end(&mut self, world: u64, now: Timestamp, fault: Option<FaultClass>, cli: &mut Cli) {
        let Some(began_at) = self.ticks.running_since.take() else { return };
        let (reason, exit_code) = match fault {
            None => (Reason::TickOk, 0),
            Some(FaultClass::Broken) => (Reason::TickFailed, 1),
            Some(_) => (Reason::Quota, 41),
        };

        let mut blames_update = false;
        match fault {
            None => {
                self.ticks.broken_in_a_row = 0;
                self.ticks.last_good_at = Some(now);
                cli.tick_succeeded();
            }
            Some(FaultClass::Broken) => {
                self.ticks.broken_in_a_row += 1;
                self.last_failed = Some(world);
                blames_update = cli.tick_failed();
            }
            Some(_) => {
                self.ticks.broken_in_a_row = 0;
                cli.tick_was_blocked();
            }
        }

        let end = self.ticks.last.insert(TickEnd {
            number: self.ticks.begun,
            began_at,
            duration: now.saturating_since(began_at),
            exit_code: Some(exit_code),
            signal: None,
            fault,
            reason,
            resume_at: None,
        });
        if blames_update {
            end.set_cli(markers::CliSuspicion::OnTrial);
        }
    }
}
