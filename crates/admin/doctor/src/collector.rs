//! Checks that the k3s collector (`zeta-bft-lookout.service`) publishes samples that agents accept.

use super::finding::ReportSection;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_host::polled::PolledFileError;
use zeta_bft_k3s::collector::report::{CollectedFile, ReportRejection};

const UNIT: &str = "zeta-bft-lookout.service";

/// The collector's sample file for each configured k3s.
pub(crate) fn report_files(settings: &Settings) -> Vec<(SubjectName, CollectedFile)> {
    let k3s = settings.k3s.keys();
    k3s.map(|name| (name.clone(), CollectedFile::new(settings.paths.lookout(name), name.clone()))).collect()
}

/// Reads each of the collector's k3s report files as an agent would. Adds a finding if a report is incomplete, or if an
/// agent would reject it.
pub fn check(reports: &[(SubjectName, CollectedFile)], now: Timestamp, section: &mut ReportSection) {
    // If no daemon is running, that has already been reported, so add no finding for the collector.
    if section.findings.iter().any(|finding| finding.id == "not-running") {
        return;
    }

    for (subject, report) in reports {
        let subject = subject.as_str();
        match report.believed(now) {
            Ok(sample) if sample.files.unseen.is_empty() => {}
            Ok(sample) => section.skipped("lookout-unseen", subject, sample.files.unseen.join("; ")),
            // A boot ID mismatch is inconclusive, because in a container `doctor` may see a different boot ID from the
            // collector's. Agents are sandboxed like the collector, so they may still accept the collector's report.
            Err(ReportRejection::OtherBoot) => {
                section.skipped("lookout-unread", subject, ReportRejection::OtherBoot.to_string())
            }
            Err(ReportRejection::File(PolledFileError::Unreadable(error)))
                if error.kind() == std::io::ErrorKind::PermissionDenied =>
            {
                section.skipped("lookout-unread", subject, "only root and the daemons can read the collector's report")
            }
            Err(rejection) => {
                let text = format!("{rejection}; agents cannot see k3s's error log or detect empty key files");
                let fix = format!("check `journalctl -u {UNIT}`, then run `systemctl restart {UNIT}`");
                match rejection {
                    ReportRejection::File(
                        PolledFileError::WrongOwner { .. } | PolledFileError::WritableByOthers { .. },
                    ) => {
                        let fix = "find out what changed the file (this takes root access); ".to_owned() + &fix;
                        section.error("lookout-forged", subject, text, fix);
                    }
                    _ => section.warning("lookout-silent", subject, text, fix),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::{CheckGroup, FindingLevel};
    use super::*;
    use std::time::Duration;
    use zeta_bft_host::clock;
    use zeta_bft_k3s::FileFacts;
    use zeta_bft_k3s::collector::report::{FRESH, RootFacts, publish, with_owner_for_tests};

    fn found(report: &CollectedFile, subject: &SubjectName, now: Timestamp) -> Vec<(&'static str, FindingLevel)> {
        let mut section = ReportSection::new(CheckGroup::Runtime);
        check(&[(subject.clone(), report.clone())], now, &mut section);
        section.findings.iter().map(|finding| (finding.id, finding.level)).collect()
    }

    #[test]
    fn a_missing_stale_or_forged_sample_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k3s.json");
        let subject = SubjectName::new("k3s").unwrap();
        let me = rustix::process::getuid().as_raw();
        let report = with_owner_for_tests(CollectedFile::new(path.clone(), subject.clone()), me);
        let now = clock::now();
        assert_eq!(found(&report, &subject, now), [("lookout-silent", FindingLevel::Warning)]);
        let publish_sample = |unseen: &[&str]| {
            let files = FileFacts { unseen: unseen.iter().map(ToString::to_string).collect(), ..FileFacts::default() };
            let facts = RootFacts { files, ..RootFacts::default() };
            publish(&path, &[], &subject, clock::boot_id().unwrap(), now, &facts).unwrap();
        };
        publish_sample(&[]);
        assert_eq!(found(&report, &subject, now), []);
        let late = now + FRESH + Duration::from_secs(1);
        assert_eq!(found(&report, &subject, late), [("lookout-silent", FindingLevel::Warning)]);
        assert_eq!(
            found(&with_owner_for_tests(report.clone(), me + 1), &subject, now),
            [("lookout-forged", FindingLevel::Error)]
        );
        let facts = RootFacts::default();
        publish(&path, &[], &subject, zeta_bft_core::protocol::types::BootId([1; 16]), now, &facts).unwrap();
        assert_eq!(found(&report, &subject, now), [("lookout-unread", FindingLevel::Skipped)]);
        publish_sample(&["/var/lib/kubelet: gone"]);
        assert_eq!(found(&report, &subject, now), [("lookout-unseen", FindingLevel::Skipped)]);
    }

    #[test]
    fn the_collector_is_not_checked_while_the_committee_is_stopped() {
        let mut section = ReportSection::new(CheckGroup::Runtime);
        section.error("not-running", "committee", "x", "y");
        let subject = SubjectName::new("k3s").unwrap();
        let report = CollectedFile::new("/nowhere/at/all".into(), subject.clone());
        check(&[(subject, report)], clock::now(), &mut section);
        assert_eq!(section.findings.len(), 1);
    }
}
