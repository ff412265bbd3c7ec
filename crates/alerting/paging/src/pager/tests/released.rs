//! Reads the pager's files as release 0.4.0 wrote them; see `tests/fixtures/released/README.md`.

#[path = "../../../../../../tests/programs/compat/whole.rs"]
#[allow(dead_code, reason = "other tests share this file")]
pub(in crate::pager) mod whole;

use crate::error_digests;
use crate::pager::spool::Spool;
use std::fs;
use whole::assert_whole;
use zeta_bft_host::paths::Paths;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/released-46003824/files");

pub(in crate::pager) fn recorded(name: &str) -> String {
    fs::read_to_string(format!("{FILES}/{name}.json")).unwrap()
}

#[test]
fn a_spool_with_outages_and_a_covered_page_is_read_whole() {
    let spool = Spool::parse(recorded("pages").as_bytes()).unwrap();
    assert_whole(&spool, &recorded("pages"));

    let covered = spool.alerts.iter().filter(|page| page.is_covered);
    assert_eq!(covered.map(|page| page.topic.subject_or_node()).collect::<Vec<_>>(), ["otto"]);
    assert!(spool.latest_outages().contains_key("crasher"));
}

#[test]
fn the_digests_of_error_lines_are_read_whole() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    fs::create_dir_all(paths.run().join("page")).unwrap();
    fs::write(paths.run().join("page/error-digests.json"), recorded("error-digests")).unwrap();

    let digests = error_digests::load(&paths);
    assert_whole(&digests, &recorded("error-digests"));
    assert_eq!(digests.keys().collect::<Vec<_>>(), ["crasher"]);
}
