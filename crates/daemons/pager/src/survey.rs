//! Turns the node's settings and the warden's survey into the alerter's inputs.

use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_alerter::{AlerterSettings, ErrorDigest, NodeFacts};
use zeta_bft_config::pager::PagerSettings;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_paging::link::NodeSurvey;
use zeta_bft_paging::pager::SentAlerts;
use zeta_bft_status::problems::listed_for_alerter;
use zeta_bft_status::site::is_declared_stopped;

/// How long systemd may need to start all units on a slow machine.
const BOOT_TIME: Duration = Duration::from_secs(120);

pub(crate) fn alerter_settings(settings: &PagerSettings) -> AlerterSettings {
    let boot_time = match ServiceManager::for_paths(&settings.paths) {
        ServiceManager::Systemd => BOOT_TIME,
        ServiceManager::Up => Duration::ZERO,
    };
    let basics = AlerterSettings { timing: settings.timing, boot_time, ..AlerterSettings::default() };
    let Ok(settings) = &settings.whole else { return basics };

    let preventive = settings.runbooks.iter().map(|settings| &settings.runbook).filter(|runbook| runbook.preventive);
    let manual =
        preventive.filter(|runbook| runbook.chosen_by == ChosenBy::Operator || settings.policy.mode == Mode::Observe);
    AlerterSettings {
        has_fixed_repeats: settings.has_fixed_repeats,
        fleet_wait: settings.fleet.as_ref().map_or(Duration::ZERO, |fleet| fleet.page_after),
        may_need_approval: manual.map(|runbook| runbook.subject.to_string()).collect(),
        ..basics
    }
}

pub(crate) fn node_facts(
    survey: &NodeSurvey,
    sent: &SentAlerts,
    error_lines: BTreeMap<String, ErrorDigest>,
) -> NodeFacts {
    NodeFacts {
        listed_problems: listed_for_alerter(&survey.overview.problems),
        ends: survey.ends.iter().cloned().collect(),
        turned_off_personas: turned_off_personas(survey).map(str::to_owned).collect(),
        error_lines,
        diagnoses: sent.diagnosis_digests(),
        disks: survey.disks.clone(),
    }
}

/// The personas that the configuration keeps stopped.
pub(crate) fn turned_off_personas(survey: &NodeSurvey) -> impl Iterator<Item = &str> {
    let subjects = survey.overview.view.subjects.iter().filter(|subject| is_declared_stopped(subject));
    subjects.map(|subject| subject.name.as_str())
}
