use super::*;
use std::fs;

#[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
struct Beat(u64);

impl Dated for Beat {
    const MAX_AGE: Duration = Duration::from_hours(1);

    fn date(&self) -> Timestamp {
        Timestamp::from_nanos(self.0)
    }
}

fn polled(max_bytes: u64) -> (tempfile::TempDir, PolledFile<Beat>) {
    let directory = tempfile::tempdir().unwrap();
    let file = PolledFile::new(directory.path().join("beat.json"), max_bytes);
    (directory, file)
}

#[test]
fn a_write_leaves_one_file_that_all_users_can_read_until_it_is_removed() {
    let (directory, file) = polled(64);
    file.write(&Beat(1)).unwrap();
    file.write(&Beat(2)).unwrap();
    assert_eq!(file.read().unwrap(), Beat(2));
    assert_eq!(file.path.metadata().unwrap().mode() & 0o7777, 0o644);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);

    file.remove().unwrap();
    assert!(matches!(file.read(), Err(PolledFileError::Missing)));
}

#[test]
fn a_failed_write_keeps_the_old_content() {
    let (directory, file) = polled(64);
    file.write(&Beat(1)).unwrap();
    fs::create_dir(directory.path().join("beat.json.new")).unwrap();

    assert!(file.write(&Beat(2)).is_err());
    assert_eq!(file.read().unwrap(), Beat(1));
}

#[test]
fn an_oversized_or_malformed_file_is_rejected() {
    let (_directory, file) = polled(3);
    file.write(&Beat(999)).unwrap();
    assert_eq!(file.read().unwrap(), Beat(999));

    file.write(&Beat(1000)).unwrap();
    assert!(matches!(file.read(), Err(PolledFileError::TooLarge)));

    fs::write(&file.path, "{").unwrap();
    assert!(matches!(file.read(), Err(PolledFileError::Malformed(_))));
}

#[test]
fn neither_the_reader_nor_the_writer_follows_a_symlink() {
    let (directory, file) = polled(64);
    let target = directory.path().join("target");
    fs::write(&target, "1").unwrap();
    for name in ["beat.json", "beat.json.new"] {
        std::os::unix::fs::symlink(&target, directory.path().join(name)).unwrap();
    }

    assert!(matches!(file.read(), Err(PolledFileError::Unreadable(_))));
    file.write(&Beat(2)).unwrap();
    assert_eq!(fs::read(&target).unwrap(), b"1");
}

#[test]
fn a_file_that_another_user_could_have_written_is_rejected() {
    let (_directory, file) = polled(64);
    file.write(&Beat(1)).unwrap();
    let me = file.path.metadata().unwrap().uid();

    let file = file.owned_by(me + 1);
    assert!(matches!(file.read(), Err(PolledFileError::WrongOwner { uid }) if uid == me));

    let file = file.owned_by(me);
    assert!(file.read().is_ok());
    for loose in [0o664, 0o646] {
        fs::set_permissions(&file.path, Permissions::from_mode(loose)).unwrap();
        assert!(matches!(file.read(), Err(PolledFileError::WritableByOthers { mode }) if mode == loose));
    }
}

#[test]
fn content_counts_from_its_date_until_its_maximum_age() {
    let beat = Beat(5);
    let last = beat.date() + Beat::MAX_AGE;
    let moment = Duration::from_nanos(1);

    assert!(matches!(beat.check_age(beat.date() - moment), Err(PolledFileError::InFuture { .. })));
    assert!(beat.check_age(beat.date()).is_ok());
    assert!(beat.check_age(last).is_ok());
    assert!(matches!(beat.check_age(last + moment), Err(PolledFileError::Stale { .. })));
}

#[test]
fn a_fresh_read_compares_the_date_with_the_clock() {
    let (_directory, file) = polled(64);
    file.write(&Beat(clock::now().as_nanos())).unwrap();
    assert!(file.read_fresh().is_ok());

    file.write(&Beat(u64::MAX)).unwrap();
    assert!(matches!(file.read_fresh(), Err(PolledFileError::InFuture { .. })));
}
