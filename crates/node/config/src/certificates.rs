//! Reports this node's certificates before they expire: the k3s credentials, and those for TCP.
//!
//! The fleet process reports the fleet's certificates, and the k3s rules cover k3s's own.

use crate::Settings;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;
use zeta_bft_causes::Cause;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::{Paths, ServiceManager, last_valid_config_path};
use zeta_bft_host::{clock, files};
use zeta_bft_k3s::collector::certificates::first_validity_period;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_k3s::settings::renewal::{self, CredentialHolder};
use zeta_bft_k3s::{ApiCredential, NodeRole};
use zeta_bft_net::grpc::tls::issue::RENEW_BEFORE;
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode};

const CERTIFY_STEP: &str = "Run `zeta-bft certify --ca-key FILE` with the CA's key. Nothing needs a restart.";
const CERTIFY_INSPECTOR_STEP: &str = "Run `zeta-bft certify --ca-key FILE --inspector NAME --into DIR`, and copy DIR to that \
                                 machine. If it no longer needs access, move the file out of its directory.";

/// Certificates that are renewed together, and so make one problem.
struct CertificateGroup {
    name: &'static str,
    /// Certificate files, or directories of them.
    paths: Vec<PathBuf>,
    /// Whether `zeta-bft-renew.timer` renews it, which it does halfway through its life.
    is_renewed_by_timer: bool,
    /// The severity to report once a certificate has expired. `None` if the agents report the expiry themselves.
    severity_once_expired: Option<Severity>,
    next_step: String,
}

/// The groups of one version of the configuration. Parsing the configuration for every check would be too costly.
struct CachedGroups {
    version: (PathBuf, Option<SystemTime>),
    groups: Vec<CertificateGroup>,
}

/// One problem for each group of certificates that has expired or will soon expire.
pub(crate) fn expiry_problems(node: &SurveyedNode) -> Vec<Problem> {
    static CACHE: Mutex<Option<CachedGroups>> = Mutex::new(None);

    let paths = &node.paths;
    let edited_at = last_valid_config_path(paths).metadata().and_then(|file| file.modified()).ok();
    let version = (paths.config().to_owned(), edited_at);
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if cache.as_ref().is_none_or(|cached| cached.version != version)
        && let Ok(settings) = crate::load(paths)
    {
        *cache = Some(CachedGroups { version, groups: certificate_groups(&settings) });
    }

    let now = clock::since_unix_epoch().as_secs();
    cache.iter().flat_map(|cached| &cached.groups).filter_map(|group| group.expiry_problem(now)).collect()
}

/// The certificates whose expiry is watched on a node with these settings.
fn certificate_groups(settings: &Settings) -> Vec<CertificateGroup> {
    let paths = &settings.paths;
    let mut groups: Vec<_> = settings.k3s.values().filter_map(agents_k3s_certificate_group).collect();
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        groups.push(personas_k3s_certificate_group(settings.k3s.values().next()));
    }
    if !settings.tcp.is_empty() {
        let agents = settings.personas.keys().map(|persona| paths.tls_certificate(persona.as_str()));
        groups.extend(tls_groups(paths, agents.collect()));
    }
    groups
}

/// The group of the agents' client certificate for k3s, or `None` if they use no certificate.
fn agents_k3s_certificate_group(config: &K3sConfig) -> Option<CertificateGroup> {
    let ApiCredential::Certificate { certificate, .. } = &config.credential else { return None };
    // zeta-bft has issued the certificate if it is at the default path. Otherwise the operator has supplied it.
    let is_minted = *certificate == CredentialHolder::Agents.certificate_path();
    Some(CertificateGroup {
        name: "the agents' k3s certificate",
        paths: vec![certificate.clone()],
        is_renewed_by_timer: is_minted && config.role == NodeRole::Server,
        severity_once_expired: None,
        next_step: if is_minted {
            k3s_renewal_step(CredentialHolder::Agents, config)
        } else {
            renewal::replace_instructions(certificate)
        },
    })
}

fn personas_k3s_certificate_group(config: Option<&K3sConfig>) -> CertificateGroup {
    // If k3s is not a subject, its role is unknown. A worker's next step works on any node.
    let worker = K3sConfig::new(NodeRole::Agent);
    let config = config.unwrap_or(&worker);
    CertificateGroup {
        name: "the personas' k3s certificate",
        paths: vec![CredentialHolder::Personas.certificate_path()],
        is_renewed_by_timer: config.role == NodeRole::Server,
        severity_once_expired: Some(Severity::Error),
        next_step: k3s_renewal_step(CredentialHolder::Personas, config),
    }
}

/// Tells the operator how to renew the k3s certificate of `holder`, which differs between a server and a worker.
fn k3s_renewal_step(holder: CredentialHolder, config: &K3sConfig) -> String {
    match config.role {
        NodeRole::Server => renewal::RENEW_INSTRUCTIONS.to_owned(),
        NodeRole::Agent => holder.mint_instructions(config, config.node.as_deref()),
    }
}

/// The groups of the certificates that TCP connections need: the agents', the CA's and the inspectors'.
fn tls_groups(paths: &Paths, agents: Vec<PathBuf>) -> [CertificateGroup; 3] {
    let group = |name, places, severity, next_step: &str| CertificateGroup {
        name,
        paths: places,
        is_renewed_by_timer: false,
        severity_once_expired: Some(severity),
        next_step: next_step.to_owned(),
    };
    [
        group("an agent's TLS certificate", agents, Severity::Error, CERTIFY_STEP),
        // Agents accept an expired CA, and an inspector only reads, so the committee works on without these.
        group("the TLS CA's certificate", vec![paths.tls_ca()], Severity::Warning, CERTIFY_STEP),
        group(
            "an inspector's TLS certificate",
            vec![paths.tls_inspectors()],
            Severity::Warning,
            CERTIFY_INSPECTOR_STEP,
        ),
    ]
}

impl CertificateGroup {
    /// The group's certificate files. A directory stands for the `*.crt` files in it.
    fn list_files(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for place in &self.paths {
            let Ok(entries) = place.read_dir() else {
                found.push(place.clone());
                continue;
            };
            let listed = entries.flatten().map(|entry| entry.path());
            found.extend(listed.filter(|file| file.extension().is_some_and(|extension| extension == "crt")));
        }
        found
    }

    /// Reports the certificate that expires first, if it has expired or soon will. `now` is Unix time in seconds.
    fn expiry_problem(&self, now: u64) -> Option<Problem> {
        let read = |file: PathBuf| {
            let pem = files::read_regular(&file, files::SMALL_FILE).ok()?;
            Some((first_validity_period(&pem)?, file))
        };
        let (validity, file) =
            self.list_files().into_iter().filter_map(read).min_by_key(|(validity, _)| validity.end)?;

        let mut warn_within = RENEW_BEFORE.as_secs();
        if self.is_renewed_by_timer {
            // The timer renews it halfway through its life, so warn only in the last quarter.
            warn_within = warn_within.min(validity.end.saturating_sub(validity.start) / 4);
        }
        let (severity, state) = match validity.end.checked_sub(now) {
            None => (self.severity_once_expired?, "expired"),
            Some(left) if left >= warn_within => return None,
            Some(_) if self.is_renewed_by_timer => (Severity::Warning, "was not renewed, and expires"),
            Some(_) => (Severity::Warning, "expires"),
        };

        let text = format!("{} {} {state} at {}", self.name, file.display(), rfc3339_s(validity.end));
        let problem = Problem::new(Cause::Credential, severity, text, &self.next_step);
        Some(Problem { key: Some(self.name.to_owned()), ..problem })
    }
}
