use super::*;
use crate::advice::changes::ChangeSummary;
use crate::collector::etcd_files::EtcdMembership;
use crate::decision::classify::tests::bench::{silent, unit, well};
use crate::diagnose::{AssumedState, DiagnosisScenario, diagnose, input};
use crate::settings::NodeRole;
use crate::settings::discovery::EtcdOptions;
use crate::settings::rules::RuleAction;
use crate::settings::rules::words::UnitWord;
use serde_json::json;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/k3s/etcd");

fn recorded(name: &str) -> String {
    std::fs::read_to_string(format!("{RECORDED}/{name}")).unwrap()
}

/// Diagnoses `log`, and checks that the collector would find the same fatal line in systemd's journal.
fn found(state: AssumedState, log: &str) -> Finding {
    let entry = |line| {
        let entry = json!({
            "MESSAGE": line, "_PID": "7", "_SYSTEMD_UNIT": "k3s.service", "__MONOTONIC_TIMESTAMP": "1",
            "_SYSTEMD_INVOCATION_ID": "01".repeat(16),
        });
        entry.to_string() + "\n"
    };
    let journal: String = log.lines().rev().map(entry).collect();
    let live = crate::log::fatal::last_fatal(journal.as_bytes(), "k3s.service", None).unwrap();

    let runs = input::read_saved_log(log.as_bytes()).unwrap().runs;
    assert_eq!(live.map(|fatal| fatal.line), runs[0].fatal);
    diagnose(&K3sConfig::new(NodeRole::Server), state, &runs)
}

/// Constructs k3s's log from etcd's: k3s has other module paths, and itself logs an error that etcd returns.
fn as_k3s(log: &str) -> String {
    let convert = |line: &str| match serde_json::from_str::<serde_json::Value>(line) {
        Ok(record) if record["msg"] == "discovery failed" => {
            let error = record["error"].as_str().unwrap();
            format!("time=\"x\" level=fatal msg=\"Failed to reconcile with temporary etcd: {error}\"\n")
        }
        _ => line.replace("etcd/server/", "etcd/server/v3/").replace("etcd/raft", "etcd/raft/v3") + "\n",
    };
    log.lines().map(convert).collect()
}

#[test]
fn every_recorded_corruption_is_recognised_and_gets_no_rollback_or_blind_restore() {
    let files = std::fs::read_dir(RECORDED).unwrap().map(|entry| entry.unwrap().path());
    let logs: Vec<_> = files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect();
    assert_eq!(logs.len(), 11);

    for path in logs {
        let log = std::fs::read_to_string(&path).unwrap();
        let inferred = DiagnosisScenario::infer(None, None, &input::read_saved_log(log.as_bytes()).unwrap()).state;
        for finding in [found(inferred, &log), found(AssumedState::Failed, &as_k3s(&log))] {
            assert_eq!(
                (&*finding.row, finding.act),
                (ETCD_DAMAGED_RULE, RuleAction::CopyAside),
                "{}: {finding}",
                path.display()
            );
            assert!(!finding.says.contains("version") && !finding.says.contains("restore"), "{finding}");

            let upgrade = ChangeSummary { what: String::new(), way_back: "Reinstall".into(), has_new_binary: true };
            assert!(!upgrade.discount_unrelated_upgrades(&finding.row).way_back.contains("Reinstall"));
        }
    }
}

#[test]
fn a_panic_counts_as_damage_by_where_it_happened_and_by_its_error() {
    let truncated = recorded("db-truncated.log");
    let unopened = recorded("db-header-zeroed.log");
    for (log, from, to, is_damaged) in [
        (&truncated, "fatal error: fault", "panic: words that no rule knows", true),
        (&truncated, "fatal error: fault", "fatal error: runtime: out of memory", false),
        (&truncated, "fatal error: fault", "panic: invalid memory address or nil pointer dereference", false),
        (&truncated, "go.etcd.io/bbolt/internal/common", "k8s.io/apiserver/pkg/storage", false),
        (&truncated, "go.etcd.io/etcd/server/mvcc", "github.com/containerd/containerd", false),
        (&unopened, "invalid database", "version mismatch", true),
        (&unopened, "invalid database", "permission denied", false),
        (&unopened, "invalid database", "cannot allocate memory", false),
        (&unopened, "invalid database", "no space left on device", false),
    ] {
        let finding = found(AssumedState::CrashLoop, &log.replace(from, to));
        assert_eq!(finding.row == ETCD_DAMAGED_RULE, is_damaged, "{to}: {finding}");
    }
}

/// The advice for a constructed data directory with these files below `server/db`.
fn advice(files: &[(&str, &str)], options: &EtcdOptions) -> String {
    let data = tempfile::tempdir().unwrap();
    for (name, content) in [("etcd/member/snap/db", ""), (WAL, "")].iter().chain(files) {
        let path = data.path().join("server/db").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    let mut finding = found(AssumedState::Failed, "panic: walpb: crc mismatch");
    advise_on_damaged_etcd(&mut finding, &EtcdSurvey::new(data.path(), options, EtcdMembership::read(data.path())));
    finding.says.replace(data.path().to_str().unwrap(), "DATA")
}

const WAL: &str = "etcd/member/wal/0.wal";
const OWN: (&str, &str) = (WAL, r#"{"id":1,"peerURLs":["https://192.0.2.1:2380"]}"#);
const SNAPSHOT: (&str, &str) = ("snapshots/etcd-snapshot-node-1-1767225600", "x");

#[test]
fn a_sole_server_is_told_its_newest_complete_snapshot_and_what_a_restore_loses() {
    let files = [
        OWN,
        SNAPSHOT,
        ("snapshots/on-demand-node-1-1767225000.zip", "older"),
        ("snapshots/etcd-snapshot-node-1-1767229000", ""),
        ("snapshots/etcd-snapshot-node-1-1767229999.part", "x"),
    ];
    let says = advice(&files, &EtcdOptions { uses_s3: true, ..EtcdOptions::default() });

    assert!(says.contains("loses every change to the cluster since 2026-01-01T00:00:00Z"), "{says}");
    assert!(says.contains(&format!("-path=DATA/server/db/{} --data-dir=DATA --etcd-s3=false`", SNAPSHOT.0)), "{says}");
    assert!(advice(&[OWN], &EtcdOptions::default()).contains("No snapshot was found in DATA/server/db/snapshots"));
}

#[test]
fn a_compressed_snapshot_is_unpacked_before_the_restore() {
    let says = advice(&[OWN, ("snapshots/on-demand-node-1-1767225000.zip", "x")], &EtcdOptions::default());

    let unzip =
        "unzip -p DATA/server/db/snapshots/on-demand-node-1-1767225000.zip >/root/etcd-snapshot.db && k3s server";
    assert!(says.contains(unzip) && says.contains("-path=/root/etcd-snapshot.db "), "{says}");
}

#[test]
fn no_restore_is_advised_if_there_may_be_another_member() {
    let across_chunks = "\0".repeat(256 * 1024 - 20) + r#"{\"peerURLs\":[\"https://[2001:db8::2]:2380\"]}"#;
    let peer = ("etcd/member/snap/1.snap", across_chunks.as_str());

    assert_eq!(advice(&[OWN, peer, SNAPSHOT], &EtcdOptions::default()), REJOIN_ADVICE);
    assert_eq!(advice(&[OWN, SNAPSHOT], &EtcdOptions { joins: true, ..EtcdOptions::default() }), REJOIN_ADVICE);
    assert!(!advice(&[SNAPSHOT], &EtcdOptions::default()).contains("restore"));
}

#[test]
fn the_advice_outlasts_the_stop_of_k3s_but_not_its_recovery() {
    let mut adviser = DamageAdviser::new(&K3sConfig::new(NodeRole::Server));
    let mut shown = |mut finding: Finding, sample: &Sample, word| {
        adviser.add_advice(&mut finding, sample, &unit(word));
        finding.says
    };
    let down = Sample { age: None, etcd: Some(EtcdSurvey::Shared), ..silent() };
    let mut stopped = Finding::unknown();
    stopped.class = Some(FaultClass::Operator);

    assert_eq!(
        shown(found(AssumedState::Failed, "panic: walpb: crc mismatch"), &down, UnitWord::Failed),
        REJOIN_ADVICE
    );
    assert_eq!(shown(stopped.clone(), &down, UnitWord::Stopped), REJOIN_ADVICE);

    shown(Finding::unknown(), &well(), UnitWord::Active);
    assert_eq!(shown(stopped.clone(), &down, UnitWord::Stopped), stopped.says);
}

#[test]
fn an_external_datastore_is_a_suspect_unless_another_cause_is_known() {
    for (line, is_suspect) in [
        ("FATA[0001] apiserver exited: context deadline exceeded", true),
        ("FATA[0001] leaderelection lost", true),
        ("FATA[0001] flag provided but not defined: -x", false),
    ] {
        let mut finding = found(AssumedState::CrashLoop, line);
        let symptom = crate::decision::causes::first_sentence(&finding.says).to_owned();
        suspect_external_datastore(&mut finding, &silent(), "db:2379");

        assert!(finding.says.starts_with(&symptom), "{finding}");
        assert_eq!(finding.says.contains("external datastore at db:2379"), is_suspect, "{finding}");
    }
    assert!(DATASTORE_SUSPECT_RULES.iter().all(|name| RuleTable::built_in().row(name).is_some()));
}
