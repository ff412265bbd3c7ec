//! Fuzzes the agent's parser for the collector's file.

use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::{BootId, SubjectName, Timestamp};
use zeta_bft_host::polled::PolledFileError;
use zeta_bft_k3s::collector::report::{CollectedFile, FRESH, ReportRejection};

/// The fixed boot ID that the fuzz targets use.
pub(crate) const BOOT: BootId = BootId([1; 16]);
pub(crate) const NOW: Timestamp = Timestamp::from_nanos(1_000_000_000_000);

pub(crate) fn collector(data: &[u8]) {
    let subject = SubjectName::new("k3s").expect("a subject");
    let collector = CollectedFile::new(PathBuf::from("/run/k3s.json"), subject);
    let read = |now, boot| collector.understood(data, || Ok(boot), now);
    let facts = match read(NOW, BOOT) {
        Ok(facts) => facts,
        Err(disbelief) => {
            assert!(!disbelief.to_string().is_empty());
            return;
        }
    };
    assert!(facts.fatal.as_ref().is_none_or(|fatal| fatal.line.len() <= 1024));
    assert_eq!(read(NOW, BOOT).ok(), Some(facts), "parsing is deterministic");
    let later = NOW + FRESH + FRESH + Duration::from_nanos(1);
    assert!(matches!(read(later, BOOT), Err(ReportRejection::File(PolledFileError::Stale { .. }))), "the facts expire");
    assert!(matches!(read(NOW, BootId([2; 16])), Err(ReportRejection::OtherBoot)));
}
