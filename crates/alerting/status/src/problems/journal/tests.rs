use super::*;

#[test]
fn a_deleted_or_replaced_journal_is_reported_and_the_advice_names_its_open_copy() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    std::fs::create_dir_all(paths.journal().parent().unwrap()).unwrap();
    std::fs::write(paths.journal(), "records").unwrap();
    let open = File::open(paths.journal()).unwrap();
    assert_eq!(lost_file_problem(&paths, &open), None);

    std::fs::remove_dir_all(paths.state()).unwrap();
    let next_step = lost_file_problem(&paths, &open).unwrap().next_step.unwrap();
    let source = next_step.split(' ').find(|word| word.starts_with("/proc/")).unwrap();
    assert_eq!(std::fs::read_to_string(source).unwrap(), "records");

    std::fs::create_dir_all(paths.journal().parent().unwrap()).unwrap();
    std::fs::copy(source, paths.journal()).unwrap();
    assert!(lost_file_problem(&paths, &open).is_some(), "the warden still appends to the deleted file");
}
