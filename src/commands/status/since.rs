//! Finds when a problem began, in Unix milliseconds. systemd or the warden's journal may show an earlier time than the
//! running warden reports.

use crate::commands::ask::PATIENCE;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::statement::Codec as _;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::tools::systemctl;
use zeta_bft_journal::reader::Reader;
use zeta_bft_net::v1::SubjectView;

/// When a stopped subject's unit went down.
pub(super) async fn subject_down(paths: &Paths, policy: Option<&Policy>, subject: &SubjectView) -> Option<u64> {
    let policy = policy.filter(|_| Manager::of(paths) == Manager::Systemd && subject.pid.is_none())?;
    unit_down(&policy.subject(&policy.named(&subject.name).ok()?)?.unit).await
}

/// When the unit stopped being active, in Unix milliseconds, according to systemd. `None` if it is active now.
pub(super) async fn unit_down(unit: &str) -> Option<u64> {
    let shown = systemctl::show(&[unit], "ActiveState,ActiveExitTimestamp", PATIENCE).await.ok()?;
    shown.unix_ms("ActiveExitTimestamp").filter(|_| shown.get("ActiveState") != Some("active"))
}

/// When the hold on `subject` (`None` for all subjects) was placed. Returns `None` if the journal cannot be read, which
/// on an installed node needs root.
pub(super) fn hold(paths: &Paths, subject: Option<&str>) -> Option<u64> {
    let records = Reader::new(files::open_plain(&paths.journal()).ok()?).map_while(Result::ok);
    let placed = records.filter_map(|stored| match Proto.decode(&stored.encoded) {
        Ok(Record::Operator { order: OperatorOrder::Hold { subject: held, .. }, wall, .. }) => {
            (held.as_ref().map(SubjectName::as_str) == subject).then_some(wall)
        }
        _ => None,
    });
    placed.last()?.checked_mul(1000)
}
