//! Connects the pager to the warden's problem list, timelines and metrics.

use crate::mailbox::Mailbox;
use crate::metrics::WardenMetrics;
use crate::settings::WardenSettings;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::mpsc;
use zeta_bft_alerter::PageState;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_diagnosis::coordinator::CoordinatorInput;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_paging::notice::Topic;
use zeta_bft_paging::pager::{self, PageChange, WardenLink};
use zeta_bft_status::problems::Problem;

/// How long systemd may need to start all units on a slow machine.
const BOOT_TIME: Duration = Duration::from_secs(120);

/// The parts of the warden that the pager reads and updates.
#[derive(Clone)]
pub(crate) struct PagerLink {
    pub mailbox: Mailbox,
    pub metrics: WardenMetrics,
    pub coordinator: mpsc::UnboundedSender<CoordinatorInput>,
}

impl WardenLink for PagerLink {
    async fn outage(&self) -> Option<&'static str> {
        self.mailbox.read_core(|core| core.unavailable_reason()).await.unwrap_or(Some("the warden is stopping"))
    }

    fn paged(&self, topic: &Topic, headline: &str) {
        self.metrics.on_page(topic.cause);
        self.mailbox.note_page(topic.clone(), headline.to_owned());
    }

    fn set_page_state(&self, state: PageState) {
        self.mailbox.tracker.set_page_state(state);
    }

    fn set_acks(&self, acks: Vec<Problem>) {
        self.mailbox.tracker.set_acks(acks);
    }

    fn pages_changed(&self, change: PageChange) {
        // The channel is closed without `[diagnosis]`.
        let _ = self.coordinator.send(CoordinatorInput::Page(change));
    }

    fn set_undelivered(&self, count: u32) {
        self.metrics.set_pages_undelivered(count);
    }
}

pub(crate) fn pager_settings(settings: &WardenSettings) -> pager::PagerSettings {
    pager::PagerSettings {
        paths: settings.paths.clone(),
        routes: settings.routes.clone(),
        read_routes: settings.file_readers.routes,
        courier: settings.courier.clone(),
        alerter: zeta_bft_alerter::AlerterSettings {
            timing: settings.policy.timing,
            has_fixed_repeats: settings.has_fixed_repeats,
            boot_time: if ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd {
                BOOT_TIME
            } else {
                Duration::ZERO
            },
            fleet_wait: settings.fleet.as_ref().map_or(Duration::ZERO, |fleet| fleet.page_after),
            may_need_approval: subjects_needing_approval(settings),
        },
    }
}

/// The subjects with a preventive runbook that runs only on the operator's order.
fn subjects_needing_approval(settings: &WardenSettings) -> BTreeSet<String> {
    let preventive = settings.runbooks.iter().filter(|runbook| runbook.preventive);
    let manual =
        preventive.filter(|runbook| runbook.chosen_by == ChosenBy::Operator || settings.policy.mode == Mode::Observe);
    manual.map(|runbook| runbook.subject.to_string()).collect()
}
