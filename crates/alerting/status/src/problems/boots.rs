//! Reports a boot that followed a crash or a power cut. The heartbeat's monitor does not notice a short gap.

use super::{Problem, Severity};
use std::time::Duration;
use zeta_bft_alerter::rules::DAY;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_outages::Boot;
use zeta_bft_outages::OutageRecord;
use zeta_bft_settings::duration::human_duration;

/// How long the boot is listed, from the warden's first start in it. The node stays healthy meanwhile.
const LISTED_FOR: Duration = Duration::from_hours(1);

/// Such as `the node booted without a clean shutdown, after a gap of at most 47 min`.
pub fn boot_text(boot: &Boot) -> String {
    let how = if boot.is_unclean { " without a clean shutdown," } else { "" };
    let gap = match boot.gap_ms() {
        None => "unknown length".to_owned(),
        Some(gap_ms) if boot.is_gap_exact => human_duration(Duration::from_millis(gap_ms)),
        // `human_duration` rounds down, to seconds or minutes.
        Some(gap_ms @ ..120_000) => {
            format!("at most {}", human_duration(Duration::from_secs(gap_ms.div_ceil(1000))))
        }
        Some(gap_ms) => format!("at most {}", human_duration(Duration::from_mins(gap_ms.div_ceil(60_000)))),
    };
    format!("the node booted{how} after a gap of {gap}")
}

/// The notice about the latest unclean boot, until [`LISTED_FOR`] has passed.
pub fn unclean_boot_problem(record: &OutageRecord, now: Timestamp) -> Option<Problem> {
    let (later_boots, boot) = record.boots.iter().rev().enumerate().find(|(_, boot)| boot.is_unclean)?;
    // `now` counts from the present boot, which may be a later, clean one.
    let between_boots = Duration::from_millis(record.present_boot()?.at_ms.checked_sub(boot.at_ms)?);
    let listed_until = Timestamp::ZERO + Duration::from_millis(boot.noticed_after_ms) + LISTED_FOR;
    if now + between_boots >= listed_until {
        return None;
    }

    let is_of_last_day = |other: &Boot| Duration::from_millis(boot.at_ms.abs_diff(other.at_ms)) < DAY;
    let times = match record.boots.iter().filter(|other| other.is_unclean && is_of_last_day(other)).count() {
        1 => String::new(),
        count => format!(" ({count} times in 24 h)"),
    };

    let text = format!("at {}, {}{times}", rfc3339_s(boot.at_ms / 1000), boot_text(boot));
    let log = format!("journalctl -b -{} -e", later_boots + 1);
    let next_step = format!("Look for the cause in `{log}`. A power cut or a hard reset leaves no line there.");
    let problem = Problem::new(Cause::UncleanBoot, Severity::Notice, text, next_step);
    Some(problem.with_start(Some(boot.at_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Each boot is given by its hour, and whether it was unclean. The last is the present one.
    fn record(boots: &[(u64, bool)]) -> OutageRecord {
        let boot = |&(hour, is_unclean): &(u64, bool)| Boot {
            id: hour.to_string(),
            at_ms: hour * HOUR_MS,
            last_seen_ms: Some(hour * HOUR_MS - 90_000),
            is_unclean,
            ..Boot::default()
        };

        let mut record = OutageRecord::default();
        record.boots = boots.iter().map(boot).collect();
        record.boot_id = record.boots.last().map(|boot| boot.id.clone());
        record
    }

    fn text(record: &OutageRecord, uptime_minutes: u64) -> Option<String> {
        unclean_boot_problem(record, Timestamp::ZERO + Duration::from_mins(uptime_minutes)).map(|problem| problem.text)
    }

    #[test]
    fn an_unclean_boot_is_listed_for_an_hour_after_the_warden_starts() {
        let mut record = record(&[(3, true)]);
        assert_eq!(
            text(&record, 59).unwrap(),
            "at 1970-01-01T03:00:00Z, the node booted without a clean shutdown, after a gap of at most 90 s"
        );
        assert_eq!(text(&record, 60), None);

        record.boots[0].noticed_after_ms = 2 * HOUR_MS;
        assert!(text(&record, 179).is_some() && text(&record, 180).is_none());
    }

    #[test]
    fn a_clean_reboot_does_not_shorten_that_hour() {
        let mut record = record(&[(3, true), (4, false)]);
        record.boots[1].at_ms = 3 * HOUR_MS + 180_000;

        assert!(text(&record, 56).unwrap().starts_with("at 1970-01-01T03:00:00Z"));
        assert_eq!(text(&record, 57), None);
        let next_step = unclean_boot_problem(&record, Timestamp::ZERO).unwrap().next_step.unwrap();
        assert!(next_step.contains("journalctl -b -2 -e"), "{next_step}");
    }

    #[test]
    fn a_clean_boot_is_not_listed() {
        assert_eq!(text(&record(&[]), 1), None);
        assert_eq!(text(&record(&[(3, true), (4, false)]), 1), None);
    }

    #[test]
    fn the_count_has_the_unclean_boots_of_the_last_day() {
        let text = text(&record(&[(1, true), (7, true), (9, false), (20, true), (30, true)]), 1).unwrap();
        assert!(text.ends_with("90 s (3 times in 24 h)"), "{text}");
    }

    #[test]
    fn a_gap_is_exact_an_upper_bound_or_unknown() {
        let boot = |last_seen_ms, is_unclean, is_gap_exact| {
            boot_text(&Boot { at_ms: 1_000_000, last_seen_ms, is_unclean, is_gap_exact, ..Boot::default() })
        };

        assert_eq!(boot(Some(970_000), false, true), "the node booted after a gap of 30 s");
        assert_eq!(boot(Some(970_500), false, false), "the node booted after a gap of at most 30 s");
        assert_eq!(
            boot(Some(810_000), true, false),
            "the node booted without a clean shutdown, after a gap of at most 4 min"
        );
        for last_seen_ms in [None, Some(1_000_001)] {
            assert_eq!(boot(last_seen_ms, false, true), "the node booted after a gap of unknown length");
        }
    }
}
