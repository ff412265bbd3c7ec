//! Finds out whether the warden is down. The alerter then pages about that as about any listed problem.
//!
//! * The warden works only if it sends surveys. After a crash it must also have run for a while, so that a crash loop
//!   does not count as working.
//! * Anything else is a problem once it has lasted, unless the operator has stopped the warden.

use crate::connection::Contact;
use crate::event::Event;
use crate::warden_unit;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_causes::{Cause, DEFAULT_CALM, ERROR_WAIT};
use zeta_bft_config::pager::PagerSettings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_outages::ClockReading;
use zeta_bft_report::client;
use zeta_bft_status::problems::warden::{WardenExitError, WardenFault};
use zeta_bft_status::problems::{Problem, Severity};

/// How long the warden must be down before a page, unless `page_interval` is very short.
const GRACE: Duration = Duration::from_secs(90);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// A page names at most this many subjects.
const MAX_NAMES: usize = 20;

/// Why the warden does not count as working.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Trouble {
    /// The text is the service manager's account, such as the last exit status.
    Down(String),
    /// It answers commands, but not this pager. That is normal during an upgrade.
    OtherVersion,
}

/// Checks the warden at intervals, and reports each result.
pub(crate) async fn run(
    settings: watch::Receiver<Arc<PagerSettings>>,
    contact: watch::Receiver<Contact>,
    events: mpsc::UnboundedSender<Event>,
) {
    let mut down_since = None;
    loop {
        let settings = Arc::clone(&settings.borrow());
        let page_interval = settings.timing.page_interval;
        let grace = GRACE.min(page_interval / 2).max(DEFAULT_CALM);
        tokio::time::sleep(grace / 6).await;

        let contact = contact.borrow().clone();
        let trouble = find_trouble(&settings.paths, contact, grace).await;
        let now = ClockReading { boot: clock::now(), unix_ms: clock::unix_ms() };
        let is_other_version = trouble == Some(Trouble::OtherVersion);
        let problem = lasting_trouble(&mut down_since, now, trouble, grace, page_interval)
            .map(|(trouble, since_ms)| Box::new(describe(&settings, trouble).with_start(Some(since_ms))));
        let _ = events.send(Event::WardenChecked { is_upgrading: is_other_version && problem.is_none(), problem });
    }
}

async fn find_trouble(paths: &Paths, contact: Contact, grace: Duration) -> Option<Trouble> {
    let now = clock::now();
    if contact.is_heard(now) {
        let is_new = |at: Timestamp| now.saturating_since(at) < grace * 2 / 3;
        return contact.returned_at.is_some_and(is_new).then(|| Trouble::Down("it keeps crashing or hanging".into()));
    }

    if let Ok(Some(_)) = tokio::time::timeout(ANSWER_LIMIT, client::fetch_quorum(paths)).await {
        return Some(Trouble::OtherVersion);
    }
    match ServiceManager::for_paths(paths) {
        ServiceManager::Up => Some(Trouble::Down("it does not answer".into())),
        ServiceManager::Systemd => warden_unit::explain_silence().await.map(Trouble::Down),
    }
}

/// Notes since when there has been trouble without a break. Returns the trouble and its start once it should page.
fn lasting_trouble(
    down_since: &mut Option<ClockReading>,
    now: ClockReading,
    trouble: Option<Trouble>,
    grace: Duration,
    page_interval: Duration,
) -> Option<(Trouble, u64)> {
    let Some(trouble) = trouble else {
        *down_since = None;
        return None;
    };

    let since = *down_since.get_or_insert(now);
    let wait = if trouble == Trouble::OtherVersion { ERROR_WAIT.min(page_interval).max(grace) } else { grace };
    (now.boot.saturating_since(since.boot) >= wait).then_some((trouble, since.unix_ms))
}

/// The problem to page about, with the subjects that it leaves unguarded. It quotes the error with which the warden
/// exited, or else the service manager's account.
fn describe(settings: &PagerSettings, trouble: Trouble) -> Problem {
    let subjects = settings.whole.iter().flat_map(|whole| &whole.policy.subjects);
    let subjects = subjects.filter(|(_, subject)| !matches!(subject.kind, SubjectKind::Agent(_)));
    let mut names: Vec<_> = subjects.map(|(name, _)| name.to_string()).collect();
    if names.len() > MAX_NAMES {
        let others = names.split_off(MAX_NAMES);
        names.push(format!("and {} more", others.len()));
    }
    let names = if names.is_empty() { "this node".to_owned() } else { names.join(", ") };

    let Trouble::Down(how) = trouble else {
        let text = "the warden and the pager run different versions, so no fault is paged";
        let next_step = "Finish the upgrade: run `zeta-bft apply`, and then `systemctl restart zeta-bft-pager`.";
        return Problem { is_start_known: true, ..Problem::new(Cause::WardenDown, Severity::Error, text, next_step) };
    };

    let error =
        WardenExitError::read(&settings.paths).unwrap_or(WardenExitError { fault: WardenFault::Other, line: how });
    let text = format!("the warden is down, so no fault of {names} is repaired or paged");
    let problem = Problem::new(Cause::WardenDown, Severity::Error, text, error.fault.next_step(&settings.paths));
    Problem { error: Some(error.line), is_start_known: true, ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second at which these troubles page, with a check every 15 s.
    fn first_page(trouble_at: impl Fn(u64) -> Option<Trouble>) -> Option<u64> {
        let mut down_since = None;
        (0..3600).step_by(15).find(|second| {
            let now = ClockReading { boot: Timestamp::ZERO + Duration::from_secs(*second), unix_ms: second * 1000 };
            lasting_trouble(&mut down_since, now, trouble_at(*second), GRACE, Duration::from_hours(1)).is_some()
        })
    }

    #[test]
    fn only_trouble_that_lasts_pages_and_an_upgrade_gets_five_minutes() {
        let down = || Trouble::Down(String::new());
        assert_eq!(first_page(|_| Some(down())), Some(90));
        assert_eq!(first_page(|second| (second % 90 < 75).then(down)), None);
        assert_eq!(first_page(|_| Some(Trouble::OtherVersion)), Some(300));
    }
}
