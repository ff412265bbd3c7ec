//! Advises on a datastore that is damaged, is on the wrong disk, or is external and may be at fault.
//!
//! Restoring a snapshot removes every other etcd member and loses all later changes. It is therefore advised only if
//! this server is known to be the only member.

use super::causes::symptom;
use super::classify::Finding;
use super::conditions::quoted;
use crate::collector::etcd_files::Survey;
use crate::probes::sample::Sample;
use crate::settings::config::K3sConfig;
use crate::settings::rules::{ETCD_DAMAGED, Table, damage_rule, is_damage};
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, UnitState};

/// The rules that blame the datastore, or whose symptom a slow one often causes.
const SUSPECTING_RULES: [&str; 8] = [
    "api-start-timeout",
    "database-refuses",
    "database-unreachable",
    "datastore-errors",
    "datastore-fails-too",
    "datastore-refuses",
    "datastore-unavailable",
    "leader-election-lost",
];

const REJOIN: &str = "etcd's data files are damaged, and the cluster has had other servers. Stop k3s and copy server/db. \
    If `kubectl get nodes` works on another server, they have quorum: set `server` and rejoin this one, which loses no \
    data. If not, bring them back first. Follow docs/recovery.md.";

const WRONG_VOLUME: &str = "k3s's data is not on the file system that it last worked with. Mount the right one before you \
    reset, restore or delete anything.";

fn pages_for_fault(finding: &Finding) -> bool {
    finding.page && finding.class.is_some_and(|class| class != FaultClass::Operator)
}

/// Replaces advice that would treat the wrong data.
pub(crate) fn suspect_volume(finding: &mut Finding) {
    if pages_for_fault(finding) || is_damage(&finding.row) {
        finding.says = format!("{}. {WRONG_VOLUME}", symptom(&finding.says));
    }
}

/// Names the external datastore at `hosts` if the API server fails and no rule knows another cause. Without its
/// datastore, k3s may log no more than a time-out.
pub(super) fn suspect_external(finding: &mut Finding, sample: &Sample, hosts: &str) {
    let is_unexplained = pages_for_fault(finding) && !finding.is_explained && sample.readyz.fails();

    if is_unexplained || SUSPECTING_RULES.contains(&finding.row.as_str()) {
        let (symptom, advice) = finding.says.split_once(". ").unwrap_or((finding.says.trim_end_matches('.'), ""));
        let says =
            format!("{symptom}. Check the external datastore at {hosts}, which zeta-bft does not probe. {advice}");
        finding.says = says.trim_end().to_owned();
    }
}

pub(crate) fn advise(finding: &mut Finding, survey: &Survey) {
    const SOLE: &str = "etcd's data files are damaged, and they name no other server. Stop k3s and copy server/db.";

    finding.says = match survey {
        Survey::Unknown => return,
        Survey::Shared => REJOIN.to_owned(),
        Survey::Sole { snapshot: None, directory } => format!(
            "{SOLE} No snapshot was found in {directory}. Look for one in your backups or in S3, and follow docs/recovery.md."
        ),
        Survey::Sole { snapshot: Some(snapshot), .. } => format!(
            "{SOLE} Restoring the newest local snapshot loses every change to the cluster since {}. \
             To restore it, run `{}`. Add the unit's other options, and afterwards start k3s; see docs/recovery.md.",
            snapshot.date(),
            snapshot.restore_command
        ),
    };
}

/// Gives an agent's findings the advice for a damaged datastore, also after k3s was stopped because of it.
#[derive(Debug)]
pub(crate) struct Adviser {
    /// Whether `node.toml` lists other servers.
    has_others: bool,
    /// The rule and evidence of the last damage, until k3s gets past it.
    damage: Option<(String, String)>,
}

impl Adviser {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        Self { has_others: !config.observer().others.is_empty(), damage: None }
    }

    /// Changes only the rule's name and the text of `finding`, never the response.
    pub(crate) fn complete(&mut self, finding: &mut Finding, sample: &Sample, unit: &UnitState) {
        let is_stopped = unit.activity == Activity::Deactivating
            || finding.class == Some(FaultClass::Operator) && sample.age.is_none() && !finding.page;

        if is_damage(&finding.row) {
            self.damage = Some((finding.row.clone(), finding.detail.clone()));
        } else if is_stopped {
            self.recall(finding, sample);
        } else if sample.livez.answers() || finding.class.is_none() || finding.page {
            self.damage = None;
        }

        let survey = if self.has_others { Some(&Survey::Shared) } else { sample.etcd.as_ref() };
        if let Some(survey) = survey.filter(|_| finding.row == ETCD_DAMAGED) {
            advise(finding, survey);
        }
    }

    fn recall(&self, finding: &mut Finding, sample: &Sample) {
        // An agent that started after the stop has only the fatal line.
        let logged = || {
            let fatal =
                sample.fatal.as_ref().filter(|fatal| sample.log.as_ref().is_some_and(|(run, _)| *run == fatal.run))?;
            Some((damage_rule(&fatal.line)?.to_owned(), quoted(&fatal.line)))
        };
        let Some((name, detail)) = self.damage.clone().or_else(logged) else { return };

        if let Some(rule) = Table::built_in().row(&name) {
            finding.says.clone_from(&rule.says);
            finding.row = name;
            finding.detail = detail;
        }
    }
}

#[cfg(test)]
mod tests;
