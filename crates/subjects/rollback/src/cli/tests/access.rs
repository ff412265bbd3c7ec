//! Tests restores after the persona has locked itself out of its directories.

use super::*;
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

/// Makes file modes bind this thread, even if it is root's.
fn obey_modes() {
    let sets = capabilities(None).unwrap();
    set_capabilities(None, CapabilitySets { effective: CapabilitySet::empty(), ..sets }).unwrap();
}

#[test]
fn a_closed_directory_is_restored_and_does_not_break_the_next_restore() {
    obey_modes();
    let dist = format!("{PACKAGE}/dist");
    for dir in [&dist, PACKAGE, "lib/node_modules/@v", "lib", "bin"] {
        for mode in [0o000, 0o555] {
            let home = Home::npm();
            home.save().unwrap();
            home.write(&format!("{dist}/.env"), "KEY=1");

            for _ in 0..2 {
                home.write("bin/cli", "bad");
                home.chmod(dir, mode);
                let done = restore(&home.target).unwrap_or_else(|error| panic!("{dir} {mode:o}: {error}"));
                assert!(done.starts_with("restored") && !done.contains("cannot"), "{dir} {mode:o}: {done}");
                assert_eq!([home.read("bin/cli"), home.read(&format!("{dist}/.env"))], ["good", "KEY=1"]);
                assert_eq!(["lib/node_modules/@v", "bin"].map(|dir| home.count(dir)), [1, 1]);
            }
            home.chmod(dir, 0o755);
        }
    }
}

#[test]
fn a_closed_directory_that_an_earlier_restore_left_behind_is_removed() {
    obey_modes();
    let home = Home::npm();
    home.save().unwrap();
    home.write("lib/node_modules/@v/.cli.zeta-bft-restore/dist/cli.js", "old");
    home.chmod("lib/node_modules/@v/.cli.zeta-bft-restore/dist", 0);

    home.write("bin/cli", "bad");
    restore(&home.target).unwrap();
    assert_eq!((home.read("bin/cli").as_str(), home.count("lib/node_modules/@v")), ("good", 1));
}

#[test]
fn a_restore_changes_no_mode_that_is_not_in_its_way() {
    obey_modes();
    let home = Home::npm();
    home.save().unwrap();
    home.write("private/file", "");
    home.link(&format!("{PACKAGE}/link"), home.path("private").to_str().unwrap());
    let dirs = ["private", "lib"];
    dirs.into_iter().for_each(|dir| home.chmod(dir, 0o555));

    assert!(restore(&home.target).unwrap().starts_with("restored"));
    assert_eq!(dirs.map(|dir| home.path(dir).metadata().unwrap().mode() & 0o777), [0o555; 2]);
    dirs.into_iter().for_each(|dir| home.chmod(dir, 0o755));
}
