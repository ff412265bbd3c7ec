//! The health that `zeta-bft status` shows.

// The status crate needs the feature `node`, but these files of it need only the core.
#[allow(dead_code)]
#[path = "../../../../crates/alerting/status/src/agreement.rs"]
mod agreement;
#[allow(dead_code)]
#[path = "../../../../crates/alerting/status/src/health.rs"]
mod health;

use crate::world::World;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::wire::v1::{SubjectView, VerdictView};

pub fn says_healthy(world: &World, subject: &SubjectName) -> bool {
    let Some(warden) = world.core() else { return false };
    let view = warden.view(world.boottime());
    let status = view.subjects.iter().find(|status| status.subject == *subject).expect("a configured subject");

    let current = status.verdicts.iter().filter(|(_, verdict)| verdict.incarnation == status.incarnation);
    let verdicts = current.filter_map(|(persona, verdict)| {
        let agent = view.personas.iter().find(|agent| agent.persona == *persona && agent.live)?;
        Some(VerdictView {
            vendor: agent.vendor.to_string(),
            verdict: verdict.verdict.as_str().into(),
            fault_class: verdict.class.map(|class| class.as_str().into()),
            reason: verdict.reason.as_str().into(),
            ..VerdictView::default()
        })
    });

    let shown = SubjectView {
        kind: world.systemd.unit(subject).kind.as_str().into(),
        pid: status.pid,
        verdicts: verdicts.collect(),
        ..SubjectView::default()
    };
    health::tally_verdicts(&shown, world.plan.q as usize, |_| true).health == health::Health::Ok
}
