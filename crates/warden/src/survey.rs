//! Periodically collects the node's problems for `zeta-bft status`, and pages about an invalid configuration or a slow
//! node. The results never affect votes or repairs.

use super::configuration::ConfigCheck;
use super::pager::{Event, Pager};
use super::settings::Settings;
use super::slowness::Slowness;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_host::clock;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity, survey};
use zeta_bft_status::tracker::{START_LIMIT, Tracker};

const POLL: Duration = Duration::from_secs(2);
const POLL_AT_START: Duration = Duration::from_secs(1);

pub(super) async fn run(settings: Arc<Settings>, pager: Pager, tracker: Tracker) {
    let (mut alarm, quick_until) = (Alarm::new(), clock::now() + START_LIMIT);
    let mut slowness = Slowness::new(clock::monotonic());
    let config_check = Arc::new(Mutex::new(ConfigCheck::default()));
    loop {
        let (paths, policy, settings) = (settings.paths.clone(), Arc::clone(&settings.policy), Arc::clone(&settings));
        let node = Node { paths, policy, undelivered: pager.undelivered() };
        let (check, config_pager) = (Arc::clone(&config_check), pager.clone());
        let surveyed = tokio::task::spawn_blocking(move || {
            let configuration = check.lock().unwrap_or_else(PoisonError::into_inner).run(&settings, &config_pager);
            let configuration = configuration.or_else(|| (settings.sources.unapplied_edit)(&node));
            configuration
                .into_iter()
                .chain((settings.sources.post_problems)(&node))
                .chain((settings.sources.certificates)(&node))
                .chain(survey(&node))
                .collect()
        })
        .await;
        let problems: Vec<Problem> = surveyed.unwrap_or_else(|error| {
            let text = format!("the warden could not check the node: {error}");
            vec![Problem::new(Kind::Other, Severity::Warning, text, "Run `zeta-bft doctor`.")]
        });
        let too_slow = problems.iter().find(|problem| problem.kind == Kind::TooSlow);
        match slowness.step(clock::monotonic(), too_slow) {
            Some(Event::Raised(topic, text)) => pager.raise(topic, text),
            Some(ended) => pager.send(ended),
            None => {}
        }
        tracker.set_surveyed(problems);
        alarm.next(if clock::now() < quick_until { POLL_AT_START } else { POLL }).await;
    }
}
