//! Adapters for the released Rust API, which `zeta_bft::k3s` re-exports. Production code never calls them.
//!
//! They are here instead of in `src/compat` because Rust allows inherent methods only in the crate that defines the
//! type. [`Look`] and [`Facts`] are here because those methods use them.

use crate::collector::certificates::Certificate;
use crate::collector::files::{FileFacts, Mount};
use crate::collector::report::{CollectedFile, RootFacts};
use crate::decision::conditions;
use crate::decision::history::{FindingSummary, RepairCause, SampleHistory};
use crate::log::fatal::Fatal;
use crate::probes::sample::Sample;
use crate::probes::sample::check::HealthCheck;
use crate::probes::{K3sObserver, UnitRun};
use crate::settings::rules::pattern::{LinePattern, LogRegex};
use crate::settings::rules::when::RuleConditions;
use crate::settings::rules::words::{EndpointWord, UnitWord};
use crate::settings::rules::{Rule, parse};
use crate::settings::schedule::RestartTurn;
use crate::settings::{K3sSettings, NodeRole, SettingsError};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};
use zeta_bft_settings::toml_source::SourceError;

/// The result of probing one health endpoint, with the reason for `Unable` as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    Off,
    Status { code: u16, said: String },
    Refused,
    TimedOut,
    Stranger,
    Unable(String),
}

impl Probe {
    pub fn is_ok(&self) -> bool {
        crate::Probe::from(self.clone()).is_ok()
    }

    pub fn answers(&self) -> bool {
        crate::Probe::from(self.clone()).answers()
    }

    pub fn fails(&self) -> bool {
        crate::Probe::from(self.clone()).fails()
    }
}

impl From<Probe> for crate::Probe {
    fn from(probe: Probe) -> Self {
        match probe {
            Probe::Off => Self::Off,
            Probe::Status { code, said } => Self::Status { code, said },
            Probe::Refused => Self::Refused,
            Probe::TimedOut => Self::TimedOut,
            Probe::Stranger => Self::Stranger,
            Probe::Unable(why) => Self::Unable(why.into()),
        }
    }
}

impl From<crate::Probe> for Probe {
    fn from(probe: crate::Probe) -> Self {
        match probe {
            crate::Probe::Off => Self::Off,
            crate::Probe::Status { code, said } => Self::Status { code, said },
            crate::Probe::Refused => Self::Refused,
            crate::Probe::TimedOut => Self::TimedOut,
            crate::Probe::Stranger => Self::Stranger,
            crate::Probe::Unable(why) => Self::Unable(why.to_string()),
        }
    }
}

macro_rules! look {
    ($($field:ident: $type:ty,)*) => {
        /// A [`Sample`] reduced to the fields of the released Rust API.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Look { $(pub $field: $type,)* }

        pub fn sample(look: &Look) -> Sample {
            let Look { $($field,)* } = look.clone();
            Sample { $($field: $field.into(),)* ..Sample::default() }
        }

        fn to_look(Sample { $($field,)* .. }: Sample) -> Look {
            Look { $($field: $field.into(),)* }
        }
    };
}

look! {
    at: Timestamp, run: Option<Incarnation>, age: Option<Duration>,
    ping: Probe, livez: Probe, readyz: Probe, kubelet: Probe, kube_proxy: Probe, node_ready: Option<bool>,
    certificates: Vec<Certificate>, empty_files: Vec<PathBuf>, keys_seen: bool, mounts: Vec<Mount>,
    clock_synchronised: Option<bool>, unix: u64, fatal: Option<Fatal>, others: (u32, u32),
}

impl Look {
    /// Maximum bytes of a response body that are kept.
    pub const SAID_MAX: usize = Sample::SAID_MAX;
}

impl K3sObserver {
    /// An observer without a collector. It reads k3s's files itself, and cannot read systemd's journal.
    pub fn new(settings: K3sSettings) -> Result<Self, SettingsError> {
        Self::start(settings, None, None)
    }

    /// Creates an observer that relies on the collector for facts about k3s's files and for the error with which k3s
    /// exited.
    pub fn with_lookout(settings: K3sSettings, lookout: CollectedFile) -> Result<Self, SettingsError> {
        Self::start(settings, Some(lookout), None)
    }

    /// Takes one sample. `unit` is called before and after, to detect a restart of k3s during the sample.
    pub async fn look(&mut self, unit: impl Fn() -> Option<UnitRun>) -> Look {
        to_look(self.take_sample(unit).await)
    }
}

impl CollectedFile {
    /// Like [`Self::believed`], but never fails. If the collector's report is rejected, returns empty facts with the
    /// reason in `files.unseen`.
    pub fn read(&self, now: Timestamp) -> RootFacts {
        let rejected =
            |error| RootFacts { files: FileFacts::unavailable(self.rejection_message(&error)), ..RootFacts::default() };
        self.believed(now).unwrap_or_else(rejected)
    }
}

impl HealthCheck {
    /// Whether the check passes; `None` if unknown.
    pub fn of(self, look: &Look) -> Option<bool> {
        sample(look).passes(self)
    }
}

impl SampleHistory {
    /// Counts the consecutive samples, including `look`, that show fault `class` in the k3s invocation `run`.
    pub fn looks(&self, look: &Look, run: Incarnation, class: FaultClass) -> u32 {
        self.consecutive_samples(&sample(look), run, class)
    }

    /// The sample's fatal line, if it applies to the sampled invocation of k3s.
    pub fn last_words<'a>(&self, look: &'a Look) -> Option<&'a Fatal> {
        self.applicable_fatal(&sample(look)).and(look.fatal.as_ref())
    }

    /// How many invocations of k3s logged this sample's fatal line.
    pub fn same_fatal(&self, look: &Look) -> u32 {
        self.count_runs_with_same_fatal(&sample(look))
    }

    /// How many times k3s has exited since it was last healthy.
    pub fn ended_runs(&self, look: &Look) -> u32 {
        self.count_exits_since_healthy(&sample(look))
    }

    /// Whether the repair step for `cause` has taken effect.
    pub fn was_tried(&self, cause: &RepairCause, look: &Look) -> bool {
        self.step_took_effect(cause, &sample(look))
    }

    /// Records a sample and its classification. Recording the same or an older sample again has no effect.
    pub fn note(&mut self, look: &Look, noted: FindingSummary<'_>) {
        let own = look.fatal.as_ref().filter(|fatal| look.run.is_some_and(|run| run.invocation == fatal.run));
        if self.is_newer_than_last_sample(look.at) {
            self.record(&sample(look), noted, own.map(|fatal| &*fatal.line));
        }
    }
}

/// The facts that the conditions of k3s rules are evaluated against.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub look: &'a Look,
    pub unit: UnitWord,
    pub role: NodeRole,
    pub last_words: Option<&'a Fatal>,
    pub same_fatal: u32,
    pub ended_runs: u32,
    pub in_window: bool,
    pub turn: RestartTurn,
    pub answered: &'a BTreeMap<EndpointWord, Incarnation>,
}

impl<'a> Facts<'a> {
    fn convert<T>(&self, then: impl FnOnce(conditions::RuleFacts<'_>) -> T) -> T {
        let Self { look, unit, role, last_words, same_fatal, ended_runs, in_window, turn, answered } = *self;
        let sample = &sample(look);
        let same_last_error = 0;
        let crashes = 0;
        then(conditions::RuleFacts {
            sample,
            unit,
            role,
            applicable_fatal: last_words,
            runs_with_same_fatal: same_fatal,
            ended_runs,
            is_in_maintenance_window: in_window,
            turn,
            last_answering_runs: answered,
            runs_with_same_last_error: same_last_error,
            recent_crash_count: crashes,
        })
    }

    /// Whether k3s looks healthy: its unit is active, at least one probe gets a response, and none fails. A probe that
    /// cannot verify the server behind its port also makes this false.
    pub fn is_well(&self) -> bool {
        self.convert(|facts| facts.is_healthy())
    }

    /// The last fatal line that k3s logged, if it can explain the unit's current state.
    pub fn fatal(&self) -> Option<&'a str> {
        self.last_words.filter(|_| self.convert(|facts| facts.fatal_line().is_some())).map(|fatal| &*fatal.line)
    }

    /// Whether k3s logged the fatal line before its latest start.
    pub fn is_of_before(&self) -> bool {
        self.convert(|facts| facts.is_fatal_from_earlier_run())
    }

    /// Whether there is evidence that the datastore works.
    pub fn is_datastore_well(&self) -> bool {
        self.convert(|facts| facts.is_datastore_healthy())
    }
}

impl RuleConditions {
    /// If all conditions hold, returns a description of the evidence for each condition.
    pub fn holds(&self, facts: &Facts<'_>) -> Option<Vec<String>> {
        facts.convert(|facts| {
            let (why, quote) = self.evaluate(&facts)?;
            Some(quote.map(|quote| conditions::quote_log_line(quote.line())).into_iter().chain(why).collect())
        })
    }
}

impl LinePattern {
    /// Compiles a pattern for fatal lines. Fails if it is invalid or too large.
    pub fn new(text: &str) -> Result<Self, regex::Error> {
        Ok(Self { fatal: Some(LogRegex::compile(text)?), log: None, even_if_healthy: false })
    }
}

/// Parses a file that contains only rules. `name` identifies it in errors.
pub fn read_rules(text: &str, name: &str) -> Result<Vec<Rule>, SourceError> {
    Ok(parse::parse_rules_file(text, name)?.into_iter().map(|(rule, _)| rule).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decision::classify::tests::bench::{silent, unit, words};
    use crate::decision::classify::{ObservedUnit, SampleClassifier};
    use crate::settings::config::K3sConfig;
    use crate::settings::rules::RuleAction;
    use zeta_bft_core::protocol::evidence::ExitZero;

    #[test]
    fn the_released_api_votes_for_a_restart_after_three_failed_samples() {
        let judge = SampleClassifier::new(&K3sConfig::new(NodeRole::Server));
        let mut history = SampleHistory::default();
        let state = unit(UnitWord::Active);
        let acts = [0, 5, 10].map(|seconds| {
            let look = Look { at: silent().at + Duration::from_secs(seconds), ..to_look(silent()) };
            let unit = ObservedUnit { state: &state, since: Timestamp::ZERO, exit_zero: ExitZero::Operator };
            let finding = judge.classify(look.at, &sample(&look), unit, &history);
            history.note(&look, finding.noted());
            let recorded = history.clone();
            history.note(&look, FindingSummary { ended: true, ..FindingSummary::default() });
            assert_eq!(history, recorded, "a repeated sample changes nothing");
            finding.act
        });
        assert_eq!(acts, [RuleAction::None, RuleAction::None, RuleAction::Restart]);
    }

    #[test]
    fn released_facts_match_a_rule_by_its_fatal_line() {
        let look = Look { fatal: words(1, "panic: lost"), ..to_look(silent()) };
        let history = SampleHistory::default();
        let facts = Facts {
            look: &look,
            unit: UnitWord::Failed,
            role: NodeRole::Server,
            last_words: history.last_words(&look),
            same_fatal: history.same_fatal(&look),
            ended_runs: history.ended_runs(&look),
            in_window: true,
            turn: RestartTurn::default(),
            answered: history.answered(),
        };
        assert_eq!((facts.fatal(), facts.is_well(), facts.is_of_before()), (Some("panic: lost"), false, false));
        let holds = |pattern| {
            RuleConditions { fatal: LinePattern::new(pattern).ok(), ..RuleConditions::default() }.holds(&facts)
        };
        assert_eq!((holds("lost"), holds("other")), (Some(vec!["log: panic: lost".to_owned()]), None));
    }
}
