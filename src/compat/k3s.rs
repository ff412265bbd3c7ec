//! Keeps the public API `zeta_bft::k3s` of earlier releases working.

pub use crate::compat::k3s::collected as lookout;
pub use zeta_bft_k3s::compat::{Look, Probe};
pub use zeta_bft_k3s::{
    ApiCredential as Credential, Certificate, FileFacts, K3sFileChecker as Files, K3sObserver as Observer, K3sSettings,
    Mount, NodeRole as Role, SettingsError, UnitRun, is_key_or_certificate, read_listener_uids as holders,
    ready_condition,
};

/// Probes `path` over a connection that is already open.
pub async fn probe_over<T>(stream: T, path: &str, limit: std::time::Duration) -> Probe
where
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    zeta_bft_k3s::probe_over(stream, path, limit).await.into()
}

released! {
    check = zeta_bft_k3s::probes::sample::check::{HealthCheck as Check};
    collected = zeta_bft_k3s::collector::report::{CollectedFile, CollectedFile as Lookout, ReportRejection as Disbelief, FRESH, RootFacts, SeenRun,
        publish};
    fatal = zeta_bft_k3s::log::fatal::{FATAL_MAX, Fatal, journalctl_arguments as arguments, is_fatal, last_fatal};
    words = zeta_bft_k3s::settings::rules::words::{AnswerWord as Answer, ClockWord, EndpointWord as Port, UnitWord};
}

pub mod history {
    pub use zeta_bft_k3s::decision::history::{
        FaultStreak as Streak, FindingSummary as Noted, RepairCause as Cause, SampleHistory as History,
    };
    pub use zeta_bft_k3s::log::FORGET_AFTER as FORGET;
    pub use zeta_bft_k3s::log::signature::signature;
}

pub mod classify {
    pub use zeta_bft_k3s::decision::classify::{Finding, NO_RULE as NO_ROW, ObservedUnit as Unit, Withheld};

    use zeta_bft_core::protocol::types::Timestamp;
    use zeta_bft_k3s::compat::{Look, sample};
    use zeta_bft_k3s::decision::history::SampleHistory;
    use zeta_bft_k3s::settings::config::K3sConfig;
    use zeta_bft_k3s::settings::rules::RuleTable;

    /// Classifies samples of k3s by a table of rules.
    #[derive(Clone, Debug)]
    pub struct Judge(zeta_bft_k3s::decision::classify::SampleClassifier);

    impl Judge {
        pub fn new(config: &K3sConfig) -> Self {
            Self(zeta_bft_k3s::decision::classify::SampleClassifier::new(config))
        }

        pub fn table(&self) -> &RuleTable {
            self.0.table()
        }

        pub fn classify(&self, now: Timestamp, look: &Look, unit: Unit<'_>, history: &SampleHistory) -> Finding {
            self.0.classify(now, &sample(look), unit, history)
        }
    }
}

pub mod reading {
    use zeta_bft_core::protocol::evidence::{ExitZero, ServiceReading, UnitState};
    use zeta_bft_core::protocol::types::{Digest, Timestamp};
    use zeta_bft_k3s::compat::{Look, sample};
    use zeta_bft_k3s::decision::classify::Finding;

    /// Converts a finding into the fault class and reason that an agent signs.
    pub fn reading(
        finding: &Finding,
        look: &Look,
        unit: &UnitState,
        exit_zero: ExitZero,
        now: Timestamp,
    ) -> ServiceReading {
        let digest = Digest::of(format!("{look:?} {unit:?}").as_bytes());
        ServiceReading {
            digest,
            ..zeta_bft_k3s::decision::verdict::reading_to_sign(finding, &sample(look), unit, exit_zero, now)
        }
    }
}
pub mod table {
    pub use crate::compat::config::faults as parse;
    pub use zeta_bft_k3s::settings::rules::{
        BUILT_IN_RULES as BUILT_IN, Rule as Row, RuleAction as Act, RuleTable as Table,
    };
}
pub mod when {
    pub use zeta_bft_k3s::compat::Facts;
    pub use zeta_bft_k3s::settings::rules::pattern::LinePattern;
    pub use zeta_bft_k3s::settings::rules::when::{FailedChecks as Checks, RuleConditions as When};
    pub use zeta_bft_k3s::settings::rules::words::{AnswerWord as Answer, ClockWord, EndpointWord as Port, UnitWord};

    /// The names of the checks that `livez` and `readyz` report as failed, without duplicates.
    pub fn failed_checks(look: &super::Look) -> Vec<String> {
        zeta_bft_k3s::decision::conditions::failed_checks(&zeta_bft_k3s::compat::sample(look))
            .into_iter()
            .map(str::to_owned)
            .collect()
    }
}
