//! Why workloads fail, from their containers' logs.
//!
//! The caller names no pod or file. Only a container that a quorum of agents reports as failing is read.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeta_bft_config::Settings;
use zeta_bft_core::wire::Proto;
use zeta_bft_k3s::advice::pods::{BURST_KEY, container_log};
use zeta_bft_published::warnings::Warning;
use zeta_bft_status::warnings::Reports;

/// How many workloads are quoted in a page that several share.
const MAX_QUOTES: usize = 3;

/// Selects the workloads of one page.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Paged {
    pub(crate) warning_key: String,
}

/// The masked last error of each failing workload, by its warning's key. Only root finds any.
pub fn last_errors(settings: &Settings) -> BTreeMap<String, String> {
    read(settings, |_| true, usize::MAX)
}

pub(super) fn of_page(settings: &Settings, Paged { warning_key }: &Paged) -> BTreeMap<String, String> {
    read(settings, |it| if warning_key == BURST_KEY { !it.page } else { it.key == *warning_key }, MAX_QUOTES)
}

fn read(settings: &Settings, is_wanted: impl Fn(&Warning) -> bool, limit: usize) -> BTreeMap<String, String> {
    let mut errors = BTreeMap::new();
    let Ok(roster) = zeta_bft_config::roster::load(&settings.paths.roster(), &Proto) else { return errors };

    for (subject, pods) in &settings.pods {
        let agreed = Reports::read(&settings.paths, &roster, subject).agreed();
        let wanted = agreed.into_iter().map(|(_, warning)| warning).filter(&is_wanted);
        let quoted = wanted.filter_map(|Warning { key, run, .. }| {
            Some((key, container_log::last_error(container_log::DIRECTORY.as_ref(), pods, &run?)?))
        });
        errors.extend(quoted.take(limit));
    }
    errors
}
