//! Detects that the agents' configured credential fails, or that a probe of k3s cannot run.
//!
//! Neither is a fault of k3s, so neither causes or prevents a repair. While the credential fails, a k3s with no visible
//! fault is reported as UP with the reason `cannot_see`. Its health is then unknown, but the warden can still confirm a
//! repair and reset its steps, as on a node without a credential.

#[cfg(test)]
mod tests;

use super::warning;
use crate::probes::sample::{Probe, ProbeError, Sample};
use crate::settings::config::K3sConfig;
use crate::settings::renewal::{self, CredentialHolder};
use crate::settings::rules::words::EndpointWord;
use crate::settings::{ApiCredential, NodeRole};
use zeta_bft_core::protocol::evidence::{Activity, UnitState};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_published::warnings::Warning;

const SET_UP_TIME: std::time::Duration = std::time::Duration::from_hours(1);

/// The key of the warning about a probe that cannot run.
pub(crate) const PROBES_KEY: &str = "probes";

#[derive(Clone, Debug, PartialEq, Eq)]
enum CredentialFailure {
    /// The credential or the CA cannot be loaded, for this reason.
    Unreadable(String),
    /// The certificate expired at this Unix time, in seconds.
    Expired(u64),
    /// HTTP 401, or a TLS alert.
    Rejected,
    /// HTTP 403 for the request that shows readiness.
    Forbidden,
}

/// Follows the credential and the probes from sample to sample.
pub(crate) struct CredentialMonitor {
    config: K3sConfig,
    failure: Option<CredentialFailure>,
    /// Whether `failure` has lasted long enough to be reported.
    is_failure_confirmed: bool,
    /// Since when every sample has been answered with HTTP 403, not counting the time while k3s starts.
    forbidden_since: Option<Timestamp>,
    /// Whether this is a worker on which no credential has been installed. The NixOS module configures one on every
    /// node, and a worker can be judged without it.
    awaits_installation: bool,
    /// Consecutive samples in which a probe could not run.
    samples_with_unable_probe: u32,
}

impl CredentialMonitor {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        let awaits_installation = config.role == NodeRole::Agent;
        Self {
            config: config.clone(),
            failure: None,
            is_failure_confirmed: false,
            forbidden_since: None,
            awaits_installation,
            samples_with_unable_probe: 0,
        }
    }

    /// Updates from `sample` how the credential fails, whether that has lasted long enough to report, and for how many
    /// samples a probe could not run. `loaded_expiry` is the client certificate's expiry, if any, or why the files
    /// cannot be loaded.
    pub(crate) fn note_sample(
        &mut self,
        sample: &Sample,
        unit: Option<&UnitState>,
        loaded_expiry: Result<Option<u64>, String>,
    ) {
        self.awaits_installation =
            self.awaits_installation && loaded_expiry.is_err() && self.lacks_minted_certificate_directory();

        let expects_credential = self.config.credential != ApiCredential::Nobody && !self.awaits_installation;
        let failure = if expects_credential {
            match loaded_expiry {
                Err(why) => Some(CredentialFailure::Unreadable(why)),
                Ok(Some(expiry)) if expiry < sample.unix => Some(CredentialFailure::Expired(expiry)),
                Ok(_) => self.api_server_refusal(sample),
            }
        } else {
            None
        };

        // An API server answers 403 until it has loaded its RBAC rules, however long after the start of k3s that is. A
        // worker also sees this when its server starts.
        let is_starting = unit.is_none_or(|unit| unit.activity == Activity::Activating);
        let is_forbidden = matches!(sample.readiness_probe(), Some(Probe::Status { code: 403, .. })) && !is_starting;
        self.forbidden_since = if is_forbidden { self.forbidden_since.or(Some(sample.at)) } else { None };
        let is_forbidden_past_grace =
            self.forbidden_since.is_some_and(|since| sample.at.saturating_since(since) >= self.config.grace);

        // Most failures need two samples, because one sample can catch a renewal that has replaced only one of two
        // files.
        let is_past_grace = sample.age.is_some_and(|age| age >= self.config.grace);
        self.is_failure_confirmed = match failure {
            None => false,
            Some(CredentialFailure::Expired(_)) => true,
            Some(CredentialFailure::Forbidden) => self.is_failure_confirmed || is_forbidden_past_grace,
            Some(_) => self.is_failure_confirmed || (self.failure.is_some() && is_past_grace),
        };
        self.failure = failure;

        let is_unable = self.failure.is_none() && first_unable_probe(sample).is_some();
        self.samples_with_unable_probe = if is_unable { self.samples_with_unable_probe.saturating_add(1) } else { 0 };
    }

    /// Whether the certificate is expected from `mint-credential`, and not even its directory exists.
    fn lacks_minted_certificate_directory(&self) -> bool {
        let ApiCredential::Certificate { certificate, .. } = &self.config.credential else { return false };
        *certificate == CredentialHolder::Agents.certificate_path()
            && certificate.parent().is_some_and(|directory| !directory.exists())
    }

    /// How the API server refuses the credential. Without an answer, its last refusal stands.
    fn api_server_refusal(&self, sample: &Sample) -> Option<CredentialFailure> {
        match sample.readiness_probe()? {
            Probe::Status { code: 401, .. } => Some(CredentialFailure::Rejected),
            Probe::Status { code: 403, .. } => Some(CredentialFailure::Forbidden),
            Probe::Status { .. } => None,
            Probe::Unable(ProbeError::CertificateRejected(_)) => Some(CredentialFailure::Rejected),
            _ => self
                .failure
                .clone()
                .filter(|last| matches!(last, CredentialFailure::Rejected | CredentialFailure::Forbidden)),
        }
    }

    pub(crate) const fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// The warning about the credential, if it fails. `None` while a failure is not confirmed.
    pub(crate) fn credential_warnings(&self, node_name: Option<&str>) -> Option<Vec<Warning>> {
        if self.awaits_installation {
            return Some(vec![Warning {
                key: "agents".to_owned(),
                text: "this worker has no k3s credential yet, so its Ready condition is not checked".into(),
                next_step: CredentialHolder::Agents.mint_instructions(&self.config, node_name),
                page: false,
                ..Warning::default()
            }]);
        }

        let Some(failure) = &self.failure else { return Some(Vec::new()) };
        if !self.is_failure_confirmed {
            return None;
        }

        let (what, error) = match failure {
            CredentialFailure::Unreadable(why) => ("cannot be loaded".to_owned(), Some(why.clone())),
            CredentialFailure::Expired(expiry) => (format!("expired at {}", rfc3339_s(*expiry)), None),
            CredentialFailure::Rejected => ("is rejected by the API server".to_owned(), None),
            CredentialFailure::Forbidden => ("lacks its rights (HTTP 403)".to_owned(), None),
        };
        let text = format!("the agents' k3s credential {what}, so they cannot tell whether k3s is ready");
        Some(vec![Warning { error, ..warning::paging("agents", text, self.next_step(failure, node_name)) }])
    }

    /// Tells the operator how to fix `failure` for the configured kind of credential.
    fn next_step(&self, failure: &CredentialFailure, node_name: Option<&str>) -> String {
        let config = &self.config;
        match (failure, &config.credential) {
            (CredentialFailure::Forbidden, _) => renewal::grant_instructions(),
            (_, ApiCredential::Token { file }) => {
                format!("Put a valid token into {}, and check that the agents can read it and `ca`.", file.display())
            }
            (_, ApiCredential::Certificate { certificate, .. })
                if *certificate != CredentialHolder::Agents.certificate_path() =>
            {
                renewal::replace_instructions(certificate)
            }
            (CredentialFailure::Expired(_), _) if config.role == NodeRole::Server => {
                renewal::RENEW_INSTRUCTIONS.to_owned()
            }
            _ => CredentialHolder::Agents.mint_instructions(config, node_name),
        }
    }

    /// The warning that the agents have no credential, and so would not see that k3s is not ready. A new node gets some
    /// time for its set-up.
    pub(crate) fn absence_warning(&self, sample: &Sample, node_name: Option<&str>) -> Option<Warning> {
        let is_absent = self.awaits_installation || self.config.credential == ApiCredential::Nobody;
        let text = "the agents have no k3s credential, so a k3s that is not ready would go unnoticed";
        let next_step = || match self.config.role {
            NodeRole::Agent if self.awaits_installation => {
                CredentialHolder::Agents.mint_instructions(&self.config, node_name)
            }
            _ => format!("Give them one; see \"Credential\" in {}.", zeta_bft_settings::manual::page_path("k3s.md")),
        };
        (is_absent && sample.age? >= SET_UP_TIME).then(|| warning::paging("credential", text, next_step()))
    }

    /// The warning about a probe that cannot run for another reason than the credential. `None` until it has lasted.
    pub(crate) fn probe_warnings(&self, sample: &Sample) -> Option<Vec<Warning>> {
        if self.samples_with_unable_probe == 0 {
            return Some(Vec::new());
        }
        let Some((endpoint, why)) = first_unable_probe(sample) else { return Some(Vec::new()) };
        if self.samples_with_unable_probe < self.config.failed_looks {
            return None;
        }

        let text = format!("the agents cannot run the {endpoint} probe of k3s, so a hang would not be repaired");
        let next_step = "Fix what the error names. The agents must be able to read the `ca` file that the \
                         configuration gives for k3s, and to connect to loopback.";
        Some(vec![Warning { error: Some(why.to_string()), ..warning::paging(PROBES_KEY, text, next_step) }])
    }
}

/// The first probe that could not run, and why.
fn first_unable_probe(sample: &Sample) -> Option<(EndpointWord, &ProbeError)> {
    EndpointWord::all_results(sample).find_map(|(endpoint, probe)| match probe {
        Probe::Unable(why) => Some((endpoint, why)),
        _ => None,
    })
}
