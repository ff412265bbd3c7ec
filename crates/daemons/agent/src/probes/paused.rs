//! Notices that a signal has stopped the main process of a service that has no probe.
//!
//! Its health is then unknown, which pages after a while. It is never restarted, because a person may have paused it.

use super::ProbeResults;
use crate::mailbox::{EventSender, LoopMessage};
use crate::units::KnownUnits;
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, ServiceReading, Verdict};
use zeta_bft_core::protocol::types::{Digest, SubjectName};
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_k3s::advice::observation::Observation;
use zeta_bft_net::v1::LookView;

const POLL: Duration = Duration::from_secs(5);

/// Reports each pause of one of `subjects`, and its end, until the event loop exits.
pub(crate) async fn watch(subjects: Vec<SubjectName>, units: KnownUnits, results: ProbeResults, sender: EventSender) {
    let mut paused = BTreeSet::new();
    loop {
        for subject in &subjects {
            let Some(unit) = units.state(subject) else { continue };
            let pid = unit.main_pid.filter(|pid| zeta_bft_backend::cpu::is_stopped_by_signal(*pid));
            let (verdict, class, reason) = if let Some(pid) = pid {
                paused.insert(subject);
                results.lock_latest().insert(subject.clone(), (clock::now(), describe(pid)));
                (Verdict::Unknown, Some(FaultClass::Unknown), Reason::ProbeFailed)
            } else if paused.remove(subject) {
                results.lock_latest().remove(subject);
                (Verdict::Up, None, Reason::Running)
            } else {
                continue;
            };

            let reading = ServiceReading { run: unit.incarnation, verdict, class, reason, digest: Digest::default() };
            let input = AgentInput::ServiceRead { subject: subject.clone(), reading, challenge: None };
            if sender.send_local(LoopMessage::Input(input)).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

fn describe(pid: u32) -> Observation {
    let finding = LookView {
        row: "paused".to_owned(),
        fault_class: Some(Known(FaultClass::Unknown)),
        says: format!(
            "A signal has stopped its main process, and it is not restarted. To continue it, run `kill -CONT {pid}`."
        ),
        ..LookView::default()
    };
    Observation { finding, ..Observation::default() }
}
