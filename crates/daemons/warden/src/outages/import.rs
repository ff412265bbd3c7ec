//! Moves into the record of outages what releases up to 0.9.0 kept of them in `pages.json`: the start of each outage
//! that has an open page, and the waits for a page that had begun.

use serde::Deserialize;
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::types::{BootId, Timestamp};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::{ClockReading, OutageRecord, PastSpell, RecordedOutage, Spell};
use zeta_bft_status::outage::OutageHeadline;

const MAX_BYTES: u64 = 32 * 1024 * 1024;

#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedPages {
    alerts: Vec<SavedAlert>,
    memory: Vec<SavedGroup>,
    boot: Option<String>,
}

#[derive(Deserialize)]
struct SavedAlert {
    topic: Topic,
    started_ms: u64,
    outage: Option<OutageHeadline>,
    #[serde(default)]
    is_only_noticed: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedGroup {
    group: SavedKey,
    since_ms: Option<u64>,
    is_only_noticed: bool,
    was_only_unseen: bool,
    waiting_since_ms: Option<u64>,
    spells: Vec<SavedSpell>,
}

#[derive(Default, Deserialize)]
struct SavedKey {
    subject: Option<String>,
}

#[derive(Deserialize)]
struct SavedSpell {
    began_ms: u64,
    ended_ms: u64,
}

/// Adds the saved pages' outages and waits to `record`. The pager reports a file that cannot be read.
pub(super) fn import_pages(record: &mut OutageRecord, paths: &Paths, boot: BootId, now: ClockReading) {
    let read = |directory: &std::path::Path| files::read_regular(&directory.join("warden/pages.json"), MAX_BYTES).ok();
    let bytes = read(paths.run()).or_else(|| read(paths.state())).unwrap_or_default();
    let saved: SavedPages = serde_json::from_slice(&bytes).unwrap_or_default();

    for alert in saved.alerts.iter().rev() {
        let Some(name) = alert.topic.outage_subject() else { continue };
        let Some(start_ms) = alert.outage.as_ref().map_or(Some(alert.started_ms), |outage| outage.since_ms) else {
            continue;
        };
        let history = record.subjects.entry(name.to_owned()).or_default();
        if history.outages.last().is_none_or(|last| last.end.is_some_and(|end| end.at_ms < start_ms)) {
            let is_only_noticed = alert.is_only_noticed;
            history.outages.push(RecordedOutage {
                start_ms,
                is_only_noticed,
                paged: true,
                ..RecordedOutage::default()
            });
            history.is_in_outage = true;
        }
    }

    if saved.boot != Some(boot.to_string()) {
        return;
    }
    let boot_time =
        |unix_ms: u64| Timestamp::from_nanos(unix_ms.saturating_sub(now.booted_ms()).saturating_mul(1_000_000));
    for SavedGroup { group, since_ms, is_only_noticed, was_only_unseen, waiting_since_ms, spells } in saved.memory {
        let Some(name) = group.subject else { continue };
        let past = |spell: SavedSpell| PastSpell {
            began: boot_time(spell.began_ms),
            ended: boot_time(spell.ended_ms),
            fault: None,
        };
        let present = |start_ms| {
            let began = boot_time(waiting_since_ms.unwrap_or(start_ms));
            Spell { began, start_ms, is_only_noticed, was_only_unseen, ..Spell::default() }
        };

        let history = record.subjects.entry(name).or_default();
        history.spells.present = since_ms.map(present);
        history.spells.past = spells.into_iter().map(past).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn the_open_outages_and_the_waits_of_each_release_are_imported() {
        let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/released");
        let files =
            std::fs::read_dir(releases).unwrap().flatten().flat_map(|release| release.path().join("files").read_dir());
        let mut imported = [0; 3];

        for file in files.flatten().flatten().filter(|file| file.file_name().to_string_lossy().starts_with("pages")) {
            let mut saved: Value = serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap();
            saved["boot"] = BootId([1; 16]).to_string().into();
            let directory = tempfile::tempdir().unwrap();
            let paths = Paths::below(directory.path());
            std::fs::create_dir_all(paths.state().join("warden")).unwrap();
            std::fs::write(paths.state().join("warden/pages.json"), saved.to_string()).unwrap();

            let mut record = OutageRecord::default();
            import_pages(&mut record, &paths, BootId([1; 16]), ClockReading::default());
            let list = |value: &Value| value.as_array().cloned().unwrap_or_default();

            for alert in list(&saved["alerts"]).iter().filter(|alert| alert["outage"]["since_ms"].is_u64()) {
                assert!(record.subjects[alert["topic"]["subject"].as_str().unwrap()].is_in_outage, "{alert}");
                imported[0] += 1;
            }
            for group in list(&saved["memory"]) {
                let Some(name) = group["group"]["subject"].as_str() else { continue };
                let spells = &record.subjects[name].spells;
                assert_eq!(spells.present.map(|spell| spell.start_ms), group["since_ms"].as_u64(), "{group}");
                assert_eq!(spells.present.is_some_and(|spell| spell.was_only_unseen), group["was_only_unseen"] == true);
                assert_eq!(spells.past.len(), list(&group["spells"]).len(), "{group}");
                imported[1] += usize::from(spells.present.is_some());
                imported[2] += spells.past.len();
            }
        }
        assert!(!imported.contains(&0), "{imported:?}");
    }
}
