//! Reads the error lines of crashed plain units and failing personas between their pages, so that the alerter notices a
//! change of cause.

use crate::{ReportAudience, sources};
use std::time::Duration;
use zeta_bft_alerter::ErrorDigest;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_diagnosis::fingerprint;
use zeta_bft_host::clock;
use zeta_bft_net::v1::SubjectView;
use zeta_bft_status::health::Health;
use zeta_bft_status::response::details::RunDetails;
use zeta_bft_status::response::details::TickDetails;

const LIMIT: Duration = Duration::from_secs(2);

/// Reads the present error line of a subject whose outage began at `since_ms`. Only the pager may call this.
pub async fn read_error_line(settings: &Settings, subject: &SubjectView, since_ms: Option<u64>) -> Option<ErrorDigest> {
    let read_at = clock::now();
    if may_have_crashed(subject) {
        let crash = sources::read_crash(ReportAudience::Page { since_ms }, settings, subject, since_ms, LIMIT).await;
        error_digest(subject, crash.as_ref(), None, read_at)
    } else if has_generic_tick_fault(subject) {
        error_digest(subject, None, sources::read_ticks(&settings.paths, subject, LIMIT).await.as_ref(), read_at)
    } else {
        None
    }
}

/// The digest of a plain unit's or a persona's error line, whose reading began at `read_at`.
pub(crate) fn error_digest(
    subject: &SubjectView,
    crash: Option<&RunDetails>,
    ticks: Option<&TickDetails>,
    read_at: Timestamp,
) -> Option<ErrorDigest> {
    let line = if subject.kind == KindName::Unit {
        crash?.cause_line()?
    } else {
        ticks?.failure.as_ref()?.error_line.as_deref()?
    };
    Some(ErrorDigest { digest: fingerprint::from_error_line(line), read_ns: read_at.as_nanos() })
}

/// Whether a persona's ticks fail with a reason that many faults share.
fn has_generic_tick_fault(subject: &SubjectView) -> bool {
    let assessment = subject.assessment();
    subject.kind == KindName::Persona
        && matches!(assessment.health, Health::Failing | Health::Blocked)
        && matches!(assessment.reason, Some(Reason::Setup | Reason::TickFailed | Reason::CliBroken))
}

/// Whether a plain unit has crashed, or has not worked since it was started again.
fn may_have_crashed(subject: &SubjectView) -> bool {
    let assessment = subject.assessment();
    let is_down = match assessment.health {
        Health::Failing => subject.pid.is_none() || assessment.reason == Some(Reason::AutoRestart),
        Health::Unknown => true,
        Health::Ok | Health::Blocked | Health::Stopped | Health::Paused => false,
    };
    is_down && subject.kind == KindName::Unit
}
