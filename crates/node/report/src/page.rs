//! Completes a notice when it is delivered. A page about a subject is decided again, now with its details.

mod related;

use super::{Listed, Reader, Report, findings, gather, sources};
use crate::client;
use std::time::Duration;
use zeta_bft_config::Settings;
use zeta_bft_config::node_watch::mount_unit;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::SubjectView;
use zeta_bft_paging::notice::Notice;
use zeta_bft_settings::duration::span;
use zeta_bft_status::attention::Attention;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::page_text::{Field, PageText, SEPARATOR};
use zeta_bft_status::problems::Problem;
use zeta_bft_status::response::details::Quoted;
use zeta_bft_status::response::{self, Label, Paged};
use zeta_bft_status::site::Site;
use zeta_bft_status::span::Span;
use zeta_bft_status::warnings;
use zeta_bft_untrusted as untrusted;
use zeta_bft_untrusted::mask::mask_lines;

/// How long after it was raised a page may wait for [`await_finding`].
const FINDING_WAIT: Duration = Duration::from_secs(15);
const FINDING_POLL: Duration = Duration::from_millis(500);

/// Masks each field of a line that is already joined: a diagnosis, or a page that an earlier release has queued.
pub fn masked(line: &str) -> String {
    line.split(SEPARATOR).map(mask_lines).collect::<Vec<_>>().join(SEPARATOR)
}

/// What a notice is about, for a resolved notice or an update.
pub fn headline(notice: &Notice) -> String {
    // An earlier release queued the fields as part of the text.
    mask_lines(notice.text.split(SEPARATOR).next().unwrap_or_default())
}

/// What a resolved notice says. For an outage it names no cause, because the page got its own only at delivery.
/// `removal` is the result of [`removal`].
pub fn resolution(notice: &Notice, ended_ms: u64, removal: Option<String>) -> PageText {
    let headline = removal.unwrap_or_else(|| what_ended(notice, ended_ms));
    let fields = notice.still_open.iter().map(|open| Field::new("Still open", masked(open))).collect();
    PageText { headline, fields, ..PageText::default() }
}

/// Says that what a page is about is no longer configured, if so. That resolves the page, although its problem may last.
pub fn removal(notice: &Notice, settings: &Settings) -> Option<String> {
    use PageCause::{FewVendors, FleetProcess, PostsUnstaffed};

    let topic = &notice.topic;
    if let Some(name) = &topic.subject {
        if notice.is_turned_off {
            return Some(format!("{name} is turned off"));
        }
        return settings.policy.named(name).is_err().then(|| format!("{name} is no longer guarded"));
    }

    let cause = topic.known_cause()?;
    let (is_removed, text) = match cause {
        PostsUnstaffed | FewVendors => (settings.posts.is_none(), "guard posts are no longer configured"),
        PageCause::UnitFailed => (!settings.node_watch.is_on, "failed units are no longer reported"),
        PageCause::DiskLow | PageCause::DiskReadOnly => {
            let path = topic.reason.as_deref()?;
            let is_ignored = !settings.node_watch.is_on || settings.node_watch.ignores(&mount_unit(path));
            return is_ignored.then(|| format!("the disk at {path} is no longer watched"));
        }
        _ if cause == FleetProcess || PageCause::FLEET_ALERTS.contains(&cause) => {
            (settings.fleet.is_none(), "this node is no longer in a fleet")
        }
        _ if PageCause::WARNINGS.contains(&cause) && warnings::kind(cause).is_node_warning() => {
            (settings.k3s.is_empty(), "k3s is no longer guarded")
        }
        _ => return None,
    };
    is_removed.then(|| text.to_owned())
}

fn what_ended(notice: &Notice, ended_ms: u64) -> String {
    let rounded = |ms: u64| span(Duration::from_secs(ms.div_ceil(1000)));
    let lasted = rounded(ended_ms.saturating_sub(span_of(notice).start_ms()));
    let after = if notice.is_only_noticed { String::new() } else { format!(" after {lasted}") };

    // A unit also leaves the list when it is reset, stopped, ignored or guarded.
    if notice.topic.known_cause() == Some(PageCause::UnitFailed) {
        return format!("no unit is left to report{after}. Was: {}", headline(notice));
    }
    let Some((name, outage)) = notice.topic.subject.as_ref().zip(notice.outage.as_ref()) else {
        return format!("ended{after}. Was: {}", headline(notice));
    };

    match (outage.since_ms, outage.spells.filter(|_| !notice.is_only_noticed)) {
        (None, _) => format!("{name} no longer needs attention"),
        (_, None) => format!("{name} works again{after}"),
        (_, Some(spells)) => format!("{name} works again{after}, of which it was down for {}", rounded(spells.down_ms)),
    }
}

/// The whole page. Each source of details gets `limit` to answer.
pub async fn complete(paths: &Paths, notice: &Notice, limit: Duration) -> PageText {
    let settings = zeta_bft_config::load(paths).ok();
    match notice.over_ms {
        Some(over_ms) => of_ended(paths, settings.as_ref(), notice, over_ms, limit).await,
        None => of_lasting(paths, settings.as_ref(), notice, limit).await,
    }
}

/// [`complete`] as one line, after the node's name.
pub async fn whole_line(paths: &Paths, notice: &Notice, limit: Duration) -> String {
    let node = zeta_bft_config::load(paths).map(|settings| format!("{}: ", settings.node)).unwrap_or_default();
    format!("{node}{}", complete(paths, notice, limit).await)
}

fn span_of(notice: &Notice) -> Span {
    let of_outage = notice.outage.as_ref().and_then(|outage| outage.span());
    of_outage.unwrap_or(Span::unbroken(notice.since_ms.unwrap_or(notice.started_ms)))
}

/// The page about a fault that ended while the page was waiting.
async fn of_ended(
    paths: &Paths,
    settings: Option<&Settings>,
    notice: &Notice,
    over_ms: u64,
    limit: Duration,
) -> PageText {
    let start_ms = span_of(notice).start_ms();
    let mut fields = vec![
        Field::start(notice.is_only_noticed, Span::unbroken(start_ms).text(clock::unix_ms())),
        Field::new("Ended", rfc3339_s(over_ms / 1000)),
    ];

    if let Some(name) = notice.topic.subject.clone().filter(|_| notice.outage.is_some()) {
        let subject = SubjectView { name, ..SubjectView::default() };
        let site = Site::read(paths, settings.map(|settings| &*settings.policy));
        let receipts = sources::receipts(paths, &subject, limit).await;
        let tried = receipts.map(|receipts| response::tried(&receipts, start_ms..over_ms, None, &site));
        fields.extend(tried.map(|tried| Field::new(Label::Tried.as_str(), tried)));
    }

    fields.push(Field::new(Label::Action.as_str(), Attention::NotNeeded.text()));
    let end = settings.and_then(|settings| removal(notice, settings));
    let end = end.map_or("ended before this page was delivered:".to_owned(), |removal| format!("{removal}. Was:"));
    let headline = format!("{end} {}", headline(notice));
    PageText { headline, fields, ..PageText::default() }
}

async fn of_lasting(paths: &Paths, settings: Option<&Settings>, notice: &Notice, limit: Duration) -> PageText {
    // The queued text can quote an invalid configuration.
    let fields = notice.fields.iter().map(|field| Field::new(&field.label, mask_lines(&field.text))).collect();
    let queued = PageText {
        headline: masked(&notice.text),
        fields,
        outage: notice.outage.clone(),
        is_only_noticed: notice.is_only_noticed,
        ..PageText::default()
    };
    // A test page has no cause.
    let Some(cause) = notice.topic.known_cause() else { return queued };

    let (overview, report) = await_finding(paths, notice, cause, limit).await;
    let mut text = match &report {
        Some(report) => PageText::of_response(queued, &report.response, clock::unix_ms()),
        None => queued,
    };

    let quotes_logs = settings.is_some_and(|settings| settings.pods.values().any(|pods| pods.quotes_logs));
    if let Some(key) = notice.topic.reason.as_deref().filter(|_| cause == PageCause::Workload && quotes_logs) {
        // They come first, because some destinations cut a long page.
        text.fields = [log_fields(paths, key).await, text.fields].concat();
    }

    if let Some(settings) = settings.filter(|_| cause == PageCause::CrashesOften) {
        text.fields.splice(..0, last_crash_field(settings, &overview, notice, limit).await);
    }

    let hint = related::runbook_hint(settings, &overview, notice, report.as_ref());
    text.fields.extend(hint.map(|hint| Field::new(Field::RUNBOOK, hint)));
    text.fields.extend(related::problems(&overview, &notice.topic));
    text
}

/// Quotes the last run that failed, of a subject that works now.
async fn last_crash_field(settings: &Settings, overview: &Overview, notice: &Notice, limit: Duration) -> Option<Field> {
    let subject = overview.view.subjects.iter().find(|it| Some(&it.name) == notice.topic.subject.as_ref())?;
    let crash = sources::crash(Reader::Page { since_ms: None }, settings, subject, limit).await?;

    let label = Label::for_quote(crash.quoted != Quoted::Error);
    Some(Field::new(label.as_str(), untrusted::quoted(&crash.error_line?)))
}

/// Quotes the containers' logs. This is done only at delivery, so that the lines are never stored.
async fn log_fields(paths: &Paths, warning_key: &str) -> Vec<Field> {
    let field = |(workload, line): (String, String)| {
        let source =
            if workload == warning_key { String::new() } else { format!(" ({})", untrusted::field(&workload)) };
        Field::new("Log", untrusted::quoted(&line) + &source)
    };
    sources::workload_errors(paths, warning_key).await.into_iter().map(field).collect()
}

/// Reads the node's state and, if the page is about a subject that does not work, the report on that subject. Any other
/// page is complete already.
///
/// The agents have no finding while k3s restarts. A page that was completed just then would name no cause, and the next
/// one is an hour or more away, so this waits briefly for the finding to return.
async fn await_finding(
    paths: &Paths,
    notice: &Notice,
    cause: PageCause,
    limit: Duration,
) -> (Overview, Option<Report>) {
    let is_from_rule = matches!(cause, PageCause::Environment | PageCause::WantsHuman | PageCause::CopiedAside);
    let age = Duration::from_millis(clock::unix_ms().saturating_sub(notice.raised_ms.unwrap_or(notice.started_ms)));
    let deadline = clock::now() + FINDING_WAIT.saturating_sub(age);
    let reader = Reader::Page { since_ms: notice.outage.as_ref().and_then(|outage| outage.since_ms) };

    loop {
        let overview = client::within(limit, client::overview(paths)).await.unwrap_or_default();
        let is_paged = |subject: &&SubjectView| notice.topic.outage_of() == Some(&subject.name);
        let Some(subject) = overview.view.subjects.iter().find(is_paged) else { return (overview, None) };

        let listed = Listed { view: &overview.view, problems: &overview.problems, subject };
        let gathered = gather::details(reader, paths, listed, limit).await;
        let is_fault = gathered.details.finding.as_ref().is_some_and(|finding| finding.is_fault);

        // The subject may have come and gone again while the page waited.
        let span = listed.problem().and_then(Problem::span).filter(|span| span.earlier.is_some());
        let page = Paged { cause, outage: notice.outage.as_ref() };
        let report = Report::of(listed, gathered, span.or(Some(span_of(notice))), Some(page));

        let names_cause = report.response.next_step.finding.is_some()
            && (is_fault || cause != PageCause::Environment)
            && !findings::is_in_transition(&overview.view, &report.samples);
        let is_final =
            !is_from_rule || subject.kind != KindName::K3s || listed.problem().is_some_and(|it| it.is_explained);
        if is_final || names_cause || clock::now() >= deadline {
            return (overview, Some(report));
        }
        tokio::time::sleep(FINDING_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_alerter::Spells;
    use zeta_bft_paging::destination::Destination;
    use zeta_bft_status::outage::Outage;

    #[test]
    fn a_page_whose_subject_was_removed_is_not_said_to_have_ended() {
        let config = zeta_bft_config::default_up_toml(true);
        let settings = zeta_bft_config::parse(&config, "node.toml", &Paths::below("/nowhere".as_ref())).unwrap();

        for (cause, subject, expected) in [
            ("stalled", Some("backup"), "backup is no longer guarded"),
            ("still_down", Some("shop"), "shop is no longer guarded"),
            ("workload", None, "k3s is no longer guarded"),
            ("fleet_stale", None, "this node is no longer in a fleet"),
            ("few_vendors", None, "guard posts are no longer configured"),
            ("stalled", Some("otto"), "ended after 9 s. Was: text"),
            ("credential", None, "ended after 9 s. Was: text"),
            ("disk_full", None, "ended after 9 s. Was: text"),
            ("unit_failed", None, "failed units are no longer reported"),
        ] {
            let mut notice = Notice::once(Destination::Webhook, cause, "text", 0);
            notice.topic.subject = subject.map(str::to_owned);
            assert_eq!(resolution(&notice, 9000, removal(&notice, &settings)).headline, expected);
        }

        let mut notice = Notice { is_turned_off: true, ..Notice::once(Destination::Webhook, "environment", "text", 0) };
        notice.topic.subject = Some("otto".to_owned());
        assert_eq!(resolution(&notice, 9000, removal(&notice, &settings)).headline, "otto is turned off");
    }

    #[test]
    fn the_resolved_notice_of_an_outage_gives_its_length_and_no_cause() {
        let mut notice = Notice::once(Destination::Webhook, "environment", "k3s is not ready: health checks fail", 0);
        notice.topic.subject = Some("k3s".to_owned());
        assert_eq!(
            resolution(&notice, 181_000, None).headline,
            format!("ended after 3 min. Was: {}", notice.text),
            "a page that is not about an outage"
        );

        notice.outage = Some(Outage::default());
        assert_eq!(resolution(&notice, 181_000, None).headline, "k3s no longer needs attention");

        notice.outage = Some(Outage { since_ms: Some(1000), ..Outage::default() });
        assert_eq!(resolution(&notice, 181_000, None).headline, "k3s works again after 3 min");

        let spells = Some(Spells { since_ms: 1000, down_ms: 540_000 });
        notice.outage = Some(Outage { since_ms: Some(601_000), spells, ..Outage::default() });
        assert_eq!(
            resolution(&notice, 1_021_000, None).headline,
            "k3s works again after 17 min, of which it was down for 9 min"
        );

        notice.is_only_noticed = true;
        assert_eq!(resolution(&notice, 1_021_000, None).headline, "k3s works again");
        notice.outage = None;
        assert_eq!(resolution(&notice, 1_021_000, None).headline, format!("ended. Was: {}", notice.text));
    }
}
