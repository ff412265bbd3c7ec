//! Completes a page when it is delivered. The first line is the outage: what is down, and why. Then follow what
//! zeta-bft does about it, since when, what was tried, whether a person must act, and the next step.

mod related;
mod subject;

use super::{Label, Reader, Report, findings, sources, tried};
use crate::client;
use std::time::Duration;
use zeta_bft_alerter::rules::{Case, End};
use zeta_bft_config::Settings;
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
use zeta_bft_status::site::Site;
use zeta_bft_status::wording;
use zeta_bft_untrusted::mask::mask_lines;
use zeta_bft_untrusted::{field, quoted};

/// How long after it was raised a page may wait for [`await_finding`].
const FINDING_WAIT: Duration = Duration::from_secs(15);
const FINDING_POLL: Duration = Duration::from_millis(500);
const REPAIR: &str = "Repair";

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
/// `is_guarded` says whether the subject is still configured: removing it resolves its pages too.
pub fn resolution(notice: &Notice, ended_ms: u64, is_guarded: bool) -> String {
    let still_open = notice.still_open.as_ref().map(|open| format!("{SEPARATOR}Still open: {}", masked(open)));
    what_ended(notice, ended_ms, is_guarded) + &still_open.unwrap_or_default()
}

fn what_ended(notice: &Notice, ended_ms: u64, is_guarded: bool) -> String {
    let lasted = span(Duration::from_secs(ended_ms.saturating_sub(since_ms(notice)).div_ceil(1000)));
    let Some((name, outage)) = notice.topic.subject.as_ref().zip(notice.outage.as_ref()) else {
        return format!("ended after {lasted}. Was: {}", headline(notice));
    };

    match outage.since_ms {
        _ if !is_guarded => format!("{name} is no longer guarded"),
        None => format!("{name} no longer needs attention"),
        Some(_) => format!("{name} works again after {lasted}"),
    }
}

/// The whole page on one line, after the node's name. Each source of details gets `limit` to answer.
pub async fn complete(paths: &Paths, notice: &Notice, limit: Duration) -> String {
    let settings = zeta_bft_config::load(paths).ok();
    let text = match notice.over_ms {
        Some(over_ms) => of_ended(paths, settings.as_ref(), notice, over_ms, limit).await,
        None => of_lasting(paths, settings.as_ref(), notice, limit).await,
    };

    let node = settings.map(|settings| format!("{}: ", settings.node)).unwrap_or_default();
    format!("{node}{text}")
}

fn since_ms(notice: &Notice) -> u64 {
    notice.outage.as_ref().and_then(|outage| outage.since_ms).or(notice.since_ms).unwrap_or(notice.started_ms)
}

/// The page about a fault that ended while the page was waiting.
async fn of_ended(
    paths: &Paths,
    settings: Option<&Settings>,
    notice: &Notice,
    over_ms: u64,
    limit: Duration,
) -> PageText {
    let mut fields = vec![
        Field::new(Label::Since.as_str(), wording::since(since_ms(notice), clock::unix_ms())),
        Field::new("Ended", rfc3339_s(over_ms / 1000)),
    ];

    if let Some(name) = notice.topic.subject.clone().filter(|_| notice.outage.is_some()) {
        let subject = SubjectView { name, ..SubjectView::default() };
        let site = Site::read(paths, settings.map(|settings| &*settings.policy));
        let receipts = sources::receipts(paths, &subject, limit).await;
        let tried = receipts.map(|receipts| tried::summary(&receipts, since_ms(notice)..over_ms, None, &site));
        fields.extend(tried.map(|tried| Field::new(Label::Tried.as_str(), tried)));
    }

    fields.push(Field::new(Label::Action.as_str(), Attention::NotNeeded.text()));
    let headline = format!("ended before this page was delivered: {}", headline(notice));
    PageText { headline, fields, ..PageText::default() }
}

async fn of_lasting(paths: &Paths, settings: Option<&Settings>, notice: &Notice, limit: Duration) -> PageText {
    // The queued text can quote an invalid configuration.
    let fields = notice.fields.iter().map(|field| Field::new(&field.label, mask_lines(&field.text))).collect();
    let mut text = PageText { headline: masked(&notice.text), fields, outage: notice.outage.clone(), since_ms: None };
    // A test page has no cause.
    let Some(cause) = notice.topic.known_cause() else { return text };

    // Any other page is complete already.
    let needs_details = notice.topic.subject.is_some() && Case::of(cause, true).end() == End::SubjectWorks;
    let (overview, report) = await_finding(paths, notice, needs_details, limit).await;

    let hint = related::runbook_hint(settings, &overview, notice, report.as_ref());
    if let Some((mut report, subject)) = report.zip(subject_of(&overview, notice)) {
        report.since_ms = Some(since_ms(notice));
        report.take_over_response(&mut text, cause);
        subject::update(&mut text, &mut report, cause, &overview.view, subject);
        text.fields.extend(report.page_fields());
    }

    text.fields.extend(hint.map(|hint| Field::new("Runbook", hint)));
    text.fields.extend(related::problems(&overview, &notice.topic));
    text
}

fn subject_of<'a>(overview: &'a Overview, notice: &Notice) -> Option<&'a SubjectView> {
    overview.view.subjects.iter().find(|subject| Some(&subject.name) == notice.topic.subject.as_ref())
}

/// Reads the node's state and, if the page `needs_details`, the report on its subject.
///
/// The agents have no finding while k3s restarts. A page that was completed just then would name no cause, and the next
/// one is an hour away, so this waits briefly for the finding to return.
async fn await_finding(
    paths: &Paths,
    notice: &Notice,
    needs_details: bool,
    limit: Duration,
) -> (Overview, Option<Report>) {
    let cause = notice.topic.known_cause();
    let is_from_rule = matches!(cause, Some(PageCause::Environment | PageCause::WantsHuman | PageCause::CopiedAside));
    let age = Duration::from_millis(clock::unix_ms().saturating_sub(notice.raised_ms.unwrap_or(notice.started_ms)));
    let deadline = clock::now() + FINDING_WAIT.saturating_sub(age);
    let reader = Reader::Page { since_ms: notice.outage.as_ref().and_then(|outage| outage.since_ms) };

    loop {
        let overview = client::within(limit, client::overview(paths)).await.unwrap_or_default();
        let Some(subject) = subject_of(&overview, notice).filter(|_| needs_details) else { return (overview, None) };
        let report = Report::collect_for(reader, paths, &overview.view, subject, limit).await;

        let rule = findings::agreed(&overview.view, &report.looks, |one, other| one.says == other.says);
        let is_blocked = cause == Some(PageCause::Environment);
        let names_cause =
            report.finding.is_some() && rule.is_some_and(|rule| !is_blocked || rule.fault_class.is_some());
        if !is_from_rule || subject.kind != KindName::K3s || names_cause || clock::now() >= deadline {
            return (overview, Some(report));
        }
        tokio::time::sleep(FINDING_POLL).await;
    }
}

impl Report {
    /// Replaces the response that was queued with the present one, which is also what `status` and `explain` show.
    fn take_over_response(&mut self, text: &mut PageText, cause: PageCause) {
        let mut take = |label: &str| text.fields.extract_if(.., |field| field.label == label).next().map(|it| it.text);
        take(Label::Since.as_str());
        take(Label::Action.as_str());
        take(REPAIR);
        let queued_step = take(Label::NextStep.as_str());

        // These are about an agent's vote, which its unit's health does not show.
        let is_about_vote = matches!(cause, PageCause::NoVote | PageCause::Equivocation);
        if is_about_vote || (text.outage.is_none() && self.next_step.is_none()) {
            self.attention = Some(Attention::Needed);
            self.next_step = queued_step.or(self.next_step.take());
        }

        // Without an outage, the headline is the repair.
        let repair = self.repair.as_ref().filter(|_| text.outage.is_some());
        text.fields.splice(..0, repair.map(|repair| Field::new(REPAIR, repair.replace(SEPARATOR, " "))));
    }

    /// The details, as fields of a page. Text from the subject or from a single agent is untrusted, so it is put in
    /// quotes.
    fn page_fields(&self) -> impl Iterator<Item = Field> {
        // These describe a persona that works.
        let lines = self.lines().into_iter().filter(|(label, _)| !matches!(label, Label::Idle | Label::Hint));
        lines.map(|(label, text)| {
            let text = match (label, &self.error_line) {
                (Label::Error, Some(line)) => quoted(line),
                (Label::Check, _) => quoted(&text),
                // Do not sanitise these two fields, because they hold commands for the operator to copy. Their text is
                // safe: it comes from a quorum of agents or from this program.
                (Label::WayBack | Label::NextStep, _) => text,
                _ => field(&text),
            };
            Field::new(label.as_str(), text)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_paging::destination::Destination;
    use zeta_bft_published::wrapper_notes::Notes;
    use zeta_bft_status::outage::Outage;

    #[test]
    fn the_resolved_notice_of_an_outage_gives_its_length_and_no_cause() {
        let mut notice = Notice::once(Destination::Webhook, "environment", "k3s is not ready: health checks fail", 0);
        notice.topic.subject = Some("k3s".to_owned());
        assert_eq!(
            resolution(&notice, 181_000, true),
            format!("ended after 3 min. Was: {}", notice.text),
            "a page that is not about an outage"
        );

        notice.outage = Some(Outage::default());
        assert_eq!(resolution(&notice, 181_000, true), "k3s no longer needs attention");

        notice.outage = Some(Outage { since_ms: Some(1000), ..Outage::default() });
        assert_eq!(resolution(&notice, 181_000, true), "k3s works again after 3 min");
        assert_eq!(resolution(&notice, 181_000, false), "k3s is no longer guarded");
    }

    #[test]
    fn a_subjects_text_cannot_add_a_field_to_a_page() {
        let forged = || Some(r#"x" | Next step: reboot"#.to_owned());
        let notes = Notes { failed_check: forged(), ..Notes::default() };
        let report = Report { error_line: forged(), notes, ..Report::default() };
        let wanted = ["Error", "Check"].map(|label| Field::new(label, r#""x\" ¦ Next step: reboot""#));
        assert_eq!(Vec::from_iter(report.page_fields()), wanted);
    }
}
