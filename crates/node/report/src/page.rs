//! Completes a notice when it is delivered. The text of a page about a subject is built again, now with its details.

mod related;
mod workloads;

use super::{ListedSubject, ReportAudience, SubjectReport, findings, gather, sources};
use crate::client;
use std::time::Duration;
use zeta_bft_alerter::ErrorDigest;
use zeta_bft_causes::{Attention, Cause, Reporter};
use zeta_bft_config::Settings;
use zeta_bft_config::node_watch::mount_unit_name;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::SubjectView;
use zeta_bft_outages::OutageSpan;
use zeta_bft_paging::notice::Notice;
use zeta_bft_settings::duration::human_duration;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::page_text::{PageField, PageText, SEPARATOR};
use zeta_bft_status::problems::Problem;
use zeta_bft_status::response::details::QuotedLineKind;
use zeta_bft_status::response::{self, LineLabel, PageInDelivery};
use zeta_bft_status::site::LocalSetup;
use zeta_bft_untrusted as untrusted;
use zeta_bft_untrusted::mask::mask_lines;

/// How long after it was raised a page may wait for [`await_finding`].
const FINDING_WAIT: Duration = Duration::from_secs(15);
const FINDING_POLL: Duration = Duration::from_millis(500);

/// Masks each field of a line that is already joined: a diagnosis, or a page that an earlier release has queued.
pub fn mask_joined_fields(line: &str) -> String {
    line.split(SEPARATOR).map(mask_lines).collect::<Vec<_>>().join(SEPARATOR)
}

/// What a notice is about, for a resolved notice or an update.
pub fn headline(notice: &Notice) -> String {
    // An earlier release queued the fields as part of the text.
    mask_lines(notice.text.split(SEPARATOR).next().unwrap_or_default())
}

/// The text of a resolved notice. For an outage it names no cause, because the page's cause was found only at delivery
/// and is not stored. `removal` is the result of [`removal_reason`].
pub fn resolved_text(notice: &Notice, ended_ms: u64, removal: Option<String>) -> PageText {
    let headline = removal.unwrap_or_else(|| ended_headline(notice, ended_ms));
    let fields = notice.still_open.iter().map(|open| PageField::new("Still open", mask_joined_fields(open))).collect();
    PageText { headline, fields, ..PageText::default() }
}

/// A sentence that says that the page's topic is turned off or no longer configured. `None` if it is still watched.
/// Such a change resolves the page, although its problem may last.
pub fn removal_reason(notice: &Notice, settings: &Settings) -> Option<String> {
    let topic = &notice.topic;
    if let Some(name) = &topic.subject {
        if notice.is_turned_off {
            return Some(format!("{name} is turned off"));
        }
        let is_removed = settings.policy.named(name).is_err();
        return is_removed.then(|| format!("{name} is no longer guarded"));
    }

    let (is_removed, text) = match (topic.cause, topic.cause.reporter()) {
        (Cause::PostsUnstaffed | Cause::FewVendors, _) => {
            (settings.posts.is_none(), "guard posts are no longer configured")
        }
        (Cause::UnitFailed, _) => (!settings.node_watch.is_on, "failed units are no longer reported"),
        (Cause::DiskLow | Cause::DiskReadOnly, _) => {
            let path = topic.reason.as_deref()?;
            let is_ignored = !settings.node_watch.is_on || settings.node_watch.ignores_unit(&mount_unit_name(path));
            return is_ignored.then(|| format!("the disk at {path} is no longer watched"));
        }
        (_, Reporter::NodeWatch(_)) => (!settings.node_watch.is_on, "the rest of the node is no longer watched"),
        (_, Reporter::Fleet) => (settings.fleet.is_none(), "this node is no longer in a fleet"),
        (_, Reporter::K3sCheck(_)) => (settings.k3s.is_empty(), "k3s is no longer guarded"),
        (_, Reporter::Warden | Reporter::SubjectCheck(_)) => return None,
    };
    is_removed.then(|| text.to_owned())
}

/// The headline of a resolved notice whose problem has ended: what works again, and after how long.
fn ended_headline(notice: &Notice, ended_ms: u64) -> String {
    let rounded = |ms: u64| human_duration(Duration::from_secs(ms.div_ceil(1000)));
    let lasted = rounded(ended_ms.saturating_sub(notice_span(notice).start_ms()));
    let after = if notice.is_only_noticed { String::new() } else { format!(" after {lasted}") };

    // A unit also leaves the list when it is reset, stopped, ignored or guarded.
    if notice.topic.cause == Cause::UnitFailed {
        return format!("no unit is left to report{after}. Was: {}", headline(notice));
    }
    let Some((name, outage)) = notice.topic.subject.as_ref().zip(notice.outage.as_ref()) else {
        return format!("ended{after}. Was: {}", headline(notice));
    };

    if outage.since_ms.is_none() {
        return format!("{name} no longer needs attention");
    }
    match outage.spells {
        Some(spells) if !notice.is_only_noticed => {
            format!("{name} works again{after}, of which it was down for {}", rounded(spells.down_ms))
        }
        _ => format!("{name} works again{after}"),
    }
}

/// Builds the whole page for `notice`, with its details. Each source of details gets `limit` to answer. Also returns the
/// digest of the error line that the page quotes. `settings` are missing while the configuration does not load.
pub async fn complete_page(
    paths: &Paths,
    settings: Option<&Settings>,
    notice: &Notice,
    limit: Duration,
) -> (PageText, Option<ErrorDigest>) {
    match notice.over_ms {
        Some(over_ms) => (page_for_ended_fault(paths, settings, notice, over_ms, limit).await, None),
        None if notice.topic.cause == Cause::Test => (queued_text(notice), None),
        None => page_for_open_fault(paths, settings, notice, limit).await,
    }
}

/// The page as it was queued. That text can quote an invalid configuration, so it is masked.
pub fn queued_text(notice: &Notice) -> PageText {
    PageText {
        headline: mask_joined_fields(&notice.text),
        fields: notice.fields.iter().map(|field| PageField::new(&field.label, mask_lines(&field.text))).collect(),
        outage: notice.outage.clone(),
        is_only_noticed: notice.is_only_noticed,
        ..PageText::default()
    }
}

/// The period that a notice is about: that of its outage, or else the time since its problem or the notice began.
fn notice_span(notice: &Notice) -> OutageSpan {
    let outage_span = notice.outage.as_ref().and_then(|outage| outage.span());
    outage_span.unwrap_or(OutageSpan::unbroken(notice.since_ms.unwrap_or(notice.started_ms)))
}

/// The page about a fault that ended while the page was waiting.
async fn page_for_ended_fault(
    paths: &Paths,
    settings: Option<&Settings>,
    notice: &Notice,
    over_ms: u64,
    limit: Duration,
) -> PageText {
    let start_ms = notice_span(notice).start_ms();
    let mut fields = vec![
        PageField::start_time(
            notice.is_only_noticed,
            zeta_bft_status::span::since_text(OutageSpan::unbroken(start_ms), clock::unix_ms()),
        ),
        PageField::new("Ended", rfc3339_s(over_ms / 1000)),
    ];

    if notice.outage.is_some()
        && let Some(name) = notice.topic.subject.clone()
    {
        let subject = SubjectView { name, ..SubjectView::default() };
        let local_setup = LocalSetup::read(paths, settings.map(|settings| &*settings.policy));
        let receipts = sources::fetch_receipts(paths, &subject, limit).await;
        let tried = receipts.map(|receipts| response::tried(&receipts, start_ms..over_ms, None, &local_setup));
        fields.extend(tried.map(|tried| PageField::new(LineLabel::Tried.as_str(), tried)));
    }

    fields.push(PageField::new(LineLabel::Action.as_str(), Attention::NotNeeded.text()));

    let prefix = match settings.and_then(|settings| removal_reason(notice, settings)) {
        Some(removal) => format!("{removal}. Was:"),
        None => "ended before this page was delivered:".to_owned(),
    };
    let headline = format!("{prefix} {}", headline(notice));
    PageText { headline, fields, ..PageText::default() }
}

/// The page about a fault that still lasts: the queued text, completed with the subject's report, quotes from logs, a
/// runbook hint and related problems.
async fn page_for_open_fault(
    paths: &Paths,
    settings: Option<&Settings>,
    notice: &Notice,
    limit: Duration,
) -> (PageText, Option<ErrorDigest>) {
    let queued = queued_text(notice);
    let cause = notice.topic.cause;
    let (overview, report) = await_finding(paths, notice, cause, limit).await;
    let mut text = match &report {
        Some(report) => PageText::from_response(queued, &report.response, clock::unix_ms()),
        None => queued,
    };

    if cause == Cause::Workload
        && let Some(settings) = settings
        && let Some(key) = notice.topic.reason.as_deref()
    {
        // The causes come first, because some destinations cut a long page.
        text.fields = [workloads::cause_fields(settings, key).await, text.fields].concat();
    }

    if cause == Cause::CrashesOften
        && let Some(settings) = settings
    {
        text.fields.splice(..0, last_crash_fields(settings, &overview, notice, limit).await.unwrap_or_default());
    }

    let hint = related::runbook_hint(settings, &overview, notice, report.as_ref());
    text.fields.extend(hint.map(|hint| PageField::new(PageField::RUNBOOK, hint)));
    text.fields.extend(related::problem_fields(&overview, &notice.topic, &text));
    (text, report.and_then(|report| report.error_digest))
}

/// Says how the last failed run ended, for a subject that crashes often but works now.
async fn last_crash_fields(
    settings: &Settings,
    overview: &NodeOverview,
    notice: &Notice,
    limit: Duration,
) -> Option<Vec<PageField>> {
    let subject = overview.view.subjects.iter().find(|subject| Some(&subject.name) == notice.topic.subject.as_ref())?;
    let crash = sources::read_crash(ReportAudience::Page { since_ms: None }, settings, subject, None, limit).await?;

    let signal = crash.signal.map(|signal| format!("killed by signal {signal}"));
    let exit = signal.or(crash.exit_code.map(|code| format!("status {code}")));
    // A process cannot announce that it is killed.
    let line = crash.cause_line().filter(|_| crash.signal != Some(rustix::process::Signal::KILL.as_raw()));

    let label = LineLabel::for_quote(crash.error_line_kind != QuotedLineKind::Error);
    let quote = line.map(|line| PageField::new(label.as_str(), untrusted::safe_quote(line)));
    Some(quote.into_iter().chain(exit.map(|exit| PageField::new("Last crash", exit))).collect())
}

/// Reads the node's state and, if the page is about a subject that does not work, the report on that subject. Any other
/// page is complete already.
///
/// The agents have no finding while k3s restarts. A page that was completed just then would name no cause, and the next
/// one is an hour or more away, so this waits briefly for the finding to return.
async fn await_finding(
    paths: &Paths,
    notice: &Notice,
    cause: Cause,
    limit: Duration,
) -> (NodeOverview, Option<SubjectReport>) {
    let is_from_rule = matches!(cause, Cause::Environment | Cause::WantsHuman | Cause::CopiedAside);
    let age = Duration::from_millis(clock::unix_ms().saturating_sub(notice.raised_ms.unwrap_or(notice.started_ms)));
    let deadline = clock::now() + FINDING_WAIT.saturating_sub(age);
    let audience = ReportAudience::Page { since_ms: notice.outage.as_ref().and_then(|outage| outage.since_ms) };

    loop {
        let overview = client::with_timeout(limit, client::fetch_overview(paths)).await.unwrap_or_default();
        let is_paged = |subject: &&SubjectView| notice.topic.outage_subject() == Some(&subject.name);
        let Some(subject) = overview.view.subjects.iter().find(is_paged) else { return (overview, None) };

        let listed = ListedSubject { view: &overview.view, problems: &overview.problems, subject };
        let gathered = gather::query_sources(audience, paths, listed, limit).await;
        let is_fault = gathered.details.finding.as_ref().is_some_and(|finding| finding.is_fault);

        // The subject may have come and gone again while the page waited.
        let span =
            listed.health_or_repair_problem().and_then(Problem::span).filter(|span| span.earlier_spells.is_some());
        let page = PageInDelivery { cause, outage: notice.outage.as_ref() };
        let report = SubjectReport::from_gathered(listed, gathered, span.or(Some(notice_span(notice))), Some(page));

        let names_cause = report.response.next_step.finding.is_some()
            && (is_fault || cause != Cause::Environment)
            && !findings::is_k3s_starting_or_stopping(&overview.view, &report.samples);
        // Waiting can help only a page that a k3s rule has raised and that is not explained yet.
        let is_final = !is_from_rule
            || subject.kind != KindName::K3s
            || listed.health_or_repair_problem().is_some_and(|problem| problem.is_explained_by_warden);
        if is_final || names_cause || clock::now() >= deadline {
            return (overview, Some(report));
        }
        tokio::time::sleep(FINDING_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_outages::BadSpells;
    use zeta_bft_paging::destination::Destination;
    use zeta_bft_status::outage::OutageHeadline;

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
            let mut notice =
                Notice::one_off(Destination::Webhook, zeta_bft_causes::Cause::from_word(cause).unwrap(), "text", 0);
            notice.topic.subject = subject.map(str::to_owned);
            assert_eq!(resolved_text(&notice, 9000, removal_reason(&notice, &settings)).headline, expected);
        }

        let mut notice =
            Notice { is_turned_off: true, ..Notice::one_off(Destination::Webhook, Cause::Environment, "text", 0) };
        notice.topic.subject = Some("otto".to_owned());
        assert_eq!(resolved_text(&notice, 9000, removal_reason(&notice, &settings)).headline, "otto is turned off");
    }

    #[test]
    fn the_resolved_notice_of_an_outage_gives_its_length_and_no_cause() {
        let mut notice =
            Notice::one_off(Destination::Webhook, Cause::Environment, "k3s is not ready: health checks fail", 0);
        notice.topic.subject = Some("k3s".to_owned());
        assert_eq!(
            resolved_text(&notice, 181_000, None).headline,
            format!("ended after 3 min. Was: {}", notice.text),
            "a page that is not about an outage"
        );

        notice.outage = Some(OutageHeadline::default());
        assert_eq!(resolved_text(&notice, 181_000, None).headline, "k3s no longer needs attention");

        notice.outage = Some(OutageHeadline { since_ms: Some(1000), ..OutageHeadline::default() });
        assert_eq!(resolved_text(&notice, 181_000, None).headline, "k3s works again after 3 min");

        let spells = Some(BadSpells { since_ms: 1000, down_ms: 540_000 });
        notice.outage = Some(OutageHeadline { since_ms: Some(601_000), spells, ..OutageHeadline::default() });
        assert_eq!(
            resolved_text(&notice, 1_021_000, None).headline,
            "k3s works again after 17 min, of which it was down for 9 min"
        );

        notice.is_only_noticed = true;
        assert_eq!(resolved_text(&notice, 1_021_000, None).headline, "k3s works again");
        notice.outage = None;
        assert_eq!(resolved_text(&notice, 1_021_000, None).headline, format!("ended. Was: {}", notice.text));
    }
}
