//! Connects the pager to the warden's protocol core, timelines and metrics.

use crate::mailbox::Mailbox;
use crate::metrics::WardenMetrics;
use crate::settings::Settings;
use std::collections::BTreeSet;
use tokio::sync::mpsc;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_core::protocol::warden::explanation::Explanation;
use zeta_bft_core::protocol::warden::{Page, PageCause, WardenInput};
use zeta_bft_diagnosis::coordinator::Input;
use zeta_bft_host::clock;
use zeta_bft_paging::notice::Topic;
use zeta_bft_paging::pager::{self, PageChange, WardenLink};
use zeta_bft_status::outage::Outage;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::page_text::PageText;

#[derive(Clone)]
pub(crate) struct Link {
    pub mailbox: Mailbox,
    pub metrics: WardenMetrics,
    pub coordinator: mpsc::UnboundedSender<Input>,
}

impl WardenLink for Link {
    async fn cause_states(&self, topics: BTreeSet<Topic>) -> Option<Vec<(CauseState, Topic)>> {
        let states = self.mailbox.with_core(move |core| {
            let state = |topic: Topic| {
                let cause = topic.known_cause().unwrap_or(PageCause::Other);
                (core.cause_state(cause, subject_of(&topic).as_ref()), topic)
            };
            topics.into_iter().map(state).collect()
        });
        states.await.ok()
    }

    async fn lift_page_limits(&self, topics: Vec<Topic>) {
        for topic in topics {
            // The core limits only its own pages.
            let Some(cause) = topic.known_cause().filter(|cause| !cause.is_only_listed()) else { continue };
            let _ = self.mailbox.tell(WardenInput::PageLimitLifted { cause, subject: subject_of(&topic) }).await;
        }
    }

    async fn outage(&self) -> Option<&'static str> {
        self.mailbox.with_core(|core| core.outage()).await.unwrap_or(Some("the warden is stopping"))
    }

    fn paged(&self, topic: &Topic, text: &str) {
        self.metrics.on_page(&topic.cause);

        let cause = topic.known_cause().unwrap_or(PageCause::Other);
        self.mailbox.note_page(Page { cause, subject: subject_of(topic), text: text.to_owned() });
    }

    fn outage_start(&self, subject: &str, since_ms: u64) -> u64 {
        self.mailbox.tracker.begin_outage(subject, since_ms)
    }

    fn resume_outage(&self, subject: &str, since_ms: u64) {
        self.mailbox.tracker.resume_outage(subject, since_ms);
    }

    fn pages_changed(&self, change: PageChange) {
        // The channel is closed without `[diagnosis]`.
        let _ = self.coordinator.send(Input::Page(change));
    }

    fn set_undelivered(&self, count: u32) {
        self.metrics.set_pages_undelivered(count);
    }
}

/// The text of a page of the protocol core. If it is about an outage, that is the headline, and the core's own words
/// follow. `explanation` is what only the core knows about the subject.
pub(crate) fn text_of(page: &Page, overview: &Overview, explanation: Option<Explanation>) -> PageText {
    let name = page.subject.as_ref().map(SubjectName::as_str);
    let Some(mut outage) = name.and_then(|name| Outage::of_page(overview, name, page.cause, clock::unix_ms())) else {
        return page.text.as_str().into();
    };
    let Some(explanation) = explanation else { return PageText::of_outage(outage, Some(page.text.clone())) };

    // For these causes the core's words repeat the explanation, unless a runbook is under way.
    let is_explanation = matches!(page.cause, PageCause::StillDown | PageCause::WantsHuman);
    let explained = overview.problems.iter().find(|it| it.is_explained && it.subject.as_deref() == name);
    let repair = match explained.and_then(|problem| problem.repair.clone()) {
        _ if !is_explanation => Some(page.text.clone()),
        Some(runbook) => Some(runbook),
        None => explanation.needs_person.then(|| "none. A person must act".to_owned()),
    };

    outage.why = Some(explanation.text);
    PageText::of_outage(outage, repair)
}

pub(crate) fn settings(warden: &Settings) -> pager::Settings {
    pager::Settings {
        paths: warden.paths.clone(),
        routes: warden.routes.clone(),
        read_routes: warden.sources.routes,
        courier: warden.courier.clone(),
        may_need_approval: may_need_approval(warden),
    }
}

fn may_need_approval(settings: &Settings) -> BTreeSet<String> {
    let preventive = settings.runbooks.iter().filter(|runbook| runbook.preventive);
    let manual = preventive.filter(|it| it.chosen_by == ChosenBy::Operator || settings.policy.mode == Mode::Observe);
    manual.map(|runbook| runbook.subject.to_string()).collect()
}

fn subject_of(topic: &Topic) -> Option<SubjectName> {
    SubjectName::new(topic.subject.as_deref()?).ok()
}
