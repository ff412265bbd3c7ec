//! Saving and restoring constructed installations.

use super::error::RollbackError as Error;
use super::installation::Installation;
use super::target::{Cli, Target};
use super::{Keeper, restore, store, tree};
use crate::protocol::types::PersonaId;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;

const PACKAGE: &str = "lib/node_modules/@v/cli";

struct Home {
    dir: tempfile::TempDir,
    target: Target,
}

impl Home {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let target = Target {
            cli: Cli { program: "cli".into(), install_paths: Vec::new() },
            uid: rustix::process::geteuid().as_raw(),
            home: Some(dir.path().into()),
            store: dir.path().join("store"),
            search_path: vec![dir.path().join("first"), dir.path().join("bin")],
            protected: vec![dir.path().into()],
            peers: vec![(PersonaId::new("vera").unwrap(), Cli { program: "other".into(), install_paths: Vec::new() })],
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
fn hoisted_dependencies_are_restored_inside_the_package_and_shared_ones_stay() {
    let home = Home::npm();
    home.write("lib/node_modules/@s/a/package.json", r#"{"dependencies": {"b": "1", "@v/cli": "1", "absent": "1"}}"#);
    home.write("lib/node_modules/b/index.js", "b1");
    // The second round copies an installation that was itself restored.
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
fn the_binary_that_groks_script_starts_from_the_home_is_restored() {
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

#[tokio::test]
async fn only_the_installation_that_ran_a_good_tick_is_saved() {
    let home = Home::npm();
    let mut keeper = Keeper::of(home.target.clone());
    for (installed, update, good, expected) in [
        ("v1", None, true, "v1"),
        ("v2", None, false, "v1"),
        ("v3", Some("untested"), true, "v1"),
        ("v4", None, true, "v4"),
    ] {
        home.write("bin/cli", installed);
        keeper.before_tick().await;
        if let Some(update) = update {
            home.write("bin/cli", update);
        }
        keeper.after_tick(good);
        keeper.idle().await;
        home.remove("lib");
        restore(&home.target).unwrap();
        assert_eq!((home.read("bin/cli").as_str(), home.count("store")), (expected, 3));
    }
}

#[tokio::test]
async fn a_blocked_save_does_not_block_later_ticks() {
    let home = Home::npm();
    let mut keeper = Keeper::of(home.target.clone());
    let locked = store::Store::lock(&home.target.store).unwrap();
    for _ in 0..3 {
        keeper.before_tick().await;
        keeper.after_tick(true);
    }
    assert!(matches!(locked.manifest(), Err(Error::NoCopy(_))));
    drop(locked);
    keeper.idle().await;
    assert_eq!(home.save().unwrap(), None);
}

#[test]
fn credentials_are_neither_copied_nor_lost() {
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
fn a_shared_or_foreign_installation_is_left_alone() {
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
fn a_damaged_copy_replaces_nothing_and_the_next_save_renews_it() {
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
    assert_eq!((home.read("bin/cli").as_str(), home.count("store"), home.count("lib/node_modules/@v")), ("good", 3, 1));
}
