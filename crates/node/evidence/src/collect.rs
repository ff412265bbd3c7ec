//! Decides which sources a subject has, and reads them.

use crate::document::{Document, Lines, Section, or_reason, shorten};
use crate::limit::blocking;
use crate::log::{Log, input, journal};
use crate::sources::committee::{self, Findings};
use crate::sources::configuration::{Configuration, read_tokens};
use crate::sources::k3s::Cluster;
use crate::sources::{changes, disks, host, network, ports, unit};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::{SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::runbook::question::Note;
use zeta_bft_host::paths::Manager;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_untrusted::mask::Secrets;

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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Evidence {
    pub text: String,
    /// A masked line that tells this fault from others of the same subject. It is as private as `text`.
    pub main_error: Option<String>,
}

/// Collects the document about a subject, or about one of its workloads (`NAMESPACE/KIND/NAME`). Under systemd this needs
/// root. It fails only if the subject is unknown.
pub async fn collect(settings: &Settings, subject: &str, workload: Option<&str>) -> Result<Evidence, String> {
    Ok(Box::pin(Subject::find(settings, subject, workload)?.evidence()).await)
}

/// Builds a document from a saved log alone. It reads nothing from this machine.
pub fn from_log(log: &[u8]) -> String {
    let secrets = Secrets::default();
    let mut document = Document::new("a saved log", &secrets);
    add_log(&mut document, Section::Log, Ok(Log::new(&input::parse(log), None)), None);
    document.into_text()
}

/// A short, masked excerpt of the end of a subject's log, for a runbook question without `[diagnosis]`.
pub async fn recent_log(settings: &Settings, subject: &str) -> Result<Vec<String>, String> {
    let subject = Subject::find(settings, subject, None)?;
    let (entries, configuration) = tokio::join!(journal::last(subject.policy, RECENT_ENTRIES), subject.configuration());
    Ok(Log::new(&entries?, None).excerpt(&configuration.secrets, Note::MAX_PER_AGENT * 2 / 3, None))
}

struct Subject<'a> {
    settings: &'a Settings,
    name: &'a str,
    workload: Option<&'a str>,
    policy: &'a SubjectPolicy,
    k3s: Option<&'a K3sConfig>,
    namespaces: &'a [String],
    on_systemd: bool,
}

impl<'a> Subject<'a> {
    fn find(settings: &'a Settings, name: &'a str, workload: Option<&'a str>) -> Result<Self, String> {
        let found = settings.policy.subjects.iter().find(|(known, _)| known.as_str() == name);
        let (key, policy) = found.ok_or_else(|| format!("the configuration has no subject `{name}`"))?;
        Ok(Self {
            settings,
            name,
            workload,
            policy,
            k3s: settings.k3s.get(key),
            namespaces: settings.pods.get(key).map_or(&[], |pods| pods.namespaces.as_slice()),
            on_systemd: Manager::of(&settings.paths) == Manager::Systemd,
        })
    }

    async fn evidence(&self) -> Evidence {
        let (findings, configuration, host_sections) = tokio::join!(
            Findings::read(&self.settings.paths, self.name, self.workload),
            self.configuration(),
            self.host_sections()
        );
        let known = findings.as_ref().ok();
        let from_ms = known.and_then(|known| known.since_ms).map(|since| since.saturating_sub(DETECTION_MS));

        let (log, kernel, cluster, process_sections) = tokio::join!(
            self.log(&configuration, from_ms),
            self.kernel_log(from_ms),
            self.cluster(&configuration),
            self.process_sections()
        );
        let later_sections = self.sections_from_errors(log.as_ref().ok(), &configuration, known).await;
        let errors = self.main_errors(log.as_ref().ok(), known, cluster.as_ref());
        let errors = errors.into_iter().map(|line| shorten(&configuration.secrets.mask(line), MAX_MAIN_ERROR));
        let main_error = errors.reduce(|all, next| format!("{all}; {next}"));

        let mut document = Document::new(&self.title(), &configuration.secrets);
        for (section, lines) in host_sections.into_iter().chain(process_sections).chain(later_sections) {
            document.add(section, lines);
        }
        if self.has_configuration() {
            document.add(Section::Configuration, Ok(configuration.lines));
        }
        if let Some(cluster) = cluster {
            document.add(Section::Node, cluster.node);
            document.add(Section::Pods, cluster.pods.lines);
            document.add(Section::Datastore, cluster.datastore);
            add_log(&mut document, Section::Containerd, cluster.containerd, self.workload_name());
        }
        document.add(Section::Status, findings.map(|findings| findings.status()));
        add_log(&mut document, Section::Kernel, kernel, Some("Killed process"));

        // The log comes last, because it gets all the space that is left.
        let most = if self.workload.is_some() { WORKLOAD_LOG_BYTES } else { usize::MAX };
        document
            .add_excerpt(Section::Log, |secrets, left| Ok(log?.excerpt(secrets, left.min(most), self.workload_name())));
        Evidence { text: document.into_text(), main_error }
    }

    fn title(&self) -> String {
        let workload = self.workload.map(|key| format!("workload {key} of ")).unwrap_or_default();
        let kind = self.policy.kind.as_str();
        format!("{workload}{} ({kind}, {}) on node {}", self.name, self.policy.unit, self.settings.node)
    }

    fn workload_name(&self) -> Option<&str> {
        Some(self.workload?.rsplit_once('/')?.1)
    }

    fn cli_program(&self) -> Option<String> {
        let SubjectKind::Wrapper(persona) = &self.policy.kind else { return None };
        self.settings.personas.get(persona)?.command.first().cloned()
    }

    fn has_configuration(&self) -> bool {
        self.on_systemd && matches!(self.policy.kind, SubjectKind::K3s | SubjectKind::Unit)
    }

    async fn configuration(&self) -> Configuration {
        if !self.has_configuration() {
            return Configuration::default();
        }

        let unit = self.policy.unit.clone();
        let data = self.k3s.map(|k3s| k3s.data().to_owned());
        let read = blocking(&self.policy.unit, move || Ok(Configuration::read(root(), &unit, data.as_deref()))).await;
        let mut configuration =
            read.unwrap_or_else(|why| Configuration { lines: or_reason(Err(why)), ..Configuration::default() });

        // The data directory may be on another disk, which must not take the configuration with it if it hangs.
        if let Some(files) = self.k3s.map(|k3s| configuration.token_files(root(), k3s.data())) {
            for token in blocking("tokens", move || Ok(read_tokens(&files))).await.unwrap_or_default() {
                configuration.secrets.learn("token", &token);
            }
        }
        configuration
    }

    async fn host_sections(&self) -> [(Section, Lines); 4] {
        let (disks, memory, time, network) = tokio::join!(
            disks::read(),
            blocking("memory", || host::memory(root())),
            host::time(self.on_systemd),
            blocking("network", || network::read(root()))
        );
        [(Section::Disks, disks), (Section::Memory, memory), (Section::Clock, Ok(time)), (Section::Network, network)]
    }

    async fn process_sections(&self) -> Vec<(Section, Lines)> {
        let mut sections = Vec::new();
        if let SubjectKind::Wrapper(persona) = &self.policy.kind {
            let errors = committee::cli_errors(self.settings.paths.clone(), persona.clone(), self.policy.uid).await;
            sections.push((Section::CliErrors, errors));
        }
        if self.on_systemd {
            let is_persona = matches!(self.policy.kind, SubjectKind::Wrapper(_));
            sections.push((Section::Unit, unit::read(&self.policy.unit, is_persona).await));
        }
        sections
    }

    /// The sections that depend on the files, ports and version that the log names.
    async fn sections_from_errors(
        &self,
        log: Option<&Log>,
        configuration: &Configuration,
        findings: Option<&Findings>,
    ) -> [(Section, Lines); 3] {
        let mut inputs = configuration.files.clone();
        let cli = self.cli_program().zip(self.policy.uid);
        let named = log.map(|log| changes::named_paths(log, &configuration.secrets)).unwrap_or_default();
        let errors = log.into_iter().flat_map(Log::errors).take(ERRORS_WITH_PORTS).collect::<Vec<_>>().join(" ");
        let data = self.k3s.map(|k3s| k3s.data().to_owned());
        let read_files = move || {
            inputs.extend(cli.iter().flat_map(|(program, uid)| changes::of_persona(program, *uid)));
            Ok(changes::read(root(), inputs, &named, data.as_deref()))
        };
        let files_of_subject = format!("files of {}", self.name);

        let (files, ports, versions) = tokio::join!(
            blocking(&files_of_subject, read_files),
            blocking("ports", move || ports::read(root(), &errors)),
            blocking("versions", || host::versions(root()))
        );

        let changes = findings.into_iter().flat_map(Findings::changes).chain(or_reason(files)).collect();
        let k3s_version = log.and_then(Log::k3s_version).map(|version| format!("k3s {version}"));
        let versions = k3s_version.into_iter().chain(or_reason(versions)).collect();
        [(Section::Changes, Ok(changes)), (Section::Ports, ports), (Section::Versions, Ok(versions))]
    }

    async fn log(&self, configuration: &Configuration, from_ms: Option<u64>) -> Result<Log, String> {
        if !self.on_systemd {
            return Err(NO_JOURNAL.to_owned());
        }

        let journal = journal::of_fault(self.policy, from_ms);
        let Some(path) = self.k3s.and(configuration.value("log")).map(PathBuf::from) else {
            return Ok(Log::new(&journal.await?, from_ms));
        };

        let (journal, file) = tokio::join!(journal, blocking("k3s's log file", move || input::tail(&path)));
        let file = file.unwrap_or_else(|why| format!("k3s's log file cannot be read: {why}").into_bytes());
        let mut entries = journal.unwrap_or_default();
        entries.extend(input::parse(&file));
        Ok(Log::new(&entries, from_ms))
    }

    async fn kernel_log(&self, from_ms: Option<u64>) -> Result<Log, String> {
        if self.on_systemd { Ok(Log::new(&journal::kernel().await?, from_ms)) } else { Err(NO_JOURNAL.to_owned()) }
    }

    async fn cluster(&self, configuration: &Configuration) -> Option<Cluster> {
        Some(Cluster::read(self.k3s?, &self.policy.unit, configuration, self.namespaces, self.workload).await)
    }

    /// The lines that tell this fault from others. The last one alone is often as generic as "startup failed".
    fn main_errors<'b>(
        &self,
        log: Option<&'b Log>,
        findings: Option<&'b Findings>,
        cluster: Option<&'b Cluster>,
    ) -> Vec<&'b str> {
        if self.workload.is_some() {
            return cluster.and_then(|cluster| cluster.pods.symptom.as_deref()).into_iter().collect();
        }

        let is_running = findings.is_some_and(|findings| findings.is_running);
        let recent_ms = zeta_bft_host::clock::unix_ms().saturating_sub(CRASH_LOOP_MS);
        let fault_ms = findings.and_then(|findings| findings.since_ms).unwrap_or(0).saturating_sub(EXIT_NOTICED_MS);
        let exited_after_ms = is_running.then_some(recent_ms.max(fault_ms));
        let mut errors = log.map(|log| log.exit_errors(exited_after_ms)).unwrap_or_default();
        // The errors before k3s's fatal one differ from run to run.
        errors.truncate(if self.k3s.is_some() { 1 } else { MAIN_ERRORS });

        if errors.iter().any(|error| error.contains("containerd")) {
            errors.extend(cluster.and_then(|cluster| cluster.containerd.as_ref().ok()?.errors().next()));
        }
        if let Some(Findings { report, .. }) = findings.filter(|_| errors.is_empty()) {
            errors.extend(self.k3s.and(report.samples.first()).map(|sample| sample.row.as_str()));
            errors.extend(report.response.evidence.error_line.as_deref());
        }
        errors
    }
}

fn root() -> &'static Path {
    Path::new("/")
}

fn add_log(document: &mut Document<'_>, section: Section, log: Result<Log, String>, focus: Option<&str>) {
    document.add_excerpt(section, |secrets, budget| Ok(log?.excerpt(secrets, budget, focus)));
}
