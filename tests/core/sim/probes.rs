//! Models an agent's probe of a service, and its samples of k3s, with their default intervals and grace periods. See
//! docs/configuration.md and docs/k3s.md.

use crate::systemd::{Cause, Unit};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, ServiceReading, Verdict};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::{Digest, Incarnation, Timestamp};

/// How long a probe's result stays valid.
pub const MAX_AGE: Duration = Duration::from_secs(31);
const FAILURES: u32 = 3;

/// What one agent process remembers of one subject.
#[derive(Default)]
pub struct Probe {
    run: Option<Incarnation>,
    failures: u32,
    runs_since_pass: u32,
}

impl Probe {
    pub fn interval(&self, unit: &Unit) -> Duration {
        Duration::from_secs(match unit.kind {
            SubjectKind::K3s => 5,
            _ if self.failures >= FAILURES => 4,
            _ if self.failures == 0 && self.runs_since_pass > 0 => 1,
            _ => 10,
        })
    }

    pub fn sample(&mut self, unit: &Unit, now: Timestamp) -> ServiceReading {
        self.count(unit, now);

        let (class, reason) = if unit.kind == SubjectKind::K3s { self.of_k3s(unit) } else { self.of_service(unit) };
        let verdict = match class {
            None => Verdict::Up,
            Some(FaultClass::Unknown) => Verdict::Unknown,
            Some(_) => Verdict::Down,
        };
        let digest = Digest::sha256(reason.as_str().as_bytes());
        ServiceReading { run: unit.state.incarnation, verdict, class, reason, digest }
    }

    fn count(&mut self, unit: &Unit, now: Timestamp) {
        if self.run.replace(unit.state.incarnation) != self.run {
            self.failures = 0;
            self.runs_since_pass += 1;
        }

        let grace = Duration::from_mins(if unit.kind == SubjectKind::K3s { 2 } else { 1 });
        let counts = unit.state.active_since.is_some_and(|since| now >= since + grace);
        self.failures = if counts && !unit.passes_probe() { self.failures + 1 } else { 0 };

        if unit.passes_probe() {
            self.runs_since_pass = 0;
        }
    }

    fn of_service(&self, unit: &Unit) -> (Option<FaultClass>, Reason) {
        match self.failures {
            _ if unit.passes_probe() => (None, Reason::Running),
            0 => (Some(FaultClass::Unknown), Reason::Grace),
            1..FAILURES => (Some(FaultClass::Unknown), Reason::ProbeFailed),
            _ if unit.causes.contains(&Cause::Unavailable) => (Some(FaultClass::Broken), Reason::WantsHuman),
            _ if unit.has_passed_probe => (Some(FaultClass::Broken), Reason::ProbeFailed),
            _ => (Some(FaultClass::Unknown), Reason::WantsHuman),
        }
    }

    /// The rules for a k3s whose unit has `Restart=always`.
    fn of_k3s(&self, unit: &Unit) -> (Option<FaultClass>, Reason) {
        let has_exited = unit.state.main_pid.is_none();
        match self.failures {
            _ if unit.causes.contains(&Cause::Exhausted) => (Some(FaultClass::Environment), Reason::DiskFull),
            _ if has_exited && self.runs_since_pass >= 5 => (Some(FaultClass::Unknown), Reason::WantsHuman),
            _ if has_exited => (Some(FaultClass::Unknown), Reason::AutoRestart),
            0..FAILURES => self.of_service(unit),
            _ if unit.causes.contains(&Cause::FailsWork) => (Some(FaultClass::Environment), Reason::ProbeFailed),
            _ => (Some(FaultClass::Broken), Reason::ProbeFailed),
        }
    }
}
