//! Tests a CLI that rewrites some of its own files in each run.

use super::*;

#[derive(Clone, Copy, Debug)]
enum Habit {
    GrowsCache,
    AddsLog,
    UnpacksProgram,
}
const HABITS: [Habit; 3] = [Habit::GrowsCache, Habit::AddsLog, Habit::UnpacksProgram];

impl Wrapper<'_> {
    /// Returns whether the last of the ticks blames the update.
    async fn ticks_with(&mut self, habit: Habit, readings: &[TickClassification]) -> bool {
        let home = self.0;
        let cache = home.path(PACKAGE).join("cache");
        let mut is_blamed = false;
        for reading in readings {
            self.begin().await;
            match habit {
                Habit::GrowsCache => fs::write(&cache, fs::read_to_string(&cache).unwrap_or_default() + "x").unwrap(),
                Habit::AddsLog => {
                    fs::write(cache.with_file_name(format!("run-{}.log", home.count(PACKAGE))), "").unwrap()
                }
                Habit::UnpacksProgram => {
                    home.write("new", &home.read("bin/cli"));
                    fs::rename(home.path("new"), home.path(PACKAGE).join("dist/cli.js")).unwrap();
                }
            }
            is_blamed = self.end(*reading, None).await;
        }
        is_blamed
    }
}

#[tokio::test]
async fn one_that_fails_is_rolled_back_and_can_be_put_back() {
    for habit in HABITS {
        let home = Home::npm();
        let mut wrapper = Wrapper::updated(&home, "2.0").await;
        assert!(wrapper.ticks_with(habit, &[REFUSED; 3]).await, "{habit:?}");
        assert!(wrapper.roll_back().ends_with("1.0 replaces 2.0"), "{habit:?}");

        wrapper.ticks_with(habit, &[REFUSED; 3]).await;
        assert_eq!(home.read("bin/cli"), "2.0", "{habit:?}: the old version fails too");
    }
}

#[tokio::test]
async fn one_that_works_is_saved_and_its_self_update_begins_a_new_trial() {
    for habit in HABITS {
        let home = Home::npm();
        Wrapper::updated(&home, "2.0").await.ticks_with(habit, &[GOOD; 5]).await;

        let mut restarted = Wrapper::start(&home);
        restarted.ticks_with(habit, &[GOOD]).await;
        let tested = restarted.1.last_fingerprint.clone();
        restarted.begin().await;
        assert_eq!((restarted.1.is_on_trial(), &restarted.1.last_fingerprint), (false, &tested), "{habit:?}");

        home.write("bin/cli", "3.0");
        restarted.end(GOOD, None).await;
        assert!(restarted.ticks_with(habit, &[REFUSED; 3]).await, "{habit:?}");
        assert!(restarted.roll_back().ends_with("2.0 replaces 3.0"), "{habit:?}");
    }
}

#[tokio::test]
async fn a_cli_that_updates_itself_in_every_run_stays_on_trial() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    for minor in 1..8 {
        wrapper.begin().await;
        home.write("bin/cli", &format!("2.{minor}"));
        wrapper.end(GOOD, None).await;
        assert!(wrapper.1.is_on_trial());
    }
}

#[tokio::test]
async fn damage_to_a_rewritten_file_is_still_rolled_back() {
    let home = Home::npm();
    let cache = format!("{PACKAGE}/cache");
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.ticks_with(Habit::GrowsCache, &[GOOD; 5]).await;

    fs::write(home.path(&cache), "damaged").unwrap();
    wrapper.roll_back();
    assert_eq!(home.read(&cache), "xxxxx");

    fs::write(home.path(&cache), "keeps it from starting").unwrap();
    assert_eq!([wrapper.tick(REFUSED).await, wrapper.tick(REFUSED).await], [false, true]);
}
