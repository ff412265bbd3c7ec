//! Tests saving and restoring with fake CLI installations.

mod access;
mod installing;
mod interpreter;
mod moved_store;
pub(crate) mod released;
mod rewrites;

use super::installation::Installation;
use super::{CliKeeper, record, store};
use crate::error::RollbackError as Error;
use crate::target::{CliLocation, RollbackTarget};
use crate::{RestoreRequester, tree};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::{ProcessEnd, TickClassification, ToolUse, VersionProbeResult, reading};
use zeta_bft_judge::{CliRun, JudgeHistory, TickObservation, judge_tick};
use zeta_bft_published::wrapper_notes::CliChangeStage;

const PACKAGE: &str = "lib/node_modules/@v/cli";

const GOOD: TickClassification = reading::GOOD;
const REFUSED: TickClassification = reading::environment(Reason::Setup);
const QUOTA: TickClassification = reading::environment(Reason::Quota);

/// A run that exits with 0, makes no call and has this result.
pub(crate) fn run_with(reading: TickClassification) -> CliRun<'static> {
    CliRun {
        classification: reading,
        process_end: ProcessEnd::Exited(0),
        duration: Duration::ZERO,
        error_line: None,
        obstacle: None,
        login_fault: None,
        has_known_cause: false,
        is_vendor_cli: false,
        keeps_ending_wrapper: false,
        has_crashed_at_start: false,
        is_silent: false,
        has_disk_space_again: false,
        ends_at_cost_limit: false,
        tools: ToolUse::default(),
        failed_call: None,
        shell_error: None,
        program: None,
    }
}

fn restore(target: &RollbackTarget) -> Result<String, Error> {
    super::restore_cli_copy(target, RestoreRequester::Operator)
}

struct Home {
    dir: tempfile::TempDir,
    target: RollbackTarget,
}

impl Home {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let target = RollbackTarget {
            cli: CliLocation { program: "cli".into(), install_paths: Vec::new() },
            uid: rustix::process::geteuid().as_raw(),
            home: Some(dir.path().into()),
            store: dir.path().join("store"),
            search_path: vec![dir.path().join("first"), dir.path().join("bin")],
            protected_dirs: vec![dir.path().into()],
            personas_of_other_users: Vec::new(),
            peer_clis: vec![(
                PersonaId::new("vera").unwrap(),
                CliLocation { program: "other".into(), install_paths: Vec::new() },
            )],
        };
        Self { dir, target }
    }

    fn npm() -> Self {
        let home = Self::new();
        home.write(&format!("{PACKAGE}/package.json"), r#"{"dependencies": {"@s/a": "1", "b": "2", "..": "1"}}"#);
        home.write(&format!("{PACKAGE}/node_modules/b/index.js"), "b2");
        home.write(&format!("{PACKAGE}/dist/cli.js"), "good");
        home.link("bin/cli", &format!("../{PACKAGE}/dist/cli.js"));
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Returns once the file's change time has moved.
    fn chmod(&self, name: &str, mode: u32) {
        let changed_at = || self.path(name).metadata().map(|meta| (meta.ctime(), meta.ctime_nsec())).unwrap();
        let before = changed_at();
        while changed_at() == before {
            fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
        }
    }

    fn link(&self, name: &str, to: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        self.remove(name);
        symlink(to, self.path(name)).unwrap();
    }

    fn remove(&self, name: &str) {
        tree::remove(&self.path(name)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn count(&self, dir: &str) -> usize {
        self.path(dir).read_dir().unwrap().count()
    }

    fn save(&self) -> Result<Option<u64>, Error> {
        store::save(&self.target, &Installation::scan(&self.target)?.fingerprint())
    }
}

#[test]
fn an_npm_package_is_restored_after_any_kind_of_damage() {
    let home = Home::npm();
    assert!(matches!(restore(&home.target), Err(Error::NoCopy(_))));
    home.save().unwrap();
    let damages: [&dyn Fn(); 7] = [
        &|| home.write("bin/cli", ""),
        &|| fs::set_permissions(home.path("bin/cli"), fs::Permissions::from_mode(0o644)).unwrap(),
        &|| home.remove(&format!("{PACKAGE}/node_modules")),
        &|| home.write(&format!("{PACKAGE}/added.js"), "new"),
        &|| home.link("bin/cli", "cli/loop"),
        &|| home.link(PACKAGE, "/nonexistent"),
        &|| ["lib", "bin"].into_iter().for_each(|dir| home.remove(dir)),
    ];
    for damage in damages {
        damage();
        assert!(restore(&home.target).unwrap().starts_with("restored"));
        assert_eq!(home.read("bin/cli"), "good");
        assert_eq!([PACKAGE, "lib/node_modules/@v", "bin"].map(|dir| home.count(dir)), [3, 1, 1]);
        assert!(restore(&home.target).unwrap().ends_with("nothing was changed"));
    }
}

#[test]
fn a_rollback_restores_hoisted_dependencies_inside_the_package_and_leaves_shared_ones_alone() {
    let home = Home::npm();
    home.write("lib/node_modules/@s/a/package.json", r#"{"dependencies": {"b": "1", "@v/cli": "1", "absent": "1"}}"#);
    home.write("lib/node_modules/b/index.js", "b1");
    // Run twice, so that the second iteration saves an installation that was itself restored.
    for _ in 0..2 {
        home.save().unwrap();
        home.write("lib/node_modules/b/index.js", "b3, for another CLI");
        home.remove("lib/node_modules/@s");
        home.write("bin/cli", "");
        restore(&home.target).unwrap();
        assert_eq!(home.read("lib/node_modules/b/index.js"), "b3, for another CLI");
        assert_eq!(home.read(&format!("{PACKAGE}/node_modules/b/index.js")), "b2");
        assert_eq!(home.read(&format!("{PACKAGE}/node_modules/@s/a/../../b/index.js")), "b1");
    }
}

#[test]
fn a_native_binary_is_restored_with_every_link_that_leads_to_it() {
    let home = Home::new();
    home.write("share/1/cli", "good");
    home.link("share/current", "1");
    home.link("bin/cli", "../share/current/cli");
    home.save().unwrap();
    home.write("share/2/cli", "bad");
    home.link("share/current", "2");
    home.remove("share/1");
    restore(&home.target).unwrap();
    assert_eq!([home.read("bin/cli"), home.read("share/2/cli")], ["good", "bad"]);
    home.write("first/cli", "earlier in PATH");
    assert!(matches!(restore(&home.target), Err(Error::Shadowed(_))));
}

#[test]
fn the_grok_binary_in_the_home_directory_is_restored() {
    let home = Home::new();
    home.write("node_modules/@xai-official/grok/package.json", "{}");
    home.write("node_modules/@xai-official/grok/bin/grok", "script");
    home.link("bin/cli", "../node_modules/@xai-official/grok/bin/grok");
    home.write(".grok/bin/grok-1", "good");
    home.link(".grok/bin/grok", "grok-1");
    home.save().unwrap();
    home.link(".grok/bin/grok", "grok-2");
    restore(&home.target).unwrap();
    assert_eq!(home.read(".grok/bin/grok"), "good");
}

#[test]
fn the_kiro_chat_helper_is_restored_with_kiro_cli() {
    let mut home = Home::new();
    home.target.cli.program = "kiro-cli".into();
    home.write("bin/kiro-cli", "front end");
    home.write("bin/kiro-cli-chat", "good");
    home.save().unwrap();
    for damage in [&|| home.write("bin/kiro-cli-chat", "bad"), &(|| home.remove("bin/kiro-cli-chat")) as &dyn Fn()] {
        damage();
        assert!(restore(&home.target).unwrap().starts_with("restored"));
        assert_eq!(home.read("bin/kiro-cli-chat"), "good");
    }
}

/// A simulated wrapper that drives a [`CliKeeper`]. Instead of running the CLI to get its version, it takes the content of
/// the file `bin/cli` as the version.
struct Wrapper<'a>(&'a Home, CliKeeper);

impl<'a> Wrapper<'a> {
    fn start(home: &'a Home) -> Self {
        Self(home, CliKeeper::new(home.target.clone(), Some(("NO_UPDATE", "1"))))
    }

    /// Runs a good tick on CLI version 1.0, so that it is saved for rollback. Then installs `update`.
    async fn updated(home: &'a Home, update: &str) -> Self {
        let mut wrapper = Self::start(home);
        home.write("bin/cli", "1.0");
        wrapper.tick(GOOD).await;
        home.write("bin/cli", update);
        wrapper
    }

    /// Begins a tick long after the last change of the CLI.
    async fn begin(&mut self) {
        self.1.before_tick(self.1.should_undo_rollback()).await;
        self.1.changed_at = None;
        let output = fs::read_to_string(self.0.path("bin/cli")).unwrap_or_default();
        if self.1.needs_version_probe() {
            self.1.record_version_probe(
                if output.contains('.') { VersionProbeResult::Starts } else { VersionProbeResult::Fails },
                &output,
            );
        }
    }

    /// Simulates a tick with this result. Returns whether the update is blamed for a failure.
    async fn tick(&mut self, reading: TickClassification) -> bool {
        self.begin().await;
        self.end(reading, None).await
    }

    /// Simulates a tick that fails with this error line.
    async fn fail_with(&mut self, error_line: &str) -> bool {
        self.begin().await;
        self.end(REFUSED, Some(error_line)).await
    }

    async fn end(&mut self, reading: TickClassification, error_line: Option<&str>) -> bool {
        self.1.record_run(None).await;
        let run = CliRun { error_line, ..run_with(reading) };
        let is_installing = self.1.is_installing() || (reading != GOOD && self.1.has_changed_since_scan().await);
        let history = JudgeHistory { cli: self.1.history(&mut Default::default()), ..JudgeHistory::default() };

        let (verdict, history) =
            judge_tick(&history, &TickObservation { run: Some(run), is_installing, ..TickObservation::default() });
        self.1.store_history(history.cli, verdict.should_save_cli_copy);
        self.1.idle().await;
        verdict.asks_for_rollback
    }

    fn roll_back(&self) -> String {
        super::restore_cli_copy(&self.0.target, RestoreRequester::RepairStep).unwrap()
    }

    async fn holds_updates(&self) -> bool {
        self.1.update_hold_variable().await.is_some()
    }
}

#[tokio::test]
async fn a_failure_from_before_an_update_is_remembered_after_a_restart() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "1.0").await;
    wrapper.fail_with("API Error: 404 no such model").await;
    home.write("bin/cli", "2.0");

    let mut restarted = Wrapper::start(&home);
    assert!(!restarted.fail_with("API Error: 404 no such model").await);
    assert!(restarted.fail_with("SyntaxError: unexpected end of input").await);
}

#[tokio::test]
async fn a_failure_in_the_tick_during_which_the_cli_changed_does_not_excuse_the_update() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "1.0").await;
    wrapper.begin().await;
    home.write("bin/cli", "2.0.1");
    wrapper.end(REFUSED, Some("Cannot find module")).await;

    assert!(wrapper.fail_with("Cannot find module").await);
}

#[tokio::test]
async fn a_cli_update_replaces_the_saved_copy_after_three_good_ticks_unless_it_may_have_caused_a_failure() {
    for (ticks, expected) in [
        (&[GOOD, GOOD][..], "1.0"),
        (&[GOOD, GOOD, REFUSED, GOOD, GOOD], "1.0"),
        (&[GOOD, QUOTA, QUOTA], "1.0"),
        (&[GOOD, QUOTA, GOOD, GOOD], "2.0"),
    ] {
        let home = Home::npm();
        let mut wrapper = Wrapper::updated(&home, "2.0").await;
        for reading in ticks {
            assert_eq!(wrapper.tick(*reading).await, *reading == REFUSED);
        }
        home.remove("lib");
        restore(&home.target).unwrap();
        assert_eq!(home.read("bin/cli"), expected, "{ticks:?}");
    }
}

#[tokio::test]
async fn a_chmod_that_changes_nothing_neither_restarts_a_trial_nor_prevents_a_rollback() {
    let home = Home::npm();
    if home.path("bin/cli").metadata().unwrap().created().is_err() {
        return println!("not tested: this file system keeps no birth times");
    }

    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    for _ in 0..3 {
        wrapper.begin().await;
        home.chmod("bin/cli", 0o755);
        wrapper.end(GOOD, None).await;
    }
    assert!(!wrapper.tick(REFUSED).await, "2.0 has passed its trial");
    wrapper.tick(GOOD).await;

    home.write("bin/cli", "3.0");
    assert!(wrapper.tick(REFUSED).await);
    home.chmod("bin/cli", 0o755);
    assert!(wrapper.roll_back().ends_with("2.0 replaces 3.0"));
}

#[tokio::test]
async fn a_failing_update_gets_a_new_trial_after_a_new_mode_or_a_new_file_with_the_same_size_and_date() {
    let home = Home::npm();
    let file = format!("{PACKAGE}/node_modules/b/index.js");
    let unpack = |text| {
        home.remove(&file);
        home.write(&file, text);
        fs::File::open(home.path(&file)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    };
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    unpack("b3");

    let fixes: [&dyn Fn(); 2] = [&|| unpack("b4"), &|| home.chmod(&file, 0o644)];
    for fix in fixes {
        assert!(wrapper.tick(REFUSED).await);
        // File times are coarse, and this waits until they have moved on.
        home.chmod(&file, 0o755);
        fix();
        assert!(wrapper.roll_back().ends_with("nothing was changed"));
    }
}

#[tokio::test]
async fn a_cli_version_installed_during_a_tick_is_not_saved_as_known_good() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(GOOD).await;
    wrapper.tick(GOOD).await;
    wrapper.begin().await;
    home.write("bin/cli", "3.0");
    wrapper.end(GOOD, None).await;
    assert!(wrapper.tick(REFUSED).await);
    assert!(wrapper.roll_back().ends_with("1.0 replaces 3.0"));
}

#[tokio::test]
async fn a_failure_is_blamed_on_an_update_only_if_the_files_changed() {
    let home = Home::npm();
    assert!(!Wrapper::start(&home).tick(REFUSED).await, "there is no copy");
    let mut wrapper = Wrapper::updated(&home, "1.0").await;
    assert!(!wrapper.tick(REFUSED).await, "the same files were written again");
    home.remove("lib");
    assert!(wrapper.tick(REFUSED).await);
    assert!(Wrapper::start(&home).tick(REFUSED).await, "after a restart");
    assert!(wrapper.roll_back().ends_with("1.0 replaces an incomplete installation"));
    assert!(!wrapper.tick(REFUSED).await);
}

#[tokio::test]
async fn a_rollback_blocks_self_update_for_a_day_or_until_a_later_release_has_enough_good_ticks() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(REFUSED).await;
    assert!(!wrapper.holds_updates().await);
    wrapper.roll_back();
    let mut wrapper = Wrapper::start(&home);
    wrapper.tick(GOOD).await;
    assert!(wrapper.holds_updates().await);
    let note = wrapper.1.status_note().unwrap().to_string();
    assert!(note.starts_with("a rollback replaced 2.0 with 1.0; self-update is off until 2"), "{note}");
    let now = zeta_bft_host::clock::unix_ms();
    for then in [now + record::HOLD_MS, now - record::HOLD_MS] {
        assert_eq!(record::ReleaseRecord::read(&home.target.store, then).updates_held_until(), None);
    }

    home.write("bin/cli", "3.0");
    for _ in 0..4 {
        wrapper.tick(GOOD).await;
    }
    assert_eq!((wrapper.holds_updates().await, wrapper.1.status_note()), (false, None));
    assert!(!home.path("store/replaced").exists());
}

#[tokio::test]
async fn if_the_old_version_fails_too_the_update_is_put_back_and_not_blamed_again() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(REFUSED).await;
    wrapper.roll_back();
    assert!(!wrapper.tick(REFUSED).await);
    assert!(wrapper.holds_updates().await, "one failure may be chance");
    wrapper.tick(REFUSED).await;
    assert_eq!(wrapper.1.status_note().unwrap().stage, CliChangeStage::OldFailsToo { runs_new: false });
    assert!(!wrapper.holds_updates().await);
    assert!(!wrapper.tick(REFUSED).await);
    assert_eq!(
        (home.read("bin/cli").as_str(), wrapper.1.status_note().unwrap().stage),
        ("2.0", CliChangeStage::OldFailsToo { runs_new: true })
    );
    assert!(!Wrapper::start(&home).tick(REFUSED).await);
    home.write("bin/cli", "3.0");
    assert!(wrapper.tick(REFUSED).await, "a later release has its own trial");
}

#[tokio::test]
async fn an_update_that_does_not_start_or_that_the_operator_removed_is_not_put_back() {
    for (update, requester) in [("crash", RestoreRequester::RepairStep), ("2.0", RestoreRequester::Operator)] {
        let home = Home::npm();
        let mut wrapper = Wrapper::updated(&home, update).await;
        wrapper.tick(REFUSED).await;
        super::restore_cli_copy(&home.target, requester).unwrap();
        for _ in 0..4 {
            wrapper.tick(REFUSED).await;
        }
        assert_eq!((home.read("bin/cli").as_str(), wrapper.holds_updates().await), ("1.0", false));
    }
}

#[tokio::test]
async fn an_update_is_not_reinstalled_once_the_restored_version_has_had_a_good_tick() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(REFUSED).await;
    wrapper.roll_back();
    wrapper.tick(GOOD).await;
    for _ in 0..2 {
        for _ in 0..4 {
            wrapper.tick(REFUSED).await;
        }
        assert_eq!((home.read("bin/cli").as_str(), wrapper.holds_updates().await), ("1.0", false));
        home.write("bin/cli", "2.0");
        assert!(wrapper.tick(REFUSED).await);
        wrapper.roll_back();
    }
}

#[tokio::test]
async fn a_rollback_step_replaces_only_the_failed_version_and_an_operator_restore_is_final() {
    let home = Home::npm();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(REFUSED).await;
    home.write("bin/cli", "2.1");
    assert!(wrapper.roll_back().ends_with("nothing was changed"));
    assert!(wrapper.tick(REFUSED).await);
    assert!(wrapper.roll_back().ends_with("1.0 replaces 2.1"));
    restore(&home.target).unwrap();
    for _ in 0..4 {
        wrapper.tick(REFUSED).await;
    }
    assert_eq!(home.read("bin/cli"), "1.0");
}

#[tokio::test]
async fn an_update_that_is_rolled_back_is_linked_and_not_copied_and_the_restored_files_are_not_saved_again() {
    let home = Home::npm();
    let inode = |name: &str| home.path(name).metadata().unwrap().ino();
    let mut wrapper = Wrapper::updated(&home, "2.0").await;
    wrapper.tick(REFUSED).await;

    let before = [inode("bin/cli"), inode("store/copy-0/0/dist/cli.js")];
    wrapper.roll_back();
    wrapper.tick(GOOD).await;
    assert_eq!([inode("store/replaced/copy-0/0/dist/cli.js"), inode("store/copy-0/0/dist/cli.js")], before);
}

#[test]
fn an_update_that_an_older_wrapper_knows_by_its_contents_is_rolled_back() {
    let home = Home::npm();
    home.save().unwrap();
    home.write("bin/cli", "newer");

    let id = Installation::scan(&home.target).unwrap().content_id();
    record::ReleaseRecord::update(&store::LockedStore::lock(&home.target.store).unwrap(), |record| {
        record.failing = Some(id)
    })
    .unwrap();
    assert!(super::restore_cli_copy(&home.target, RestoreRequester::RepairStep).unwrap().starts_with("restored"));
}

#[test]
fn a_hard_linked_file_is_stored_once_and_an_older_copy_with_two_files_is_restored() {
    let home = Home::npm();
    let inode = |dir: &str, name: &str| home.path(dir).join(name).metadata().unwrap().ino();
    let is_linked = |dir: &str| inode(dir, "twin") == inode(dir, "dist/cli.js");
    let split = |dir: &str| {
        home.remove(&format!("{dir}/twin"));
        home.write(&format!("{dir}/twin"), "good");
    };
    fs::hard_link(home.path(PACKAGE).join("dist/cli.js"), home.path(PACKAGE).join("twin")).unwrap();

    home.save().unwrap();
    assert!(is_linked("store/copy-0/0"));
    assert_eq!(home.save().unwrap(), None);

    home.write("bin/cli", "written in place");
    restore(&home.target).unwrap();
    assert!(is_linked(PACKAGE));

    split("store/copy-0/0");
    home.write("bin/cli", "written in place");
    restore(&home.target).unwrap();
    assert_eq!(home.read("bin/cli"), "good");
}

#[test]
fn the_version_is_parsed_from_cli_output() {
    for (output, version) in [
        ("2.1.330 (Claude Code)", Some("2.1.330")),
        ("codex-cli 0.169.0", Some("0.169.0")),
        ("k3 tool v1.2.0-rc.1.", Some("1.2.0-rc.1")),
        ("claude.exe", None),
    ] {
        assert_eq!(super::release::find_version(output).as_deref(), version);
    }
}

#[tokio::test]
async fn a_stalled_save_of_the_cli_does_not_block_later_ticks() {
    let home = Home::npm();
    let mut keeper = CliKeeper::new(home.target.clone(), None);
    let locked = store::LockedStore::lock(&home.target.store).unwrap();
    for _ in 0..3 {
        keeper.before_tick(false).await;
        keeper.store_history(keeper.history(&mut Default::default()), true);
    }
    assert!(keeper.is_scan_late());
    assert!(matches!(store::CopyManifest::read(&home.target.store), Err(Error::NoCopy(_))));
    drop(locked);
    keeper.idle().await;
    assert_eq!(home.save().unwrap(), None);
}

#[test]
fn credentials_are_left_out_of_the_saved_copy_and_survive_a_rollback() {
    let mut home = Home::new();
    home.write("bin/node", "interpreter");
    home.write("app/main.js", "good");
    home.write("app/conf/auth.json", "old token");
    home.target.cli.program = "node".into();
    assert!(matches!(home.save(), Err(Error::Launcher(_))));
    home.target.cli.install_paths = vec![home.path("app/main.js"), home.path("app")];
    home.save().unwrap();
    assert_eq!((home.count("store/copy-0"), home.count("store/copy-0/0/conf")), (1, 0));
    home.write("app/main.js", "bad");
    home.write("app/conf/auth.json", "new token");
    restore(&home.target).unwrap();
    assert_eq!([home.read("app/main.js"), home.read("app/conf/auth.json")], ["good", "new token"]);

    home.write(".codex/config.toml", "");
    for broad in ["", ".codex", "app/conf/auth.json"] {
        home.target.cli.install_paths = vec![home.path(broad)];
        assert!(matches!(home.save(), Err(Error::TooBroad(_) | Error::NotOwned(_))), "{broad}");
    }
    assert!(matches!(restore(&home.target), Err(Error::Reconfigured)));
}

#[test]
fn an_installation_that_is_shared_or_owned_by_another_user_is_left_alone() {
    let mut home = Home::npm();
    home.save().unwrap();
    home.link("bin/other", "cli");
    home.write("bin/cli", "newer");
    assert!(matches!(home.save(), Err(Error::Shared { .. })));
    assert!(matches!(restore(&home.target), Err(Error::Shared { .. })));
    assert_eq!(home.read("bin/other"), "newer");
    home.target.uid += 1;
    assert!(matches!(home.save(), Err(Error::NotOwned(_))));
}

#[test]
fn a_damaged_saved_copy_is_never_restored_and_is_replaced_by_the_next_save() {
    let home = Home::npm();
    home.save().unwrap();
    home.write("store/copy-0/0/dist/cli.js", "gooD");
    assert!(home.save().unwrap().is_some());
    home.write("store/copy-1/0/dist/cli.js", "gooD");
    home.write("bin/cli", "newer");
    assert!(matches!(restore(&home.target), Err(Error::Damaged(_))));
    assert_eq!(home.read("bin/cli"), "newer");
}

#[test]
fn interrupted_and_oversized_saves_keep_the_previous_copy() {
    let home = Home::npm();
    home.save().unwrap();
    for leftover in ["store/copy-1/0/half", "store/manifest.json.new", "lib/node_modules/@v/.cli.zeta-bft-restore/half"]
    {
        home.write(leftover, "half");
    }
    fs::File::create(home.path("bin/cli")).unwrap().set_len(tree::BYTES_MAX + 1).unwrap();
    assert!(matches!(home.save(), Err(Error::TooLarge { .. })));
    restore(&home.target).unwrap();
    home.save().unwrap();
    assert_eq!((home.read("bin/cli").as_str(), home.count("store"), home.count("lib/node_modules/@v")), ("good", 4, 1));
}

#[tokio::test]
async fn an_update_must_start_promptly_only_if_the_last_ticks_of_the_saved_version_did() {
    for (starts, expected) in
        [(&[][..], false), (&[true], true), (&[false, true, true], false), (&[false, true, true, true], true)]
    {
        let home = Home::npm();
        let mut wrapper = Wrapper::updated(&home, "1.0").await;
        for is_prompt in starts {
            wrapper.begin().await;
            assert!(!wrapper.1.must_start_promptly(), "nothing is on trial");
            wrapper.1.record_run(Some(*is_prompt)).await;
            wrapper.end(GOOD, None).await;
        }

        home.write("bin/cli", "2.0.0");
        let mut restarted = Wrapper::start(&home);
        restarted.begin().await;
        restarted.1.record_run(Some(!expected)).await;
        assert_eq!(restarted.1.must_start_promptly(), expected, "{starts:?}");
    }
}
