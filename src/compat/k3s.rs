//! Keeps the public API `zeta_bft::k3s` of earlier releases working.

pub use crate::compat::k3s::collected as lookout;
pub use zeta_bft_k3s::compat::{Look, Probe};
pub use zeta_bft_k3s::{
    Certificate, Credential, FileFacts, Files, K3sSettings, Mount, Observer, Role, SettingsError, UnitRun, holders,
    is_key_or_certificate, ready_condition,
};

/// Probes `path` over a connection that is already open.
pub async fn probe_over<T>(stream: T, path: &str, limit: std::time::Duration) -> Probe
where
    T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    zeta_bft_k3s::probe_over(stream, path, limit).await.into()
}

released! {
    check = zeta_bft_k3s::probes::sample::check::{Check};
    collected = zeta_bft_k3s::collector::report::{CollectedFile, CollectedFile as Lookout, Disbelief, FRESH, RootFacts, SeenRun,
        publish};
    fatal = zeta_bft_k3s::log::fatal::{FATAL_MAX, Fatal, arguments, is_fatal, last_fatal};
    words = zeta_bft_k3s::settings::rules::words::{Answer, ClockWord, Port, UnitWord};
}

pub mod history {
    pub use zeta_bft_k3s::decision::history::{Cause, History, Noted, Streak};
    pub use zeta_bft_k3s::log::FORGET;
    pub use zeta_bft_k3s::log::signature::signature;
}

pub mod classify {
    pub use zeta_bft_k3s::decision::classify::{Finding, NO_RULE as NO_ROW, Unit, Withheld};

    use zeta_bft_core::protocol::types::Timestamp;
    use zeta_bft_k3s::compat::{Look, sample};
    use zeta_bft_k3s::decision::history::History;
    use zeta_bft_k3s::settings::config::K3sConfig;
    use zeta_bft_k3s::settings::rules::Table;

    /// Classifies samples of k3s by a table of rules.
    #[derive(Clone, Debug)]
    pub struct Judge(zeta_bft_k3s::decision::classify::Judge);

    impl Judge {
        pub fn new(config: &K3sConfig) -> Self {
            Self(zeta_bft_k3s::decision::classify::Judge::new(config))
        }

        pub fn table(&self) -> &Table {
            self.0.table()
        }

        pub fn classify(&self, now: Timestamp, look: &Look, unit: Unit<'_>, history: &History) -> Finding {
            self.0.finding(now, &sample(look), unit, history)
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
            ..zeta_bft_k3s::decision::verdict::reading(finding, &sample(look), unit, exit_zero, now)
        }
    }
}
pub mod table {
    pub use crate::compat::config::faults as parse;
    pub use zeta_bft_k3s::settings::rules::{Act, BUILT_IN, Rule as Row, Table};
}
pub mod when {
    pub use zeta_bft_k3s::compat::Facts;
    pub use zeta_bft_k3s::settings::rules::pattern::LinePattern;
    pub use zeta_bft_k3s::settings::rules::when::{Checks, When};
    pub use zeta_bft_k3s::settings::rules::words::{Answer, ClockWord, Port, UnitWord};

    /// The names of the checks that `livez` and `readyz` report as failed, without duplicates.
    pub fn failed_checks(look: &super::Look) -> Vec<String> {
        zeta_bft_k3s::decision::conditions::failed_checks(&zeta_bft_k3s::compat::sample(look))
            .into_iter()
            .map(str::to_owned)
            .collect()
    }
}
