//! Advises on a datastore that is damaged, is on the wrong disk, or is external and may be at fault.
//!
//! Restoring a snapshot removes every other etcd member and loses all later changes. It is therefore advised only if
//! this server is known to be the only member.

use super::causes::first_sentence;
use super::classify::Finding;
use super::conditions::quote_log_line;
use crate::collector::etcd_files::EtcdSurvey;
use crate::probes::sample::Sample;
use crate::settings::config::K3sConfig;
use crate::settings::rules::{ETCD_DAMAGED_RULE, RuleTable, find_datastore_damage_rule, is_datastore_damage_rule};
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, UnitState};

/// The rules that blame the datastore, or whose symptom a slow one often causes.
const DATASTORE_SUSPECT_RULES: [&str; 8] = [
    "api-start-timeout",
    "database-refuses",
    "database-unreachable",
    "datastore-errors",
    "datastore-fails-too",
    "datastore-refuses",
    "datastore-unavailable",
    "leader-election-lost",
];

const REJOIN_ADVICE: &str = "etcd's data files are damaged, and the cluster has had other servers. Stop k3s and copy server/db. \
    If `kubectl get nodes` works on another server, they have quorum: set `server` and rejoin this one, which loses no \
    data. If not, bring them back first. Follow docs/recovery.md.";

const WRONG_VOLUME_ADVICE: &str = "k3s's data is not on the file system that it last worked with. Mount the right one before you \
    reset, restore or delete anything.";

/// Whether `finding` pages about a fault of k3s, and not about a healthy k3s or something that the operator did.
fn pages_for_fault(finding: &Finding) -> bool {
    finding.page && finding.class.is_some_and(|class| class != FaultClass::Operator)
}

/// Replaces the advice of a fault's page with a warning that k3s's data is on another file system than before.
/// Following the usual advice would repair or delete the wrong data.
pub(crate) fn warn_of_wrong_volume(finding: &mut Finding) {
    if pages_for_fault(finding) || is_datastore_damage_rule(&finding.row) {
        finding.says = format!("{}. {WRONG_VOLUME_ADVICE}", first_sentence(&finding.says));
    }
}

/// Names the external datastore at `hosts` if the API server fails and no rule knows another cause. Without its
/// datastore, k3s may log no more than a time-out.
pub(super) fn suspect_external_datastore(finding: &mut Finding, sample: &Sample, hosts: &str) {
    let is_unexplained = pages_for_fault(finding) && !finding.is_explained && sample.readyz.fails();

    if is_unexplained || DATASTORE_SUSPECT_RULES.contains(&finding.row.as_str()) {
        let (symptom, advice) = finding.says.split_once(". ").unwrap_or((finding.says.trim_end_matches('.'), ""));
        let says =
            format!("{symptom}. Check the external datastore at {hosts}, which zeta-bft does not probe. {advice}");
        finding.says = says.trim_end().to_owned();
    }
}

/// Replaces the text of `finding` with the way to recover: rejoin the other servers, or restore a snapshot if there are
/// none. Changes nothing if `survey` does not know the members.
pub(crate) fn advise_on_damaged_etcd(finding: &mut Finding, survey: &EtcdSurvey) {
    const SOLE: &str = "etcd's data files are damaged, and they name no other server. Stop k3s and copy server/db.";

    finding.says = match survey {
        EtcdSurvey::Unknown => return,
        EtcdSurvey::Shared => REJOIN_ADVICE.to_owned(),
        EtcdSurvey::Sole { snapshot: None, directory } => format!(
            "{SOLE} No snapshot was found in {directory}. Look for one in your backups or in S3, and follow docs/recovery.md."
        ),
        EtcdSurvey::Sole { snapshot: Some(snapshot), .. } => format!(
            "{SOLE} Restoring the newest local snapshot loses every change to the cluster since {}. \
             To restore it, run `{}`. Add the unit's other options, and afterwards start k3s; see docs/recovery.md.",
            snapshot.taken_at_rfc3339(),
            snapshot.restore_command
        ),
    };
}

/// Gives an agent's findings the advice for a damaged datastore, also after k3s was stopped because of it.
#[derive(Debug)]
pub(crate) struct DamageAdviser {
    /// Whether `node.toml` lists other servers.
    has_other_servers: bool,
    /// The rule and evidence of the last damage, until k3s gets past it.
    last_damage: Option<(String, String)>,
}

impl DamageAdviser {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        Self { has_other_servers: !config.observer().others.is_empty(), last_damage: None }
    }

    /// Adds the recovery advice to a finding about a damaged datastore, or about a k3s that was stopped after one.
    /// This changes only the rule's name and the text of `finding`, never the response.
    pub(crate) fn add_advice(&mut self, finding: &mut Finding, sample: &Sample, unit: &UnitState) {
        let is_stopped = unit.activity == Activity::Deactivating
            || (finding.class == Some(FaultClass::Operator) && sample.age.is_none() && !finding.page);

        if is_datastore_damage_rule(&finding.row) {
            self.last_damage = Some((finding.row.clone(), finding.detail.clone()));
        } else if is_stopped {
            self.recall_damage(finding, sample);
        } else if sample.livez.answers() || finding.class.is_none() || finding.page {
            // k3s has got past the damage: it answers, or has another fault.
            self.last_damage = None;
        }

        let survey = if self.has_other_servers { Some(&EtcdSurvey::Shared) } else { sample.etcd.as_ref() };
        if finding.row == ETCD_DAMAGED_RULE
            && let Some(survey) = survey
        {
            advise_on_damaged_etcd(finding, survey);
        }
    }

    /// Rewords the finding of a stopped k3s as the damage that was seen before the stop, if there was any.
    fn recall_damage(&self, finding: &mut Finding, sample: &Sample) {
        // An agent that started after the stop has only the fatal line.
        let damage_in_fatal_line = || {
            let fatal = sample.fatal.as_ref()?;
            let (logged_run, _) = sample.log.as_ref()?;
            if *logged_run != fatal.run {
                return None;
            }
            Some((find_datastore_damage_rule(&fatal.line)?.to_owned(), quote_log_line(&fatal.line)))
        };
        let Some((rule_name, detail)) = self.last_damage.clone().or_else(damage_in_fatal_line) else { return };

        if let Some(rule) = RuleTable::built_in().row(&rule_name) {
            finding.says.clone_from(&rule.says);
            finding.row = rule_name;
            finding.detail = detail;
        }
    }
}

#[cfg(test)]
mod tests;
