//! Mutation tests of the protocol: each mutant breaks one rule, and some test must catch it.
//!
//! All mutants are inserted into one copy of the sources, each behind a run-time switch, so the copy is compiled only
//! once. The shipped sources are not changed.
//!
//! The tests here only check that the list still matches the sources. `cargo bench --workspace --profile dev --bench mutants` runs
//! the test suites against every mutant, which is slow; see `benches/README.md`.

use testkit::mutants::list::MUTANTS;
use testkit::mutants::weave;

#[test]
fn every_mutants_pattern_matches_the_current_source() {
    assert!(MUTANTS.len() >= 40, "{} mutants", MUTANTS.len());
    for file in weave::files() {
        let path = testkit::repository().join(weave::path(file));
        let source = std::fs::read_to_string(path).expect("the file is there");
        let text = weave::mutated(file, &source).unwrap_or_else(|stale| panic!("{stale}"));
        assert_ne!(text, source);
    }
}

#[test]
fn every_mutant_that_no_test_catches_has_a_written_reason() {
    for mutant in MUTANTS {
        let Some(excuse) = mutant.excuse else { continue };
        assert!(excuse.ends_with('.') && excuse.split_whitespace().count() > 5, "{}: {excuse}", mutant.at);
    }
}
