//! Tests installations in progress, in the layout that npm gives them.

use super::*;
use crate::cli::restore::install_copy;
use crate::cli::settling::InstallationSample;
use std::time::Duration;

const MOVED_ASIDE: &str = "lib/node_modules/@v/.cli-1devilah";

impl Wrapper<'_> {
    /// Simulates a tick just after the last change of the CLI. Returns whether the update is blamed.
    async fn tick_at_once(&mut self, reading: TickClassification) -> bool {
        self.1.before_tick(false).await;
        self.end(reading, None).await
    }
}

#[tokio::test]
async fn an_unfinished_installation_is_rolled_back_only_once_it_is_abandoned() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "1.0").await;
    fs::rename(home.path(PACKAGE), home.path(MOVED_ASIDE)).unwrap();
    home.write(&format!("{PACKAGE}/README.md"), "2.0");

    assert!(!wrapper.tick_at_once(REFUSED).await);
    assert_eq!(wrapper.roll_back(), "the CLI is being installed; nothing was changed");
    assert!(wrapper.tick(REFUSED).await);
    assert!(Wrapper::start(&home).tick_at_once(REFUSED).await, "a restart does not begin the wait again");

    home.write(&format!("{PACKAGE}/package.json"), "{}");
    assert!(!wrapper.tick_at_once(REFUSED).await, "a new file does");
    assert!(wrapper.tick(REFUSED).await);
    wrapper.roll_back();
    assert_eq!(home.read("bin/cli"), "1.0");
    assert!(!InstallationSample::take(&home.target).is_unfinished, "what npm left behind delays no later rollback");
}

#[tokio::test]
async fn an_update_that_has_ended_three_wrappers_is_no_installation_in_progress() {
    let home = Home::npm();
    Wrapper::updated(&home, "2.0").await;

    for expected in [(None, true), (None, true), (None, true), (Some(3), false)] {
        let Wrapper(_, mut keeper) = Wrapper::start(&home);
        keeper.before_tick(false).await;
        assert_eq!((keeper.count_runs_that_killed_wrapper().await, keeper.is_installing()), expected);
        keeper.begin_run().await;
    }
}

#[tokio::test]
async fn an_unfinished_installation_that_works_is_not_saved() {
    let home = Home::npm();
    let mut wrapper = Wrapper::start(&home);
    home.write(&format!("{MOVED_ASIDE}/package.json"), "{}");
    wrapper.tick_at_once(GOOD).await;
    assert!(matches!(restore(&home.target), Err(Error::NoCopy(_))));

    home.remove(MOVED_ASIDE);
    wrapper.tick_at_once(GOOD).await;
    assert!(restore(&home.target).is_ok());
}

#[test]
fn an_unfinished_installation_gets_more_time_and_a_running_npm_gets_any() {
    let home = Home::npm();
    let settled =
        |sample: &InstallationSample| [9, 10, 79, 80].map(|seconds| sample.is_settled(Duration::from_secs(seconds)));
    assert_eq!(settled(&InstallationSample::take(&home.target)), [false, true, true, true]);

    home.remove("bin/cli");
    let mut sample = InstallationSample::take(&home.target);
    assert_eq!(settled(&sample), [false, false, false, true]);
    sample.is_installer_running = true;
    assert_eq!(settled(&sample), [false; 4]);
}

#[test]
fn an_installer_that_starts_while_the_copy_is_staged_keeps_its_files() {
    let home = Home::npm();
    home.save().unwrap();
    home.write("bin/cli", "bad");
    let judged = InstallationSample::take(&home.target);
    home.write("bin/cli", "corrected");

    let store = store::LockedStore::lock(&home.target.store).unwrap();
    let manifest = store::CopyManifest::read(store.dir).unwrap();
    assert!(matches!(install_copy(&home.target, &store, &manifest, &judged), Err(Error::Installing)));
    assert_eq!((home.read("bin/cli").as_str(), home.count("lib/node_modules/@v")), ("corrected", 1));
}

#[test]
fn a_rollback_removes_what_a_killed_npm_has_moved_aside_and_nothing_else() {
    let home = Home::npm();
    home.save().unwrap();
    let others = ["lib/node_modules/@v/.cli-core-1devilah", "lib/node_modules/@v/.cli-my-notes", "bin/.cli-settings"];
    others.iter().for_each(|name| home.write(name, "kept"));
    fs::rename(home.path(PACKAGE), home.path(MOVED_ASIDE)).unwrap();

    restore(&home.target).unwrap();
    assert!(!home.path(MOVED_ASIDE).exists());
    assert_eq!(others.map(|name| home.read(name)), ["kept"; 3]);
}
