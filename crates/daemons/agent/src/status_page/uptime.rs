//! The status page's up and down bars, from the warden's record of outages.

use serde_json::{Value, json};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_published::outages::{Outage, Record, Repair, State, Subject};
use zeta_bft_status::wording;

/// The page's longest bar.
const SHOWN_MS: u64 = 30 * 24 * 3_600_000;

/// A bar for each persona, service and k3s. `None` if the warden has published no record.
pub(super) fn bars(paths: &Paths, view: &QuorumView, now_ms: u64) -> Option<Vec<Value>> {
    let record = Record::published(paths)?;
    let is_current = view.verified && record.is_current(now_ms);
    let until_ms = if is_current { now_ms } else { record.alive_ms };
    let from_ms = now_ms.saturating_sub(SHOWN_MS);

    let unrecorded = Subject::default();
    let bar = |name: &str| {
        let subject = record.subjects.get(name).unwrap_or(&unrecorded);
        json!({
            "name": name,
            "state": if is_current { subject.state } else { State::Unseen },
            "periods": subject.periods(from_ms, until_ms),
            "outages": subject.outages_since(from_ms, until_ms).map(outage).collect::<Vec<_>>(),
            "repairs": subject.repairs.iter().filter(|it| it.at_ms >= from_ms).map(repair).collect::<Vec<_>>(),
        })
    };
    Some(view.subjects.iter().filter(|it| it.kind != KindName::Agent).map(|it| bar(&it.name)).collect())
}

fn outage(outage: Outage) -> Value {
    json!({
        "start_ms": outage.start_ms,
        "down_ms": outage.down_ms,
        "count": 1 + u64::from(outage.merged),
        "cause": outage.cause.and_then(|cause| Reason::from_word(&cause.reason)).map(wording::cause),
        "paged": outage.paged,
    })
}

fn repair(repair: &Repair) -> Value {
    let text = format!("{}: {}", repair.action, repair.result.text());
    json!({ "at_ms": repair.at_ms, "result": repair.result, "text": text })
}
