//! The faults that the simulator injects, and their probabilities.

use super::{agent, foreign, k3s, wrapper};
use crate::cli::CliChange;
use crate::k3s::K3sFault;
use crate::systemd::{Fate, Responsiveness};
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::types::SubjectName;

/// A restart by something other than the warden, after the warden has journaled a repair (the INTENT record) but before
/// its final check of the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternalRestart {
    /// The restart happens just before the final check, and the unit is healthy afterwards.
    Well,
    /// The restart happens while the warden syncs the INTENT record, and the new process gets the same fault. Only the
    /// changed invocation ID then tells the warden that the unit has restarted.
    SameFault,
}

#[derive(Clone, Debug)]
pub enum Fault {
    /// A unit's process dies. `fate` determines how the unit behaves after its next starts.
    Crash {
        subject: SubjectName,
        fate: Fate,
    },
    /// The process exits with status 0.
    ExitZero(SubjectName),
    /// The process hangs, permanently or until `wake_after`.
    Silence {
        subject: SubjectName,
        wake_after: Option<Duration>,
    },
    /// For a while, the process gets no CPU or waits for the disk.
    Starve {
        subject: SubjectName,
        breath: Responsiveness,
        wake_after: Duration,
    },
    /// k3s gets a fault. With a damaged datastore, k3s also exits.
    Ail(K3sFault),
    /// A persona's ticks fail until it has been restarted this many times.
    BreakTicks {
        persona: usize,
        restarts: u32,
    },
    Cli {
        persona: usize,
        change: CliChange,
    },
    /// Changes the CLI after the next rollback is authorised, just before it runs.
    BeforeRollback(CliChange),
    /// A persona's ticks hit a quota for a while.
    Quota {
        persona: usize,
        lasts: Duration,
    },
    /// The unit's next start takes this long.
    SlowStart {
        subject: SubjectName,
        takes: Duration,
    },
    /// The next `times` repair actions on the subject's unit fail, because systemd refuses them or the executor is
    /// unreachable.
    RefuseActions {
        subject: SubjectName,
        times: u32,
    },
    OperatorStop {
        subject: SubjectName,
        start_after: Duration,
    },
    Mask {
        subject: SubjectName,
        unmask_after: Duration,
    },
    Hold {
        subject: Option<SubjectName>,
        release_after: Option<Duration>,
    },
    CrashWarden {
        down: Duration,
    },
    FreezeWarden {
        lasts: Duration,
    },
    /// Cuts the connection between processes `a` and `b` for a while. Each is an agent's index, or `usize::MAX` for the
    /// warden.
    Partition {
        a: usize,
        b: usize,
        lasts: Duration,
    },
    /// Cuts an agent off from its peers, and optionally from the warden, for a while.
    Isolate {
        persona: usize,
        warden: bool,
        lasts: Duration,
    },
    /// Makes something other than the warden restart the next unit that is due for a repair, just before the warden
    /// acts.
    Meddle(ExternalRestart),
    Reconnect {
        a: usize,
        b: usize,
    },
    Suspend {
        lasts: Duration,
    },
    Reboot {
        down: Duration,
    },
    /// The next sync of the journal fails.
    FailingDisk,
    SlowDisk {
        lasts: Duration,
    },
    /// systemd ignores or fails queries, and does not report the results of actions.
    DeafPid1 {
        lasts: Duration,
    },
    /// One process loses its connection to systemd for a while. `who` is an agent's index, or `usize::MAX` for the
    /// warden.
    Blind {
        who: usize,
        lasts: Duration,
    },
    /// A system shutdown begins and is then cancelled.
    Stopping {
        lasts: Duration,
    },
    /// Unix time jumps.
    WallJump {
        forward: bool,
        by: Duration,
    },
}

impl Fault {
    pub(super) fn subject(rng: &mut Rng, personas: usize) -> SubjectName {
        let who = rng.index(personas);
        match rng.below(12) {
            0..6 => wrapper(who),
            6..9 => agent(who),
            9 => foreign(),
            _ => k3s(),
        }
    }

    pub(super) fn any(rng: &mut Rng, personas: usize) -> Self {
        let who = rng.index(personas);
        let subject = Self::subject(rng, personas);
        let few = |rng: &mut Rng| u32::try_from(1 + rng.below(3)).unwrap_or(1);
        let fate = match rng.below(10) {
            0..7 => Fate::Well,
            7 => Fate::CrashLoop(few(rng)),
            8 => Fate::CrashLoop(40),
            _ => Fate::Hangs(few(rng)),
        };
        let ends = |rng: &mut Rng| if rng.chance(40) { usize::MAX } else { rng.index(personas) };

        match rng.below(114) {
            0..28 => Self::Crash { subject, fate },
            28..31 => Self::ExitZero(subject),
            31..42 => {
                let wake_after = if rng.chance(50) { None } else { Some(rng.ms(700, 2500)) };
                Self::Silence { subject, wake_after }
            }
            42..45 => {
                let breath = if rng.chance(30) { Responsiveness::Blocked } else { Responsiveness::Starved };
                Self::Starve { subject, breath, wake_after: rng.ms(500, 3000) }
            }
            45..51 => {
                let restarts = if rng.chance(20) { 100 } else { few(rng) };
                Self::BreakTicks { persona: who, restarts }
            }
            51..54 => Self::Quota { persona: who, lasts: rng.ms(1000, 8000) },
            54..57 => Self::SlowStart { subject, takes: rng.ms(500, 5000) },
            57..60 => Self::RefuseActions { subject, times: few(rng) },
            60..63 => Self::OperatorStop { subject, start_after: rng.ms(500, 4000) },
            63..65 => Self::Mask { subject, unmask_after: rng.ms(500, 4000) },
            65..70 => {
                let subject = if rng.chance(20) { None } else { Some(subject) };
                let release_after = if rng.chance(60) { Some(rng.ms(300, 5000)) } else { None };
                Self::Hold { subject, release_after }
            }
            70..80 => Self::CrashWarden { down: rng.ms(1, 1500) },
            80..82 => Self::FreezeWarden { lasts: rng.ms(100, 3000) },
            82..85 => Self::Partition { a: who, b: ends(rng), lasts: rng.ms(200, 4000) },
            85..88 => Self::Isolate { persona: who, warden: rng.chance(30), lasts: rng.ms(500, 5000) },
            88..90 => Self::Reconnect { a: who, b: ends(rng) },
            90..92 => Self::Meddle(ExternalRestart::Well),
            92..94 => Self::Suspend { lasts: rng.ms(100, 60_000) },
            94..96 => Self::Reboot { down: rng.ms(500, 5000) },
            96 => Self::SlowDisk { lasts: rng.ms(200, 3000) },
            97 => Self::DeafPid1 { lasts: rng.ms(200, 4000) },
            98..100 => Self::WallJump { forward: rng.chance(50), by: rng.ms(1000, 100_000) },
            100..108 => Self::Ail(K3sFault::any(rng)),
            108..111 => Self::Blind { who: ends(rng), lasts: rng.ms(100, 3000) },
            111 => Self::Stopping { lasts: rng.ms(200, 3000) },
            _ => Self::FailingDisk,
        }
    }
}
