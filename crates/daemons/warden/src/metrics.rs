//! Metrics of the warden.

mod posts;

use posts::PostsMetrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::policy::{Mode, Policy};
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::{Refusal, WardenEvent};
use zeta_bft_net::exposition::{Exposition, into_exposition};
use zeta_bft_net::metrics::committee::{CommitteeMetrics, MetricHelpTexts};
use zeta_bft_net::metrics::{FixedFamily, new_registry, register, seconds_histogram};
use zeta_bft_net::v1::QuorumView;
use zeta_bft_outages::OutageCounts;
use zeta_bft_status::OverallStatus;
use zeta_bft_status::health::Health;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Severity;

/// The labels of `zeta_bft_repair_results_total`.
const RESULT_LABELS: [&str; 2] = ["helped", "did_not_help"];

/// The warden's metrics. Clones share the values.
#[derive(Clone, Debug)]
pub struct WardenMetrics {
    exposition: Exposition,
    committee: CommitteeMetrics,
    status: FixedFamily<Gauge, 1>,
    problems: FixedFamily<Gauge, 1>,
    vendors_live: Gauge,
    unclean_boot: Gauge,
    threshold: Gauge,
    repairs: FixedFamily<Counter, 3>,
    results: FixedFamily<Counter, 2>,
    downtime: FixedFamily<Counter<f64, AtomicU64>, 1>,
    refused: FixedFamily<Counter, 1>,
    repair_duration: Histogram,
    detection: Histogram,
    budget: FixedFamily<Gauge, 1>,
    held: FixedFamily<Gauge, 1>,
    health: FixedFamily<Gauge, 2>,
    pages: FixedFamily<Counter, 1>,
    pages_undelivered: Gauge,
    posts: PostsMetrics,
}

impl WardenMetrics {
    /// Registers every series with its initial value. `isolation` says whether each wrapper and agent has its own user.
    pub fn new(policy: &Policy, personas: &[PersonaId], isolation: bool) -> Self {
        let mut registry = new_registry();
        let subjects: Vec<&str> = policy.subjects.keys().map(SubjectName::as_str).collect();

        let help_texts = MetricHelpTexts {
            subject_state: "1 for the subject's repair state (healthy: no repair in progress), 0 for all others",
            verdict: "Number of agents whose latest verdict on the subject is this one",
            votes: "Votes counted",
        };
        let committee = CommitteeMetrics::new(&mut registry, policy, personas, isolation, &help_texts);

        let modes = [Mode::Observe.as_str(), Mode::Act.as_str()];
        let help = "1 for the warden's mode; observe repairs nothing";
        FixedFamily::<Gauge, 1>::with_label(&mut registry, "zeta_bft_mode", help, "mode", &modes)
            .set([policy.mode.as_str()], 1);
        let help = "1 for the node's status, as in `zeta-bft status --json`, 0 for all others";
        let status = FixedFamily::with_label(&mut registry, "zeta_bft_status", help, "status", OverallStatus::ALL);
        let help = "Problems that the warden lists, by severity; a notice does not degrade the node";
        let severities = Severity::ALL.iter().map(|severity| [severity.as_str()]);
        let problems = FixedFamily::new(&mut registry, "zeta_bft_problems", help, ["severity"], severities);
        let help = "Distinct vendors that can vote now";
        let vendors_live = register(&mut registry, "zeta_bft_quorum_vendors_live", help, Gauge::default());
        let help = "1 for an hour after a boot that followed no clean shutdown";
        let unclean_boot = register(&mut registry, "zeta_bft_unclean_boot", help, Gauge::default());
        let help = "Distinct vendors that must agree";
        let threshold = register(&mut registry, "zeta_bft_quorum_threshold", help, Gauge::default());

        let steps = policy.subjects.iter().flat_map(|(name, subject)| {
            subject.ladder.iter().map(move |step| (name.as_str(), step.action.kind().as_str()))
        });
        let series = steps
            .flat_map(|(name, action)| ActionOutcome::ALL.iter().map(move |outcome| [name, action, outcome.as_str()]));
        let help = "Finished repairs, by outcome; ok means that the step ran, whether or not it helped";
        let labels = ["subject", "action", "result"];
        let repairs = FixedFamily::new(&mut registry, "zeta_bft_repairs", help, labels, series);
        let help = "Repairs that ran and were judged, by whether the subject then worked";
        let results = FixedFamily::per_subject(
            &mut registry,
            "zeta_bft_repair_results",
            help,
            &subjects,
            "result",
            &RESULT_LABELS,
        );
        let help = "Time for which the subject was down, as in `zeta-bft history --outages`";
        let downtime =
            FixedFamily::with_label(&mut registry, "zeta_bft_subject_downtime_seconds", help, "subject", &subjects);
        let help = "Repairs that were not started, by reason";
        let refused = FixedFamily::with_label(&mut registry, "zeta_bft_repairs_refused", help, "reason", Refusal::ALL);
        let help = "Time from the quorum's decision to the new process";
        let repair_duration = register(&mut registry, "zeta_bft_repair_duration_seconds", help, seconds_histogram());
        let help = "Time from the oldest counted observation to the quorum's decision";
        let detection = register(&mut registry, "zeta_bft_detection_seconds", help, seconds_histogram());
        let help = "Repairs left in the subject's budget";
        let budget =
            FixedFamily::with_label(&mut registry, "zeta_bft_repair_budget_remaining", help, "subject", &subjects);
        let help = "1 while repairs of the subject are held or halted, until a release or a budget refill";
        let held = FixedFamily::with_label(&mut registry, "zeta_bft_held", help, "subject", &subjects);
        let help = "1 for the subject's health, 0 for all others";
        let health =
            FixedFamily::per_subject(&mut registry, "zeta_bft_subject_health", help, &subjects, "health", Health::ALL);

        let post_count = zeta_bft_published::staffing::count_posts(policy);
        let posts = PostsMetrics::new(&mut registry, post_count);
        let causes = Vec::from_iter(
            Cause::of_pages().map(Cause::as_str).filter(|cause| post_count > 0 || !posts::PAGE_CAUSES.contains(cause)),
        );
        let help = "Pages raised, by cause";
        let pages = FixedFamily::with_label(&mut registry, "zeta_bft_pages", help, "cause", &causes);
        let help = "Pages and resolved notices that a destination has not accepted yet and that are being retried";
        let pages_undelivered = register(&mut registry, "zeta_bft_pages_undelivered", help, Gauge::default());

        for (subject, policy) in &policy.subjects {
            budget.set([subject.as_str()], policy.budget.capacity.into());
            health.set([subject.as_str(), Health::Unknown.as_str()], 1);
        }
        Self {
            exposition: into_exposition(registry),
            committee,
            status,
            problems,
            vendors_live,
            unclean_boot,
            threshold,
            repairs,
            results,
            downtime,
            refused,
            repair_duration,
            detection,
            budget,
            held,
            health,
            pages,
            pages_undelivered,
            posts,
        }
    }

    pub fn exposition(&self) -> Exposition {
        self.exposition.clone()
    }

    /// Updates the metrics for an event from the core.
    pub fn record_event(&self, event: &WardenEvent) {
        match event {
            WardenEvent::StateChanged { subject, to, .. } => {
                self.committee.set_subject_state(subject.as_str(), Some(*to))
            }
            WardenEvent::Rejected { reason, .. } => self.committee.count_rejection(*reason),
            WardenEvent::VoteCounted { subject, kind, .. } => self.committee.votes.increment([subject.as_str(), kind]),
            WardenEvent::SessionOpened { .. } | WardenEvent::ProbationEnded { .. } => {}
            WardenEvent::Refused { reason, .. } => {
                self.refused.increment([Refusal::from_word(reason).unwrap_or(Refusal::Other).as_str()]);
            }
            WardenEvent::Repaired { subject, action, outcome, took, detection } => {
                self.repairs.increment([subject.as_str(), action.as_str(), outcome.as_str()]);
                self.repair_duration.observe(took.as_secs_f64());
                self.detection.observe(detection.as_secs_f64());
            }
            WardenEvent::Equivocated { persona } => self.committee.equivocations.increment([persona.as_str()]),
        }
    }

    /// Registers the repair counters for this subject's runbooks. Runbooks are counted under the action label `run`.
    pub(crate) fn add_runbook_series(&self, subject: &SubjectName) {
        for outcome in ActionOutcome::ALL {
            self.repairs.add_series([subject.as_str(), "run", outcome.as_str()]);
        }
    }

    /// Counts a repair by subject, action and outcome, without timing it.
    pub(crate) fn count_repair(&self, labels: [&str; 3]) {
        self.repairs.increment(labels);
    }

    /// Adds a subject's new downtime and repair results to their counters.
    pub(crate) fn add_outage_counts(&self, subject: &str, counts: OutageCounts) {
        if let Some(downtime) = self.downtime.series([subject]) {
            downtime.inc_by(Duration::from_millis(counts.down_ms).as_secs_f64());
        }

        for (result, count) in RESULT_LABELS.into_iter().zip([counts.helped, counts.did_not_help]) {
            if let Some(counter) = self.results.series([subject, result]) {
                counter.inc_by(count);
            }
        }
    }

    /// Counts a page by its cause. The subject is not a label; the log names it.
    pub fn on_page(&self, cause: Cause) {
        self.pages.increment([cause.as_str()]);
    }

    pub(crate) fn set_pages_undelivered(&self, count: u32) {
        self.pages_undelivered.set(count.into());
    }

    pub(crate) fn set_overview(&self, overview: &NodeOverview) {
        self.unclean_boot.set(overview.problems.iter().any(|problem| problem.cause == Cause::UncleanBoot).into());
        self.set_view_gauges(&overview.view);
        for &severity in Severity::ALL {
            let count = overview.problems.iter().filter(|problem| problem.severity == severity).count();
            self.problems.set([severity.as_str()], i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    pub(crate) fn set_staffing(&self, summary: zeta_bft_published::staffing::StaffingSummary) {
        self.posts.set(summary);
    }

    /// Sets the gauges of the node's status and quorum, of each subject, and of each agent's last heartbeat.
    pub fn set_view_gauges(&self, view: &QuorumView) {
        for status in OverallStatus::ALL {
            self.status.set([status.as_str()], (view.status == *status).into());
        }
        self.vendors_live.set(view.vendors_live.into());
        self.threshold.set(view.threshold.into());

        for subject in &view.subjects {
            let name = subject.name.as_str();
            self.committee.set_subject_state(name, subject.state.known());
            for verdict in Verdict::ALL {
                let count = subject.verdicts.iter().filter(|reported| reported.verdict == *verdict).count();
                self.committee.verdict.set([name, verdict.as_str()], i64::try_from(count).unwrap_or(i64::MAX));
            }

            let current_health = subject.assessment().health;
            for &health in Health::ALL {
                self.health.set([name, health.as_str()], (health == current_health).into());
            }

            self.budget.set([name], subject.budget.into());
            let has_hold = view.holds.iter().any(|hold| hold.subject.as_deref().is_none_or(|held| held == name));
            self.held.set([name], (has_hold || subject.held_by.is_some()).into());
        }

        let now = zeta_bft_host::clock::since_unix_epoch().as_secs_f64();
        for persona in &view.personas {
            if let Some(age) = persona.heartbeat_age_ms {
                let age = Duration::from_millis(age).as_secs_f64();
                self.committee.peer_heartbeat.set_float([&persona.persona], now - age);
            }
        }
    }
}
