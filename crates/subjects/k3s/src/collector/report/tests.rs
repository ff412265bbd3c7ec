//! Tests which collector reports an agent accepts and which it rejects.

use super::*;
use crate::collector::certificates::Certificate;
use crate::collector::files::Mount;
use proptest::prelude::*;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

fn me() -> u32 {
    rustix::process::getuid().as_raw()
}

fn subject() -> SubjectName {
    SubjectName::new("k3s").unwrap()
}

fn facts() -> RootFacts {
    let run = InvocationId([7; 16]);
    RootFacts {
        files: FileFacts {
            mounts: vec![Mount {
                path: "/var/log".into(),
                free_bytes: 1,
                bytes: 2,
                free_inodes: 3,
                inodes: 4,
                read_only: true,
            }],
            certificates: vec![Certificate { place: "/a.crt".into(), is_ca: false, not_after: 5 }],
            empty_files: vec!["/var/lib/rancher/k3s/agent/client-kubelet.key".into()],
            keys_seen: true,
            unseen: vec!["/var/lib/kubelet: gone".into()],
        },
        fatal: Some(Fatal { line: "panic: no".into(), run }),
        run: Some(SeenRun { invocation: run, goes_on: true }),
        journal: true,
        details: RootDetails { has_tombstone: true, ..RootDetails::default() },
    }
}

struct Fixture {
    dir: tempfile::TempDir,
    at: Timestamp,
}

impl Fixture {
    /// Writes [`facts`] to a temporary directory as a collector report with the current time.
    fn new() -> Self {
        let fixture = Self { dir: tempfile::tempdir().unwrap(), at: clock::now() };
        fixture.tell(clock::boot_id().unwrap(), &facts());
        fixture
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("k3s.json")
    }

    fn tell(&self, boot: BootId, facts: &RootFacts) {
        publish(&self.path(), &[], &subject(), boot, self.at, facts).unwrap();
    }

    fn edit(&self, change: impl FnOnce(&mut serde_json::Value)) {
        let mut text = serde_json::from_slice(&fs::read(self.path()).unwrap()).unwrap();
        change(&mut text);
        fs::write(self.path(), text.to_string()).unwrap();
    }

    fn lookout(&self) -> CollectedFile {
        with_owner_for_tests(CollectedFile::new(self.path(), subject()), me())
    }

    fn believed(&self) -> Result<RootFacts, ReportRejection> {
        self.lookout().believed(self.at)
    }

    /// Asserts that the report is rejected with `why` as the reason.
    #[track_caller]
    fn unseen(&self, lookout: &CollectedFile, now: Timestamp, why: &str) {
        let message = lookout.rejection_message(&lookout.believed(now).unwrap_err());
        assert!(message.contains(why), "{message}");
    }
}

#[test]
fn an_agent_reads_back_the_report_that_the_collector_wrote() {
    let fixture = Fixture::new();
    assert_eq!(fixture.believed().unwrap(), facts());
    assert_eq!(fs::metadata(fixture.path()).unwrap().permissions().mode() & 0o7777, 0o600, "it quotes the log");
    fixture.tell(clock::boot_id().unwrap(), &RootFacts::default());
    assert_eq!(fixture.believed().unwrap(), RootFacts::default());
    assert_eq!(fs::read_dir(fixture.dir.path()).unwrap().count(), 1, "nothing is left beside it");
}

#[test]
fn a_collector_report_older_than_four_sample_intervals_is_stale() {
    let fixture = Fixture::new();
    assert!(fixture.lookout().believed(fixture.at + FRESH).is_ok());
    let late = fixture.at + FRESH + Duration::from_millis(1);
    assert!(
        matches!(fixture.lookout().believed(late), Err(ReportRejection::File(PolledFileError::Stale { age })) if age > FRESH)
    );
    fixture.unseen(&fixture.lookout(), late, "20.001s old");
    // Accept a report dated slightly ahead, since it may be written just after the clock is read. Reject a report dated
    // far ahead, which would otherwise stay valid too long.
    assert!(fixture.lookout().believed(fixture.at - Duration::from_millis(1)).is_ok());
    let early = fixture.at - (FRESH + Duration::from_millis(1));
    assert!(matches!(fixture.lookout().believed(early), Err(ReportRejection::File(PolledFileError::InFuture { .. }))));
}

#[test]
fn a_report_from_another_boot_is_rejected() {
    let fixture = Fixture::new();
    fixture.tell(BootId([1; 16]), &facts());
    fixture.unseen(&fixture.lookout(), fixture.at, "another boot");
}

#[test]
fn a_report_that_another_user_could_have_written_is_rejected() {
    let fixture = Fixture::new();
    let of_another = with_owner_for_tests(fixture.lookout(), me() + 1);
    assert!(
        matches!(of_another.believed(fixture.at), Err(ReportRejection::File(PolledFileError::WrongOwner { uid })) if uid == me())
    );
    fixture.unseen(&of_another, fixture.at, "not by root");
    for mode in [0o664, 0o646, 0o666] {
        fs::set_permissions(fixture.path(), fs::Permissions::from_mode(mode)).unwrap();
        assert!(
            matches!(fixture.believed(), Err(ReportRejection::File(PolledFileError::WritableByOthers { mode: found })) if found == mode)
        );
    }
    fixture.unseen(&fixture.lookout(), fixture.at, "0666");
}

#[test]
fn a_truncated_or_oversized_report_is_rejected() {
    let fixture = Fixture::new();
    let whole = fs::read(fixture.path()).unwrap();
    for length in 0..whole.len() {
        fs::write(fixture.path(), &whole[..length]).unwrap();
        assert!(matches!(fixture.believed(), Err(ReportRejection::Malformed(_))), "{length} bytes of it");
    }
    fixture.unseen(&fixture.lookout(), fixture.at, "malformed");
    let file = fs::File::create(fixture.path()).unwrap();
    file.set_len(1 << 40).unwrap();
    assert!(matches!(fixture.believed(), Err(ReportRejection::File(PolledFileError::TooLarge))));
    fixture.unseen(&fixture.lookout(), fixture.at, "larger than 524288 bytes");
}

#[test]
fn a_missing_report_a_symlink_and_a_pipe_are_rejected_without_blocking() {
    let fixture = Fixture::new();
    fs::remove_file(fixture.path()).unwrap();
    assert!(matches!(fixture.believed(), Err(ReportRejection::File(PolledFileError::Missing))));
    fixture.unseen(&fixture.lookout(), fixture.at, "systemctl status zeta-bft-lookout");
    let other = fixture.dir.path().join("other");
    fs::write(&other, "{}").unwrap();
    std::os::unix::fs::symlink(&other, fixture.path()).unwrap();
    assert!(matches!(fixture.believed(), Err(ReportRejection::File(PolledFileError::Unreadable(_)))), "a link");
    fs::remove_file(fixture.path()).unwrap();
    let mode = rustix::fs::Mode::from_raw_mode(0o600);
    rustix::fs::mknodat(rustix::fs::CWD, fixture.path(), rustix::fs::FileType::Fifo, mode, 0).unwrap();
    assert!(matches!(fixture.believed(), Err(ReportRejection::File(PolledFileError::Unreadable(_)))), "a pipe");
}

#[test]
fn a_report_for_another_subject_or_with_invalid_fields_is_rejected() {
    let fixture = Fixture::new();
    fixture.edit(|text| text["subject"] = "otto".into());
    assert!(matches!(fixture.believed(), Err(ReportRejection::OtherSubject(other)) if other == "otto"));
    for change in [
        |text: &mut serde_json::Value| text["version"] = 2.into(),
        |text: &mut serde_json::Value| text["run"]["invocation"] = "../x".into(),
        |text: &mut serde_json::Value| text["fatal"]["run"] = "77".into(),
        |text: &mut serde_json::Value| text["fatal"]["line"] = "x".repeat(FATAL_MAX + 1).into(),
        |text: &mut serde_json::Value| text["files"]["mounts"][0]["free_bytes"] = (-1).into(),
    ] {
        let fixture = Fixture::new();
        fixture.edit(change);
        assert!(matches!(fixture.believed(), Err(ReportRejection::Malformed(_))));
    }
}

#[test]
fn the_collectors_report_says_when_it_omits_non_utf_8_or_oversized_file_lists() {
    use std::os::unix::ffi::OsStringExt as _;
    let fixture = Fixture::new();
    let mut strange = facts();
    strange.files.empty_files.push(std::ffi::OsString::from_vec(b"/agent/\xff.key".to_vec()).into());
    fixture.tell(clock::boot_id().unwrap(), &strange);
    let read = fixture.believed().unwrap();
    assert_eq!(read.files.empty_files, facts().files.empty_files);
    assert!(read.files.unseen[1].contains("not UTF-8"), "{:?}", read.files.unseen);

    let mut many = facts();
    many.files.empty_files = vec!["x".repeat(4000).into(); 100];
    fixture.tell(clock::boot_id().unwrap(), &many);
    let read = fixture.believed().unwrap();
    assert!(read.files.empty_files.is_empty() && read.files.unseen[0].contains("too large"), "{:?}", read.files.unseen);
    assert_eq!(read.fatal, facts().fatal);
}

#[test]
fn details_that_are_missing_flawed_or_too_large_do_not_hide_why_k3s_exited() {
    let without_details = RootFacts { details: RootDetails::default(), ..facts() };
    for change in [
        |text: &mut serde_json::Value| drop(text.as_object_mut().unwrap().remove("details")),
        |text: &mut serde_json::Value| text["details"]["servers"] = 1.into(),
    ] {
        let fixture = Fixture::new();
        fixture.edit(change);
        assert_eq!(fixture.believed().unwrap(), without_details);
    }

    let fixture = Fixture::new();
    let details = RootDetails { log_error: Some("x".repeat(600_000)), ..RootDetails::default() };
    fixture.tell(clock::boot_id().unwrap(), &RootFacts { details, ..facts() });
    let read = fixture.believed().unwrap();
    assert!(read.details.unseen[0].contains("too large"), "{:?}", read.details.unseen);
    assert_eq!(read.fatal, facts().fatal);
}

proptest! {
    #[test]
    fn a_corrupted_report_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300), at in any::<usize>()) {
        let fixture = Fixture::new();
        let mut whole = fs::read(fixture.path()).unwrap();
        let at = at % whole.len();
        let end = whole.len().min(at + bytes.len());
        whole.splice(at..end, bytes);
        fs::write(fixture.path(), whole).unwrap();
        let _ = fixture.believed();
    }
}
