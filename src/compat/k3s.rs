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
    check = zeta_bft_k3s::check::{Check};
    collected = zeta_bft_k3s::collected::{CollectedFile, CollectedFile as Lookout, Disbelief, FRESH, RootFacts, SeenRun,
        publish};
    fatal = zeta_bft_k3s::fatal::{FATAL_MAX, Fatal, arguments, is_fatal, last_fatal};
    history = zeta_bft_k3s::history::{Cause, FORGET, History, Noted, Streak, signature};
    words = zeta_bft_k3s::words::{Answer, ClockWord, Port, UnitWord};
}

pub mod classify {
    pub use zeta_bft_k3s::classify::{Finding, NO_ROW, Unit, Withheld};

    use zeta_bft_core::protocol::types::Timestamp;
    use zeta_bft_k3s::compat::{Look, sample};
    use zeta_bft_k3s::history::History;
    use zeta_bft_k3s::options::K3sConfig;
    use zeta_bft_k3s::table::Table;

    /// Classifies samples of k3s by a table of rules.
    #[derive(Clone, Debug)]
    pub struct Judge(zeta_bft_k3s::classify::Judge);

    impl Judge {
        pub fn new(config: &K3sConfig) -> Self {
            Self(zeta_bft_k3s::classify::Judge::new(config))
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
    use zeta_bft_k3s::classify::Finding;
    use zeta_bft_k3s::compat::{Look, sample};

    /// Converts a finding into the fault class and reason that an agent signs.
    pub fn reading(
        finding: &Finding,
        look: &Look,
        unit: &UnitState,
        exit_zero: ExitZero,
        now: Timestamp,
    ) -> ServiceReading {
        let digest = Digest::of(format!("{look:?} {unit:?}").as_bytes());
        ServiceReading { digest, ..zeta_bft_k3s::reading::reading(finding, &sample(look), unit, exit_zero, now) }
    }
}
pub mod table {
    pub use crate::compat::config::faults as parse;
    pub use zeta_bft_k3s::table::{Act, BUILT_IN, Row, Table};
}
pub mod when {
    pub use zeta_bft_k3s::compat::Facts;
    pub use zeta_bft_k3s::when::{Answer, Checks, ClockWord, LinePattern, Port, UnitWord, When};

    /// The names of the checks that `livez` and `readyz` report as failed, without duplicates.
    pub fn failed_checks(look: &super::Look) -> Vec<String> {
        zeta_bft_k3s::when::failed_checks(&zeta_bft_k3s::compat::sample(look)).into_iter().map(str::to_owned).collect()
    }
}
