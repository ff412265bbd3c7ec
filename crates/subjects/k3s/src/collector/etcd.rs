//! Surveys etcd's files after k3s has exited because they are damaged.

use super::etcd_files::{EtcdMembership, EtcdSurvey};
use super::worker::BlockingWorker;
use crate::settings::discovery::EtcdOptions;
use crate::settings::rules::{ETCD_DAMAGED_RULE, find_datastore_damage_rule};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// How long a report waits for the survey. A slower one is published with a later report.
const SURVEY_WAIT: Duration = Duration::from_millis(500);
/// A survey is discarded once k3s has run for this long, because the cluster may then change.
const SURVEY_LIFETIME: Duration = Duration::from_secs(60);

pub(super) struct EtcdWatch {
    data_dir: PathBuf,
    /// Caches the membership, because reading it can take gigabytes.
    worker: BlockingWorker<Option<EtcdMembership>, EtcdSurvey>,
    survey: Option<EtcdSurvey>,
    /// When k3s was last seen down since the damage. `None` if there is no damage.
    last_down_with_damage: Option<Timestamp>,
}

impl EtcdWatch {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, worker: BlockingWorker::new(None), survey: None, last_down_with_damage: None }
    }

    /// The last survey, for a report while k3s runs. It is discarded once k3s has run for [`SURVEY_LIFETIME`].
    pub(super) fn survey_while_running(&mut self) -> Option<EtcdSurvey> {
        if self.last_down_with_damage.is_some_and(|at| clock::now().saturating_since(at) > SURVEY_LIFETIME) {
            *self = Self::new(self.data_dir.clone());
        }
        self.survey.clone()
    }

    /// Surveys etcd's files if k3s's `exit_line`, or an earlier one, reports a damaged etcd. Returns the latest survey.
    pub(super) async fn survey_after_exit(
        &mut self,
        exit_line: Option<&str>,
        options: EtcdOptions,
    ) -> Option<EtcdSurvey> {
        if self.last_down_with_damage.is_none()
            && exit_line.and_then(find_datastore_damage_rule) != Some(ETCD_DAMAGED_RULE)
        {
            return None;
        }
        self.last_down_with_damage = Some(clock::now());

        let data_dir = self.data_dir.clone();
        let survey = move |cached: &mut Option<EtcdMembership>| {
            let membership = *cached.get_or_insert_with(|| EtcdMembership::read(&data_dir));
            EtcdSurvey::new(&data_dir, &options, membership)
        };
        if let Some(survey) = self.worker.run_with_timeout(SURVEY_WAIT, survey).await {
            self.survey = Some(survey);
        }
        self.survey.clone()
    }
}
