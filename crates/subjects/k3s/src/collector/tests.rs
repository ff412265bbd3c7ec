//! Tests the collector with a scripted `journalctl`.

use super::report::{CollectedFile, with_owner_for_tests};
use super::*;
use crate::settings::NodeRole;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::mpsc;

const RUN: InvocationId = InvocationId([1; 16]);
/// A generous time limit, which is reached only if something hangs.
const PATIENT: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(100);

fn me() -> u32 {
    rustix::process::getuid().as_raw()
}

struct Fixture {
    dir: tempfile::TempDir,
    watched: WatchedSubject,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = K3sSettings::new(NodeRole::Server);
        settings.agent_folder = dir.path().join("agent");
        settings.mounts = vec![dir.path().to_owned()];
        std::fs::create_dir(&settings.agent_folder).unwrap();
        let place = dir.path().join("k3s.json");
        let subject = SubjectName::new("k3s").unwrap();
        Self {
            dir,
            watched: WatchedSubject { readers: Vec::new(), subject, unit: "k3s.service".to_owned(), settings, place },
        }
    }

    fn watch(&self, files: FileCheck, journal: PathBuf, limit: Duration) -> SubjectCollector {
        let watch = SubjectCollector::new(
            self.watched.clone(),
            PodSettings::default(),
            clock::boot_id().unwrap(),
            files,
            JournalReader::with_program(journal),
        );
        SubjectCollector { check_timeout: limit, ..watch }
    }

    fn files(&self) -> FileCheck {
        let mut files = K3sFileChecker::new(&self.watched.settings);
        Box::new(move || files.look())
    }

    /// Writes a shell script that stands in for `journalctl`.
    fn journalctl(&self, lines: &str) -> PathBuf {
        let path = self.dir.path().join("journalctl");
        let write = |path: &Path| {
            std::fs::write(path, format!("#!/bin/sh\n{lines}\n"))?;
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
        };
        // Write to another name and rename, so that the script is not open for writing when it runs.
        let new = self.dir.path().join("new");
        write(&new).and_then(|()| std::fs::rename(&new, &path)).unwrap();
        path
    }

    fn said(&self, line: &str) -> PathBuf {
        let entry = entry(line);
        self.journalctl(&format!("cat <<'END'\n{entry}\nEND"))
    }

    fn read(&self) -> RootFacts {
        let lookout =
            with_owner_for_tests(CollectedFile::new(self.watched.place.clone(), self.watched.subject.clone()), me());
        lookout.believed(clock::now()).unwrap()
    }
}

/// A file check that blocks until the channel is signalled or closed.
fn hanging(release: mpsc::Receiver<()>) -> FileCheck {
    Box::new(move || {
        let _ = release.recv();
        FileFacts { empty_files: vec!["late.key".into()], ..FileFacts::default() }
    })
}

/// An entry of k3s' journal, as `journalctl` prints it.
fn entry(line: &str) -> serde_json::Value {
    serde_json::json!({
        "MESSAGE": line, "_SYSTEMD_UNIT": "k3s.service", "_SYSTEMD_INVOCATION_ID": RUN.to_string(),
        "_PID": "7", "__MONOTONIC_TIMESTAMP": "1000000",
    })
}

#[tokio::test]
async fn the_report_is_published_with_secrets_masked() {
    let fixture = Fixture::new();
    let key = fixture.watched.settings.agent_folder.join("client-kubelet.key");
    std::fs::write(&key, "").unwrap();
    let token = format!("K10{}::server:hunter2", "ab".repeat(32));
    let journal = fixture.said(&format!("time=\"x\" level=fatal msg=\"token {token} refused\""));
    let mut watch = fixture.watch(fixture.files(), journal, PATIENT);
    watch.poll(Some(RUN)).await;
    let first = fixture.read();
    assert_eq!((first.files.mounts.len(), first.files.empty_files.len()), (1, 0), "one check is not enough");
    assert_eq!(first.run, Some(SeenRun { invocation: RUN, goes_on: true }));
    let fatal = first.fatal.unwrap();
    assert_eq!((fatal.line.as_str(), fatal.run), ("time=\"x\" level=fatal msg=\"token [masked] refused\"", RUN));
    let text = std::fs::read_to_string(&fixture.watched.place).unwrap();
    assert!(!text.contains("hunter2") && !text.contains("abab"), "{text}");

    // An empty file is reported only on the second check, so reset the schedule to make that check due now. Poll as if
    // k3s had exited.
    watch.schedule = CheckSchedule::default();
    watch.poll(None).await;
    let second = fixture.read();
    assert_eq!(second.files.empty_files, [key]);
    assert_eq!(second.run, Some(SeenRun { invocation: RUN, goes_on: false }));
    assert!(second.files.unseen.is_empty(), "{:?}", second.files.unseen);
}

#[tokio::test]
async fn a_run_that_ended_between_two_checks_is_reported_with_its_fatal_line() {
    let fixture = Fixture::new();
    let systemd = serde_json::json!({ "INVOCATION_ID": RUN.to_string() });
    let k3s = entry("panic: no");
    let journal = fixture.journalctl(&format!("case \"$*\" in *_PID=1*) echo '{systemd}';; *) echo '{k3s}';; esac"));
    let mut watch = fixture.watch(fixture.files(), journal, PATIENT);
    watch.poll(Some(InvocationId([9; 16]))).await;
    watch.schedule = CheckSchedule::default();
    watch.poll(None).await;
    let read = fixture.read();
    assert_eq!(read.run, Some(SeenRun { invocation: RUN, goes_on: false }));
    assert_eq!(read.fatal.map(|fatal| (fatal.run, fatal.line)), Some((RUN, "panic: no".to_owned())));
    let details = watch.details.collect(None, None, PATIENT).await;
    assert_eq!((details.run, details.log.last_error.as_deref()), (Some(RUN.to_string()), Some("panic: no")));
}

#[tokio::test]
async fn a_hung_disk_is_reported_and_blocks_neither_the_journal_nor_the_next_check() {
    let fixture = Fixture::new();
    let (end, ended) = mpsc::channel();
    let mut watch = fixture.watch(hanging(ended), fixture.said("panic: no"), PATIENT);
    watch.check_timeout = SHORT;
    for _ in 0..2 {
        watch.schedule = CheckSchedule::default();
        watch.poll(Some(RUN)).await;
        let read = fixture.read();
        assert!(read.files.unseen[0].starts_with("reading files timed out"), "{:?}", read.files.unseen);
        assert!(read.files.empty_files.is_empty());
    }
    drop(end);
    watch.check_timeout = PATIENT;
    watch.schedule = CheckSchedule::default();
    watch.poll(Some(RUN)).await;
    assert_eq!(fixture.read().files.empty_files, [Path::new("late.key")]);
    assert_eq!(fixture.read().fatal.map(|fatal| fatal.line).as_deref(), Some("panic: no"));
}

#[tokio::test]
async fn a_broken_journalctl_is_reported_and_files_are_still_checked() {
    let fixture = Fixture::new();
    let hangs = fixture.journalctl("exec sleep 1000");
    let fails = "exit 3";
    let mut watch = fixture.watch(fixture.files(), hangs, PATIENT);
    watch.check_timeout = SHORT;
    watch.poll(Some(RUN)).await;
    let unseen = |why: &str| {
        let read = fixture.read();
        assert_eq!((read.fatal, read.run, read.journal, read.files.mounts.len()), (None, None, false, 1));
        assert!(read.files.unseen.iter().any(|line| line.contains(why)), "{:?}", read.files.unseen);
    };
    unseen("the journal of k3s.service: journalctl timed out after 100ms");

    watch.check_timeout = PATIENT;
    watch.journal = JournalReader::with_program(fixture.journalctl(fails));
    watch.schedule = CheckSchedule::default();
    watch.poll(Some(RUN)).await;
    unseen("journalctl failed with exit status: 3");
    watch.journal = JournalReader::with_program("/nowhere/at/all".into());
    watch.schedule = CheckSchedule::default();
    watch.poll(Some(RUN)).await;
    unseen("journalctl: No such file");
    watch.journal = JournalReader::with_program(fixture.said("panic: no"));
    watch.schedule = CheckSchedule::default();
    watch.poll(Some(RUN)).await;
    let read = fixture.read();
    assert!(read.fatal.is_some() && read.journal && read.files.unseen.is_empty());
}

#[tokio::test]
async fn the_journal_is_synced_before_it_is_queried() {
    let fixture = Fixture::new();
    let taken = fixture.dir.path().join("taken-in").display().to_string();
    let said = std::fs::read_to_string(fixture.said("panic: no")).unwrap();
    let late = format!("[ \"$1\" = --sync ] && exec touch {taken}\ntest -e {taken} || exit 0\n{said}");
    let mut journal = JournalReader::with_program(fixture.journalctl(&late));
    let found = journal.last_fatal("k3s.service", Some(RUN), PATIENT).await.unwrap();
    assert_eq!(found.map(|fatal| fatal.line).as_deref(), Some("panic: no"));
}

#[tokio::test]
async fn closing_journalctl_early_after_two_runs_is_not_an_error() {
    let fixture = Fixture::new();
    let entry = |run: u8| {
        serde_json::json!({
            "MESSAGE": "well", "_SYSTEMD_UNIT": "k3s.service", "_SYSTEMD_INVOCATION_ID": InvocationId([run; 16]).to_string(),
        })
    };
    let runs = format!("cat <<'END'\n{}\n{}\n{}\nEND\nexec yes", entry(3), entry(2), entry(1));
    let mut journal = JournalReader::with_program(fixture.journalctl(&format!("[ \"$1\" = --sync ] && exit\n{runs}")));
    assert_eq!(journal.last_fatal("k3s.service", Some(InvocationId([3; 16])), PATIENT).await, Ok(None));
}

#[tokio::test]
async fn a_new_query_waits_until_the_killed_one_has_exited() {
    let fixture = Fixture::new();
    let mut journal = JournalReader::with_program(fixture.journalctl("exec sleep 1000"));
    journal.last_fatal("k3s.service", None, SHORT).await.unwrap_err();
    fixture.said("panic: no");
    // The hung `journalctl` was killed at the timeout. New queries are refused until it has exited, so retry.
    let deadline = clock::deadline(PATIENT);
    let answer = loop {
        match journal.last_fatal("k3s.service", None, PATIENT).await {
            Err(why) if !clock::is_past(deadline) => assert!(why.contains("was killed"), "{why}"),
            answer => break answer,
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(answer.unwrap().unwrap().line, "panic: no");
}

#[tokio::test]
async fn an_endless_journal_is_read_only_up_to_its_fatal_line() {
    let fixture = Fixture::new();
    let mut journal =
        JournalReader::with_program(fixture.journalctl(&format!("while :; do echo '{}'; done", entry("panic: no"))));
    assert!(journal.last_fatal("k3s.service", None, PATIENT).await.unwrap().is_some());
}

/// Writes a unit file that runs `k3s server` with these arguments, and returns a watch on that unit.
fn node_with(fixture: &Fixture, arguments: &str) -> DetailsWatch {
    let units = fixture.dir.path().join("etc/systemd/system");
    std::fs::create_dir_all(&units).unwrap();
    std::fs::write(units.join("k3s.service"), format!("[Service]\nExecStart=/bin/k3s server {arguments}\n")).unwrap();
    DetailsWatch::new(
        fixture.dir.path().to_owned(),
        "k3s.service",
        fixture.dir.path().join("data"),
        &fixture.watched.place,
        PodSettings::default(),
    )
}

#[tokio::test]
async fn each_journal_entry_is_counted_once_and_only_for_its_run() {
    let fixture = Fixture::new();
    let mut watch = node_with(&fixture, "--token=hunter2");
    let newest_first = |count: u32| {
        let numbered = |number: u32| {
            let mut entry = entry("time=\"x\" level=info msg=\"Failed to connect with token=hunter2\"");
            entry["__CURSOR"] = number.to_string().into();
            format!("{entry}\n")
        };
        format!("cat <<'END'\n{}END", (0..count).rev().map(numbered).collect::<String>())
    };
    for count in [2, 2, 5] {
        let mut journal = JournalReader::with_program(fixture.journalctl(&newest_first(count)));
        watch.force_journal_poll();
        let details = watch.collect(Some(RUN), Some(&mut journal), PATIENT).await;
        assert_eq!(details.log.errors.iter().map(|error| error.count).collect::<Vec<_>>(), [count]);
        assert!(!serde_json::to_string(&details).unwrap().contains("hunter2"), "{details:?}");
    }
    let mut journal = JournalReader::with_program(fixture.journalctl(&newest_first(5)));
    let next_run = watch.collect(Some(InvocationId([2; 16])), Some(&mut journal), PATIENT).await;
    assert_eq!(next_run.log.errors, []);
}

#[tokio::test]
async fn the_fingerprint_is_taken_once_per_run_and_whenever_k3s_is_not_running() {
    let fixture = Fixture::new();
    let mut watch = node_with(&fixture, "");
    let mut files = async |run| watch.collect(run, None, PATIENT).await.fingerprint.unwrap().files.unwrap();
    let at_start = files(Some(RUN)).await;
    node_with(&fixture, "--debug");
    assert_eq!(files(Some(RUN)).await, at_start);
    assert_ne!(files(None).await, at_start);
}

#[tokio::test]
async fn a_log_file_is_followed_across_partial_lines_and_rotation() {
    use std::io::Write as _;
    let fixture = Fixture::new();
    let path = fixture.dir.path().join("k3s.log");
    let mut watch = node_with(&fixture, &format!("--log {}", path.display()));
    assert!(watch.collect(Some(RUN), None, PATIENT).await.unseen[0].contains("k3s.log"));
    let line = "E0101 00:00:00.000000 1 x.go:1] it failed\n";
    let mut append = async |text: &str| {
        std::fs::File::options().create(true).append(true).open(&path).unwrap().write_all(text.as_bytes()).unwrap();
        let errors = watch.collect(Some(RUN), None, PATIENT).await.log.errors;
        errors.into_iter().map(|error| (error.line, error.count)).collect::<Vec<_>>()
    };
    let seen = |count| [(line.trim().to_owned(), count)];
    let earlier_run = "panic: old\ntime=\"x\" level=info msg=\"Starting k3s v1.34.1\"\n";
    assert_eq!(append(&format!("{earlier_run}{line}{}", &line[..38])).await, seen(1));
    assert_eq!(append(&line[38..]).await, seen(2));
    std::fs::rename(&path, path.with_extension("1")).unwrap();
    assert_eq!(append(line).await, seen(3));
}

#[tokio::test]
async fn a_node_password_counts_as_empty_at_the_second_sample() {
    let fixture = Fixture::new();
    let mut watch = node_with(&fixture, "");
    let password = fixture.dir.path().join("etc/rancher/node/password");
    std::fs::create_dir_all(password.parent().unwrap()).unwrap();
    for (content, empty) in [("", false), ("", true), ("x\n", false)] {
        std::fs::write(&password, content).unwrap();
        assert_eq!(watch.collect(Some(RUN), None, PATIENT).await.empty_password, empty);
    }
}

#[tokio::test]
async fn a_tombstone_counts_unless_etcd_is_turned_off() {
    for (arguments, counts) in [("", true), ("--disable-etcd", false)] {
        let fixture = Fixture::new();
        let mut watch = node_with(&fixture, arguments);
        let etcd = fixture.dir.path().join("data/server/db/etcd");
        std::fs::create_dir_all(&etcd).unwrap();
        assert!(!watch.collect(Some(RUN), None, PATIENT).await.has_tombstone);

        std::fs::write(etcd.join("tombstone"), "").unwrap();
        assert_eq!(watch.collect(None, None, PATIENT).await.has_tombstone, counts, "{arguments}");
    }
}

#[test]
fn an_unknown_unit_has_no_run() {
    assert_eq!(current_invocation("no-such-unit-as-this.service"), None);
}
