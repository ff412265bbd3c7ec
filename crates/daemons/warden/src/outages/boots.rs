//! Adds each reboot to the record, and tells whether the shutdown before it was clean.
//!
//! A marker file holds the boot ID while the warden runs, so a marker from another boot shows an unclean shutdown.
//! Removing the marker needs no free space, so a full disk is not mistaken for an unclean shutdown.

use std::path::PathBuf;
use tracing::warn;
use zeta_bft_core::protocol::types::BootId;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::Boot;
use zeta_bft_outages::{OutageRecord, UptimeState};
use zeta_bft_published::outages::stored_file;

/// The marker file, which is removed on drop.
pub(super) struct RunningMarker(PathBuf);

/// Continues an earlier warden's `record` in the present boot, which began at `booted_ms`. Adds the boot to the record
/// if it is new, and writes the marker file. A marker that another boot left behind shows an unclean shutdown.
pub(super) fn enter_boot(
    paths: &Paths,
    record: &mut OutageRecord,
    boot: BootId,
    booted_ms: u64,
    now_ms: u64,
) -> RunningMarker {
    let marker_path = paths.journal().with_file_name("running");
    let id = boot.to_string();
    let is_unclean = files::read_text(&marker_path, 64).is_ok_and(|marker_boot_id| marker_boot_id != id);
    let last_seen_ms = Some(record.alive_ms).filter(|alive_ms| *alive_ms > 0);

    let is_other_boot = match record.boot_id.replace(id.clone()) {
        Some(earlier) => earlier != id,
        // Release 0.7.0 stored no boot ID.
        None => last_seen_ms.is_some_and(|last_seen_ms| last_seen_ms < booted_ms),
    };
    if is_other_boot {
        record.restart_waits();
    }
    if (is_other_boot || is_unclean) && record.present_boot().is_none() {
        let was_closed = record.subjects.values().all(|subject| subject.state == UptimeState::Unseen);
        let is_gap_exact = was_closed && !is_unclean;
        let noticed_after_ms = now_ms.saturating_sub(booted_ms);
        record.boots.push(Boot {
            id: id.clone(),
            at_ms: booted_ms,
            last_seen_ms,
            is_unclean,
            is_gap_exact,
            noticed_after_ms,
        });

        // Store it before the old marker is replaced. The record's writer retries and logs a failure.
        let _ = stored_file(paths).write(record);
    }

    if let Err(error) = files::replace(&marker_path, id.as_bytes(), 0o600) {
        warn!(path = %marker_path.display(), %error, "cannot write the marker; an unclean shutdown may go unnoticed");
    }
    RunningMarker(marker_path)
}

impl Drop for RunningMarker {
    fn drop(&mut self) {
        if let Err(error) = files::remove(&self.0) {
            warn!(path = %self.0.display(), %error, "cannot remove the marker; a reboot will look unclean");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_outages::SubjectHistory;

    const BOOTED_MS: u64 = 9000;

    struct Case {
        name: &'static str,
        /// Whether the first warden stopped, and so removed its marker.
        has_stopped: bool,
        edit: fn(&mut OutageRecord),
        next_boot: u8,
        /// The gap, `is_unclean` and `is_gap_exact` of the one boot that is listed.
        listed: Option<(Option<u64>, bool, bool)>,
    }

    /// Leaves the record as the warden stores it while it runs.
    fn leave_open(record: &mut OutageRecord) {
        record.subjects.insert("shop".into(), SubjectHistory { state: UptimeState::Up, ..SubjectHistory::default() });
    }

    fn lose(record: &mut OutageRecord) {
        *record = OutageRecord::default();
    }

    fn as_released(record: &mut OutageRecord) {
        leave_open(record);
        record.boot_id = None;
    }

    fn as_released_in_this_boot(record: &mut OutageRecord) {
        as_released(record);
        record.alive_ms = BOOTED_MS + 1;
    }

    #[test]
    fn each_reboot_is_listed_once_and_is_unclean_only_if_the_warden_still_ran() {
        let case = |name, has_stopped, edit, next_boot, listed| Case { name, has_stopped, edit, next_boot, listed };
        let closed: fn(&mut OutageRecord) = |_| {};

        for Case { name, has_stopped, edit, next_boot, listed } in [
            case("a stop of the warden", true, closed, 1, None),
            case("a crash of the warden", false, leave_open, 1, None),
            case("a reboot", true, closed, 2, Some((Some(7000), false, true))),
            case("a reboot with a full disk", true, leave_open, 2, Some((Some(7000), false, false))),
            case("a power cut", false, leave_open, 2, Some((Some(7000), true, false))),
            case("a power cut that damaged the record", false, lose, 2, Some((None, true, false))),
            case("an upgrade", true, as_released_in_this_boot, 1, None),
            case("an upgrade with a reboot", true, as_released, 2, Some((Some(7000), false, false))),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let paths = Paths::below(directory.path());
            std::fs::create_dir_all(paths.journal().parent().unwrap()).unwrap();

            let mut record = OutageRecord::default();
            let marker = enter_boot(&paths, &mut record, BootId([1; 16]), 1000, 1000);
            if has_stopped {
                drop(marker);
            } else {
                std::mem::forget(marker);
            }
            record.alive_ms = 2000;
            edit(&mut record);

            // The next warden crashes, and a third one starts.
            for now_ms in [BOOTED_MS + 300, BOOTED_MS + 600] {
                std::mem::forget(enter_boot(&paths, &mut record, BootId([next_boot; 16]), BOOTED_MS, now_ms));
            }

            let boots: Vec<_> = record.boots.iter().map(|it| (it.gap_ms(), it.is_unclean, it.is_gap_exact)).collect();
            assert_eq!(boots, Vec::from_iter(listed), "{name}");
            assert!(record.boots.iter().all(|boot| boot.noticed_after_ms == 300), "{name}");
            assert_eq!(
                zeta_bft_published::outages::read_stored(&paths).unwrap_or_default().boots,
                record.boots,
                "{name}"
            );
        }
    }
}
