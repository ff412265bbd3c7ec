//! Decides which sources a subject has, and reads them.

use crate::document::{DocumentSection, EvidenceDocument, SourceLines, lines_or_reason, shorten_in_middle};
use crate::limit::read_on_thread;
use crate::log::{ParsedLog, input, journal};
use crate::sources::committee::{self, CommitteeFindings};
use crate::sources::configuration::UnitConfiguration;
use crate::sources::k3s::K3sEvidence;
use crate::sources::{changes, disks, host, network, ports, unit};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::{SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::runbook::question::EvidenceNote;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_k3s::settings::discovery::secrets::read_tokens;
use zeta_bft_untrusted::mask::KnownSecrets;

/// A fault's first error can precede its detection by this long.
const DETECTION_MS: u64 = 3 * 60 * 1000;
/// Once a subject has run for this long, its last exit no longer counts as its current error.
const CRASH_LOOP_MS: u64 = 60 * 1000;
/// An exit is noticed within this time. An earlier one belongs to an earlier fault.
const EXIT_NOTICED_MS: u64 = 10 * 1000;
/// Most of a healthy k3s's log has nothing to do with a failing workload.
const WORKLOAD_LOG_BYTES: usize = 6000;
const MAIN_ERRORS: usize = 3;
const MAX_MAIN_ERROR: usize = 600;
const RECENT_ENTRIES: usize = 200;
/// How many of the newest errors are searched for port numbers.
const ERRORS_WITH_PORTS: usize = 10;
const NO_JOURNAL: &str = "`zeta-bft up` does not use the system journal";

/// The evidence document about one subject or workload, with its main error.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Evidence {
    pub text: String,
    /// A masked line that tells this fault from others of the same subject. It is as private as `text`.
    pub main_error: Option<String>,
}

/// Collects the document about a subject, or about one of its workloads (`NAMESPACE/KIND/NAME`). Under systemd this
/// needs root. It fails only if the subject is unknown.
pub async fn collect(settings: &Settings, subject: &str, workload: Option<&str>) -> Result<Evidence, String> {
    Ok(Box::pin(SubjectCollector::for_subject(settings, subject, workload)?.collect_evidence()).await)
}

/// Builds a document from a saved log alone. It reads nothing from this machine.
pub fn document_from_log(log: &[u8]) -> String {
    let secrets = KnownSecrets::default();
    let mut document = EvidenceDocument::new("a saved log", &secrets);
    add_log_excerpt(&mut document, DocumentSection::Log, Ok(ParsedLog::new(&input::parse_entries(log), None)), None);
    document.into_text()
}

/// A short, masked excerpt of the end of a subject's log, for a runbook question without `[diagnosis]`.
pub async fn recent_log(settings: &Settings, subject: &str) -> Result<Vec<String>, String> {
    let subject = SubjectCollector::for_subject(settings, subject, None)?;
    let (entries, configuration) =
        tokio::join!(journal::read_last_entries(subject.policy, RECENT_ENTRIES), subject.read_configuration());
    Ok(ParsedLog::new(&entries?, None).excerpt(&configuration.secrets, EvidenceNote::MAX_PER_AGENT * 2 / 3, None))
}

/// Collects the evidence about one subject, or about one of its workloads.
struct SubjectCollector<'a> {
    settings: &'a Settings,
    name: &'a str,
    workload: Option<&'a str>,
    policy: &'a SubjectPolicy,
    k3s: Option<&'a K3sConfig>,
    namespaces: &'a [String],
    on_systemd: bool,
}

impl<'a> SubjectCollector<'a> {
    fn for_subject(settings: &'a Settings, name: &'a str, workload: Option<&'a str>) -> Result<Self, String> {
        let found = settings.policy.subjects.iter().find(|(known, _)| known.as_str() == name);
        let (key, policy) = found.ok_or_else(|| format!("the configuration has no subject `{name}`"))?;
        Ok(Self {
            settings,
            name,
            workload,
            policy,
            k3s: settings.k3s.get(key),
            namespaces: settings.pods.get(key).map_or(&[], |pods| pods.namespaces.as_slice()),
            on_systemd: ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd,
        })
    }

    /// Reads all of the subject's sources, concurrently where they do not depend on each other, and builds the
    /// document.
    async fn collect_evidence(&self) -> Evidence {
        let (findings, configuration, host_sections) = tokio::join!(
            CommitteeFindings::read(&self.settings.paths, self.name, self.workload),
            self.read_configuration(),
            self.host_sections()
        );
        let known_findings = findings.as_ref().ok();
        let from_ms =
            known_findings.and_then(|findings| findings.since_ms).map(|since| since.saturating_sub(DETECTION_MS));

        let (log, kernel, cluster, process_sections) = tokio::join!(
            self.read_log(&configuration, from_ms),
            self.read_kernel_log(from_ms),
            self.read_k3s(&configuration),
            self.process_sections()
        );
        let later_sections = self.sections_from_errors(log.as_ref().ok(), &configuration, known_findings).await;

        let errors = self.main_errors(log.as_ref().ok(), known_findings, cluster.as_ref());
        let errors =
            errors.into_iter().map(|line| shorten_in_middle(&configuration.secrets.mask(line), MAX_MAIN_ERROR));
        let main_error = errors.reduce(|all, next| format!("{all}; {next}"));

        let mut document = EvidenceDocument::new(&self.title(), &configuration.secrets);
        for (section, lines) in host_sections.into_iter().chain(process_sections).chain(later_sections) {
            document.add(section, lines);
        }
        if self.has_configuration() {
            document.add(DocumentSection::Configuration, Ok(configuration.lines));
        }
        if let Some(cluster) = cluster {
            document.add(DocumentSection::Node, cluster.node);
            document.add(DocumentSection::Pods, cluster.pods.lines);
            document.add(DocumentSection::Datastore, cluster.datastore);
            add_log_excerpt(&mut document, DocumentSection::Containerd, cluster.containerd, self.workload_name());
        }
        document.add(DocumentSection::Status, findings.map(|findings| findings.status_lines()));
        add_log_excerpt(&mut document, DocumentSection::Kernel, kernel, Some("Killed process"));

        // The log comes last, because it gets all the space that is left.
        let max_bytes = if self.workload.is_some() { WORKLOAD_LOG_BYTES } else { usize::MAX };
        document.add_excerpt(DocumentSection::Log, |secrets, left| {
            Ok(log?.excerpt(secrets, left.min(max_bytes), self.workload_name()))
        });
        Evidence { text: document.into_text(), main_error }
    }

    fn title(&self) -> String {
        let workload = self.workload.map(|key| format!("workload {key} of ")).unwrap_or_default();
        let kind = self.policy.kind.as_str();
        format!("{workload}{} ({kind}, {}) on node {}", self.name, self.policy.unit, self.settings.node)
    }

    /// The last part of the workload's `NAMESPACE/KIND/NAME`.
    fn workload_name(&self) -> Option<&str> {
        Some(self.workload?.rsplit_once('/')?.1)
    }

    /// The program that the persona's ticks run. `None` if the subject is not a persona's wrapper.
    fn cli_program(&self) -> Option<String> {
        let SubjectKind::Wrapper(persona) = &self.policy.kind else { return None };
        self.settings.personas.get(persona)?.command.first().cloned()
    }

    /// Whether the document shows the subject's configuration, which it does for k3s and plain units under systemd.
    fn has_configuration(&self) -> bool {
        self.on_systemd && matches!(self.policy.kind, SubjectKind::K3s | SubjectKind::Unit)
    }

    /// Reads the unit's configuration, and learns the secrets in it and in k3s's token files, for masking.
    async fn read_configuration(&self) -> UnitConfiguration {
        if !self.has_configuration() {
            return UnitConfiguration::default();
        }

        let unit = self.policy.unit.clone();
        let data = self.k3s.map(|k3s| k3s.data().to_owned());
        let read = read_on_thread(&self.policy.unit, move || {
            Ok(UnitConfiguration::read(root_directory(), &unit, data.as_deref()))
        })
        .await;
        let mut configuration = read.unwrap_or_else(|why| UnitConfiguration {
            lines: lines_or_reason(Err(why)),
            ..UnitConfiguration::default()
        });

        // Read the tokens separately. The data directory may be on another disk, and if that disk hangs, the rest of
        // the configuration must still be shown.
        let files = configuration.token_files.clone();
        for token in read_on_thread("tokens", move || Ok(read_tokens(&files))).await.unwrap_or_default() {
            configuration.secrets.learn("token", &token);
        }
        configuration
    }

    async fn host_sections(&self) -> [(DocumentSection, SourceLines); 4] {
        let (disks, memory, time, network) = tokio::join!(
            disks::read(),
            read_on_thread("memory", || host::read_memory_and_load(root_directory())),
            host::read_clock(self.on_systemd),
            read_on_thread("network", || network::read(root_directory()))
        );
        [
            (DocumentSection::Disks, disks),
            (DocumentSection::Memory, memory),
            (DocumentSection::Clock, Ok(time)),
            (DocumentSection::Network, network),
        ]
    }

    /// The sections about the subject's own process: a persona's CLI errors, and the unit's state under systemd.
    async fn process_sections(&self) -> Vec<(DocumentSection, SourceLines)> {
        let mut sections = Vec::new();
        if let SubjectKind::Wrapper(persona) = &self.policy.kind {
            let errors = committee::cli_errors(self.settings.paths.clone(), persona.clone(), self.policy.uid).await;
            sections.push((DocumentSection::CliErrors, errors));
        }
        if self.on_systemd {
            let is_persona = matches!(self.policy.kind, SubjectKind::Wrapper(_));
            sections.push((DocumentSection::Unit, unit::read(&self.policy.unit, is_persona).await));
        }
        sections
    }

    /// The sections that depend on the files, ports and version that the log names.
    async fn sections_from_errors(
        &self,
        log: Option<&ParsedLog>,
        configuration: &UnitConfiguration,
        findings: Option<&CommitteeFindings>,
    ) -> [(DocumentSection, SourceLines); 3] {
        let mut input_files = configuration.files.clone();
        let cli = self.cli_program().zip(self.policy.uid);
        let files_in_errors = log.map(|log| changes::paths_in_errors(log, &configuration.secrets)).unwrap_or_default();
        let errors = log
            .into_iter()
            .flat_map(ParsedLog::errors_during_fault)
            .take(ERRORS_WITH_PORTS)
            .collect::<Vec<_>>()
            .join(" ");
        let data = self.k3s.map(|k3s| k3s.data().to_owned());
        let read_files = move || {
            input_files.extend(cli.iter().flat_map(|(program, uid)| changes::persona_files(program, *uid)));
            Ok(changes::describe_changes(root_directory(), input_files, &files_in_errors, data.as_deref()))
        };
        let files_of_subject = format!("files of {}", self.name);

        let (files, ports, versions) = tokio::join!(
            read_on_thread(&files_of_subject, read_files),
            read_on_thread("ports", move || ports::read(root_directory(), &errors)),
            read_on_thread("versions", || host::read_versions(root_directory()))
        );

        let changes =
            findings.into_iter().flat_map(CommitteeFindings::change_lines).chain(lines_or_reason(files)).collect();
        let k3s_version = log.and_then(ParsedLog::k3s_version).map(|version| format!("k3s {version}"));
        let versions = k3s_version.into_iter().chain(lines_or_reason(versions)).collect();
        [
            (DocumentSection::Changes, Ok(changes)),
            (DocumentSection::Ports, ports),
            (DocumentSection::Versions, Ok(versions)),
        ]
    }

    /// Reads the subject's log about the fault that began at `from_ms`: its journal, and k3s's log file if it has one.
    async fn read_log(&self, configuration: &UnitConfiguration, from_ms: Option<u64>) -> Result<ParsedLog, String> {
        if !self.on_systemd {
            return Err(NO_JOURNAL.to_owned());
        }

        let journal = journal::read_fault_entries(self.policy, from_ms);
        // With its `log` option, k3s writes to that file instead of the journal.
        let Some(path) = self.k3s.and(configuration.setting_value("log")).map(PathBuf::from) else {
            return Ok(ParsedLog::new(&journal.await?, from_ms));
        };

        let (journal, file) = tokio::join!(journal, read_on_thread("k3s's log file", move || input::read_tail(&path)));
        let file = file.unwrap_or_else(|why| format!("k3s's log file cannot be read: {why}").into_bytes());
        let mut entries = journal.unwrap_or_default();
        entries.extend(input::parse_entries(&file));
        Ok(ParsedLog::new(&entries, from_ms))
    }

    async fn read_kernel_log(&self, from_ms: Option<u64>) -> Result<ParsedLog, String> {
        if !self.on_systemd {
            return Err(NO_JOURNAL.to_owned());
        }
        Ok(ParsedLog::new(&journal::read_kernel_entries().await?, from_ms))
    }

    async fn read_k3s(&self, configuration: &UnitConfiguration) -> Option<K3sEvidence> {
        Some(K3sEvidence::read(self.k3s?, &self.policy.unit, configuration, self.namespaces, self.workload).await)
    }

    /// The error lines that tell this fault from others. There can be several, because the last error alone is often
    /// as generic as "startup failed".
    fn main_errors<'b>(
        &self,
        log: Option<&'b ParsedLog>,
        findings: Option<&'b CommitteeFindings>,
        cluster: Option<&'b K3sEvidence>,
    ) -> Vec<&'b str> {
        if self.workload.is_some() {
            return cluster.and_then(|cluster| cluster.pods.symptom.as_deref()).into_iter().collect();
        }

        let is_running = findings.is_some_and(|findings| findings.is_running);
        let recent_ms = zeta_bft_host::clock::unix_ms().saturating_sub(CRASH_LOOP_MS);
        let fault_ms = findings.and_then(|findings| findings.since_ms).unwrap_or(0).saturating_sub(EXIT_NOTICED_MS);
        // If the subject runs again, only a recent exit during this fault counts.
        let exited_after_ms = is_running.then_some(recent_ms.max(fault_ms));
        let mut errors = log.map(|log| log.exit_errors(exited_after_ms)).unwrap_or_default();
        // The errors before k3s's fatal one differ from run to run.
        errors.truncate(if self.k3s.is_some() { 1 } else { MAIN_ERRORS });

        // If an error blames containerd, its own log has the cause.
        if errors.iter().any(|error| error.contains("containerd")) {
            errors.extend(cluster.and_then(|cluster| cluster.containerd.as_ref().ok()?.errors_during_fault().next()));
        }

        // Without an error in the log, use what the agents saw.
        if errors.is_empty()
            && let Some(CommitteeFindings { report, .. }) = findings
        {
            errors.extend(self.k3s.and(report.samples.first()).map(|sample| sample.row.as_str()));
            errors.extend(report.response.evidence.error_line.as_deref());
        }
        errors
    }
}

fn root_directory() -> &'static Path {
    Path::new("/")
}

/// Adds an excerpt of `log` as `section`. Records that mention `focus` are preferred.
fn add_log_excerpt(
    document: &mut EvidenceDocument<'_>,
    section: DocumentSection,
    log: Result<ParsedLog, String>,
    focus: Option<&str>,
) {
    document.add_excerpt(section, |secrets, budget| Ok(log?.excerpt(secrets, budget, focus)));
}
