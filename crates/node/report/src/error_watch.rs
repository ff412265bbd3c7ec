//! Reads the error lines of crashed plain units and failing personas between their pages, so that the pager notices a
//! change of cause.

use crate::{ReportAudience, client, sources};
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_host::clock;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_status::health::Health;

const READ_INTERVAL: Duration = Duration::from_secs(15);
const TICKS_LIMIT: Duration = Duration::from_secs(2);

/// Reads the subjects' error lines at intervals for at most `period`, and returns as soon as none has an error line.
/// Each read saves the line's digest for the warden. Only the page unit and `up` may call this.
pub async fn run(settings: &Settings, period: Duration) {
    if settings.page.destinations().is_empty() {
        return;
    }

    let deadline = clock::now() + period;
    let rounds = async {
        loop {
            let next = clock::now() + READ_INTERVAL;
            if !read_error_lines(settings).await || next >= deadline {
                return;
            }
            tokio::time::sleep(next.saturating_since(clock::now())).await;
        }
    };
    let _ = tokio::time::timeout(period, rounds).await;
}

/// Whether there is a crashed plain unit or a failing persona, whose error line [`run`] would read.
pub fn has_subject_to_read(view: &QuorumView) -> bool {
    view.subjects.iter().any(|subject| may_have_crashed(subject) || has_generic_tick_fault(subject))
}

/// Reads the error line of each crashed plain unit and each failing persona once. Returns whether any was found.
async fn read_error_lines(settings: &Settings) -> bool {
    let Some(overview) = client::fetch_overview(&settings.paths).await else { return false };

    let mut has_found = false;
    for subject in &overview.view.subjects {
        let audience = ReportAudience::Page {
            since_ms: overview.health_or_repair_problem(&subject.name).and_then(|problem| problem.since_ms),
        };
        if may_have_crashed(subject) {
            let crash =
                sources::read_crash(audience, settings, subject, audience.paged_outage_start_ms(), READ_INTERVAL).await;
            has_found |= crash.is_some_and(|crash| crash.cause_line().is_some());
        } else if has_generic_tick_fault(subject) {
            let ticks = sources::read_ticks(audience, &settings.paths, subject, TICKS_LIMIT).await;
            has_found |= ticks.and_then(|ticks| ticks.failure?.error_line).is_some();
        }
    }
    has_found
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
        Health::Ok | Health::Blocked | Health::Stopped => false,
    };
    is_down && subject.kind == KindName::Unit
}
