//! Reads the collector's report and the probes' credential, on the observer's thread for files.

use super::FactSource;
use super::tls::{IdentityLoader, TlsIdentity};
use crate::collector::files::K3sFileChecker;
use crate::collector::report::network::HostNetwork;
use crate::collector::report::{CollectedFile, ReportRejection, RootFacts};
use std::collections::BTreeMap;
use std::sync::Arc;
use zeta_bft_host::clock;
use zeta_bft_host::polled::PolledFileError;

pub(super) struct DiskFacts {
    pub root: RootFacts,
    pub identity: Result<Arc<TlsIdentity>, String>,
    pub unreadable: BTreeMap<FactSource, String>,
}

/// Reads those inputs to a sample that come from files. This can block.
pub(super) struct SampleFileReader {
    pub collector: Option<CollectedFile>,
    pub files: K3sFileChecker,
    pub identity_loader: IdentityLoader,
}

impl SampleFileReader {
    /// Reads the collector's report or, without a valid one, what this process can read itself.
    pub(super) fn read(&mut self) -> DiskFacts {
        let report = self.collector.as_ref().map(|file| (file, file.believed(clock::now())));
        let (root, unreadable) = match report {
            Some((_, Ok(mut root))) => {
                if let Some(fingerprint) = &mut root.details.fingerprint {
                    fingerprint.host.network = HostNetwork::read();
                }
                let unreadable = unreadable_for_collector(&root);
                (root, unreadable)
            }
            Some((file, Err(error))) => {
                let why = file.rejection_message(&error);
                let mut files = self.files.look();
                files.unseen.insert(0, why.clone());
                // The warden itself reports a collector that does not run.
                let unreadable = if matches!(error, ReportRejection::File(PolledFileError::Missing)) {
                    BTreeMap::new()
                } else {
                    BTreeMap::from([(FactSource::Report, why)])
                };
                (RootFacts { files, ..RootFacts::default() }, unreadable)
            }
            None => (RootFacts { files: self.files.look(), ..RootFacts::default() }, BTreeMap::new()),
        };
        DiskFacts { root, identity: self.identity_loader.refresh(), unreadable }
    }
}

/// The sources that the collector could not read, each with its error.
fn unreadable_for_collector(root: &RootFacts) -> BTreeMap<FactSource, String> {
    let details = &root.details;
    // The collector adds the journal's error last.
    let log = if root.journal { details.log_error.clone() } else { root.files.unseen.last().cloned() };
    // Every read of the files that finishes gives a fingerprint.
    let files = details.fingerprint.is_none().then(|| "the collector's reads timed out; check the disk".to_owned());

    [(FactSource::Log, log), (FactSource::Files, files)]
        .into_iter()
        .filter_map(|(source, why)| Some((source, why?)))
        .collect()
}
