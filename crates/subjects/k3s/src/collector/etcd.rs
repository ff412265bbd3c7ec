//! Surveys etcd's files after k3s has exited because they are damaged.

use super::etcd_files::{Membership, Survey};
use super::worker::Worker;
use crate::settings::discovery::EtcdOptions;
use crate::settings::rules::{ETCD_DAMAGED, damage_rule};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

/// How long a report waits for the survey. A slower one is published with a later report.
const WAIT: Duration = Duration::from_millis(500);
/// A survey is discarded once k3s has run for this long, because the cluster may then change.
const VALID: Duration = Duration::from_secs(60);

pub(super) struct EtcdWatch {
    data_dir: PathBuf,
    /// Caches the membership, because reading it can take gigabytes.
    worker: Worker<Option<Membership>, Survey>,
    survey: Option<Survey>,
    /// When k3s was last seen down since the damage. `None` if there is no damage.
    down_at: Option<Timestamp>,
}

impl EtcdWatch {
    pub(super) fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, worker: Worker::new(None), survey: None, down_at: None }
    }

    pub(super) fn while_running(&mut self) -> Option<Survey> {
        if self.down_at.is_some_and(|at| clock::now().saturating_since(at) > VALID) {
            *self = Self::new(self.data_dir.clone());
        }
        self.survey.clone()
    }

    pub(super) async fn after_exit(&mut self, exit_line: Option<&str>, options: EtcdOptions) -> Option<Survey> {
        if self.down_at.is_none() && exit_line.and_then(damage_rule) != Some(ETCD_DAMAGED) {
            return None;
        }
        self.down_at = Some(clock::now());

        let data_dir = self.data_dir.clone();
        let survey = move |cached: &mut Option<Membership>| {
            Survey::new(&data_dir, &options, *cached.get_or_insert_with(|| Membership::read(&data_dir)))
        };
        if let Some(survey) = self.worker.work(WAIT, survey).await {
            self.survey = Some(survey);
        }
        self.survey.clone()
    }
}
