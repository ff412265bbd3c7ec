//! Why workloads fail, from their containers' logs.
//!
//! The caller names no pod or file. Only a container that a quorum of agents reports as failing is read.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeta_bft_config::Settings;
use zeta_bft_core::wire::Proto;
use zeta_bft_k3s::advice::pods::BURST_KEY;
use zeta_bft_k3s::log::container_log;
use zeta_bft_published::warnings::Warning;
use zeta_bft_status::warnings::WarningReports;

/// How many workloads are quoted in a page that several share.
const MAX_QUOTES: usize = 3;

/// Selects the workloads of one page.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WorkloadQuery {
    pub(crate) warning_key: String,
}

/// The masked last error of each failing workload, by its warning's key. Only root finds any.
pub fn last_errors(settings: &Settings) -> BTreeMap<String, String> {
    read_last_errors(settings, |_| true, usize::MAX)
}

/// The masked last errors of the workloads that one page is about. The page about a burst covers all workloads that
/// get no page of their own.
pub(super) fn last_errors_for_page(
    settings: &Settings,
    WorkloadQuery { warning_key }: &WorkloadQuery,
) -> BTreeMap<String, String> {
    let is_in_page =
        |warning: &Warning| if warning_key == BURST_KEY { !warning.page } else { warning.key == *warning_key };
    read_last_errors(settings, is_in_page, MAX_QUOTES)
}

/// Reads the last error of each agreed warning that `is_wanted`, for at most `limit` workloads of each k3s subject.
fn read_last_errors(
    settings: &Settings,
    is_wanted: impl Fn(&Warning) -> bool,
    limit: usize,
) -> BTreeMap<String, String> {
    let mut errors = BTreeMap::new();
    let Ok(roster) = zeta_bft_config::roster::load(&settings.paths.roster(), &Proto) else { return errors };

    for (subject, pods) in &settings.pods {
        let agreed = WarningReports::read(&settings.paths, &roster, subject).agreed_warnings();
        let wanted = agreed.into_iter().map(|(_, warning)| warning).filter(&is_wanted);
        let quoted = wanted.filter_map(|Warning { key, run, .. }| {
            Some((key, container_log::last_error(container_log::POD_LOGS_DIRECTORY.as_ref(), pods, &run?)?))
        });
        errors.extend(quoted.take(limit));
    }
    errors
}
