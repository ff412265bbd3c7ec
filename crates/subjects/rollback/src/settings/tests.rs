//! Tests the settings' trial and restore on constructed files.

mod guard_rails;
mod invariant;
mod other_files;
mod released;
mod suspects;

use super::hooks::HookDirectories;
use super::trial::SettingsTracker;
use super::watched::PersonaFiles;
use super::{SettingsKeeper, restore_settings, state};
use crate::target::RestoreRequester::{self, Operator, RepairStep};
use crate::target::{CliLocation, RollbackTarget};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_harness::reading;
use zeta_bft_harness::settings_files::{RuleDir, SettingsFile};
use zeta_bft_judge::{RepairAttempt, SettingsEvidence, SettingsRemedy, TickVerdict};
use zeta_bft_published::settings_note::SettingsStage;

const STATE: &str = ".claude.json";
const JSON: &str = "settings.json";
const LOCAL: &str = "settings.local.json";
const TOML: &str = "config.toml";
const GOOD_TOML: &str = "# A comment.\nmodel = 'good'\nbearer_token = 'old'\n";
/// A hook's script, and a version of it with a syntax error.
const GUARD: &str = "#!/bin/sh\nexit 0\n";
const INVALID: &str = "#!/bin/sh\nif then\n";

/// A home with a settings file, and [`LOCAL`] as a second one. Each tick has a new keeper, as after a restart of the wrapper.
struct Home {
    dir: tempfile::TempDir,
    file: PathBuf,
    is_shared: bool,
}

impl Home {
    async fn with(name: &str, good: &str) -> Self {
        // Every write is synced, which is slow on a disk.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let home = Self { file: dir.path().join(name), dir, is_shared: false };
        home.write(good);
        assert_eq!(home.tick(SettingsEvidence::Good).await, None);
        home
    }

    async fn keeper(&self) -> SettingsKeeper {
        let home = self.dir.path();
        let is_state = self.file.ends_with(STATE);
        let file = SettingsFile { path: self.file.clone(), is_cli_state: is_state, is_shared: self.is_shared };
        let files = PersonaFiles {
            settings: vec![file, SettingsFile::user_edited(home.join(LOCAL))],
            rule_dirs: ["rules", "toml"]
                .map(|extension| RuleDir { path: home.join("rules"), extension, is_shared: false })
                .into(),
            other_files: [home.join(".profile"), home.join("CLAUDE.md"), home.join(".env")].into(),
            working_dir: home.into(),
            hook_directories: HookDirectories { home: home.into(), working_dir: Some(home.into()) },
            shares_working_dir: false,
        };

        let dir = home.join(state::SETTINGS_STORE);
        let mut keeper = SettingsKeeper::from_tracker(SettingsTracker { store_dir: dir, files });
        keeper.before_tick().await;
        keeper
    }

    async fn tick(&self, result: SettingsEvidence) -> Option<SettingsRemedy> {
        end_tick(self.keeper().await, result).await
    }

    async fn edit_in_tick(&self, content: &str) {
        self.work(|| self.write(content)).await;
    }

    /// A tick that works, and does `edit`.
    async fn work(&self, edit: impl FnOnce()) {
        let mut keeper = self.keeper().await;
        keeper.begin_run().await;
        edit();
        assert_eq!(end_tick(keeper, SettingsEvidence::Good).await, None);
    }

    async fn reject(&self) -> Option<SettingsRemedy> {
        self.tick(SettingsEvidence::Failed(format!("Error in {}", self.file.display()))).await
    }

    async fn stage(&self) -> SettingsStage {
        self.keeper().await.notes().remove(0).stage
    }

    /// Returns the file's content afterwards.
    fn restore(&self, requester: RestoreRequester) -> String {
        let target = RollbackTarget {
            cli: CliLocation { program: "cli".into(), install_paths: Vec::new() },
            uid: rustix::process::geteuid().as_raw(),
            home: None,
            store: self.dir.path().into(),
            search_path: Vec::new(),
            protected_dirs: Vec::new(),
            peer_clis: Vec::new(),
            personas_of_other_users: Vec::new(),
        };
        restore_settings(&target, requester).unwrap();
        fs::read_to_string(&self.file).unwrap_or_default()
    }

    fn restore_json(&self) -> Value {
        serde_json::from_str(&self.restore(RepairStep)).unwrap()
    }

    fn write(&self, content: &str) {
        fs::write(&self.file, content).unwrap();
    }
}

/// Ends a tick without suspecting any change. Returns the damage that is certain.
async fn end_tick(mut keeper: SettingsKeeper, result: SettingsEvidence) -> Option<SettingsRemedy> {
    let is_good = result == SettingsEvidence::Good;
    let damage = keeper.after_tick(result).await.damage;

    let reading = if is_good { reading::GOOD } else { reading::broken(Reason::TickFailed) };
    let attempt =
        keeper.restore_attempt().map(|attempt| RepairAttempt { helped: attempt.helped || is_good, ..attempt });
    keeper
        .apply_verdict(attempt, &TickVerdict { should_save_settings_copy: is_good, ..TickVerdict::new(reading) })
        .await;
    damage
}

fn hooks(commands: &[&str]) -> Value {
    let hooks: Vec<_> = commands.iter().map(|command| json!({"type": "command", "command": command})).collect();
    json!({"hooks": {"PreToolUse": [{"matcher": "Bash", "hooks": hooks}]}})
}

#[tokio::test]
async fn a_ticks_damage_is_restored_and_the_rejected_file_is_kept_private() {
    let home = Home::with(TOML, GOOD_TOML).await;
    for (addition, error) in [
        ("model = 'twice'", ""),
        ("approval_policy = 'nevr'", "Error loading config.toml: unknown variant in `approval_policy`"),
        ("model_provider = 'nope'", "Model provider `nope` not found"),
        ("[mcp_servers.db]\ncommand = 'db'\nenv.TOKEN = 't'", "required MCP servers failed to initialize: db: closed"),
    ] {
        let damaged = format!("{GOOD_TOML}{addition}\n");
        home.edit_in_tick(&damaged).await;
        assert_eq!(
            home.tick(SettingsEvidence::Failed(error.into())).await,
            Some(SettingsRemedy::Restorable),
            "{addition}"
        );
        assert_eq!(home.restore(RepairStep), GOOD_TOML);

        let SettingsStage::Restored { kept_in, .. } = home.stage().await else { panic!("no restore is noted") };
        let rejected = fs::read_dir(kept_in).unwrap().next().unwrap().unwrap().path();
        assert_eq!(fs::read_to_string(&rejected).unwrap(), damaged);
        assert_eq!(rejected.metadata().unwrap().mode() & 0o077, 0);
    }
}

#[tokio::test]
async fn an_edit_is_not_blamed_for_an_error_that_does_not_point_at_it() {
    let home = Home::with(JSON, "{}").await;
    home.edit_in_tick(r#"{"model": "other", /* Gemini allows this. */ "permissions": {"deny": ["Bash"]}}"#).await;

    for error in ["killed by signal 11", "Bash was denied", "Error in /etc/cli/settings.json"] {
        assert_eq!(home.tick(SettingsEvidence::Failed(error.into())).await, None, "{error}");
    }
    assert_eq!(home.tick(SettingsEvidence::NoWork).await, None);
}

#[tokio::test]
async fn an_edit_between_ticks_needs_approval_unless_only_the_cli_writes_the_file() {
    for (name, after_votes) in [(JSON, "{"), (STATE, "{}")] {
        let home = Home::with(name, "{}").await;
        home.write("{");
        home.reject().await;

        assert_eq!(home.restore(RepairStep), after_votes);
        assert_eq!(home.restore(Operator), "{}");
    }
}

#[tokio::test]
async fn state_that_is_damaged_again_before_any_good_tick_does_not_hide_a_bad_release() {
    let home = Home::with(STATE, "{}").await;
    for blame in [Some(SettingsRemedy::Restorable), None] {
        home.write("{");
        assert_eq!(home.reject().await, blame);
        home.restore(RepairStep);
    }
}

#[tokio::test]
async fn only_hooks_that_surely_cannot_start_are_removed() {
    let home = Home::with(JSON, "{}").await;
    fs::write(home.dir.path().join("refuse.sh"), "exit 2").unwrap();
    let kept = ["sh ~/refuse.sh", "exit 2", "sh -c 'exit 2'", "sh $OTHER/x.sh", "~/x || exit 2", "python3 -m guard"];
    let broken = ["python3 ~/x.py", "\"$CLAUDE_PROJECT_DIR\"/x.sh", "A=1 uv run x.py", "/bin/sh ${HOME}/x.sh"];
    home.edit_in_tick(&hooks(&[&kept[..], &broken].concat()).to_string()).await;

    // A tick that calls no tool succeeds in spite of the hooks.
    assert_eq!(home.tick(SettingsEvidence::Good).await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore_json(), hooks(&kept));
}

#[tokio::test]
async fn a_hook_that_a_broken_one_replaced_comes_back() {
    let good = hooks(&["exit 2"]);
    let home = Home::with(JSON, &good.to_string()).await;
    home.edit_in_tick(&hooks(&["sh ~/x.sh"]).to_string()).await;
    home.tick(SettingsEvidence::NoWork).await;

    assert_eq!(home.restore_json(), good);
}

#[tokio::test]
async fn a_fix_made_after_the_last_tick_is_not_undone() {
    let home = Home::with(JSON, "{}").await;
    let hooked = hooks(&["sh ~/x.sh"]).to_string();
    home.edit_in_tick(&hooked).await;
    home.tick(SettingsEvidence::NoWork).await;

    home.write("{ }");
    assert_eq!(home.restore(RepairStep), "{ }");

    home.write(&hooked);
    fs::write(home.dir.path().join("x.sh"), "exit 2").unwrap();
    assert_eq!(home.restore(RepairStep), hooked);
}

#[tokio::test]
async fn a_restore_keeps_new_deny_rules_new_keys_and_a_logout() {
    let good = json!({"model": "good", "env": {"API_KEY": "old"}, "oauthAccount": {"id": 1}});
    let with_model = |model| json!({"model": model, "env": {"API_KEY": "new"}, "permissions": {"deny": ["Bash"]}});
    let home = Home::with(JSON, &good.to_string()).await;
    home.edit_in_tick(&with_model("bad").to_string()).await;
    home.reject().await;

    assert_eq!(home.restore_json(), with_model("good"));
}

#[tokio::test]
async fn truncated_state_gets_the_latest_login_wherever_it_was_cut() {
    let login = |key| json!({"oauthAccount": {"accountUuid": key}, "primaryApiKey": key}).to_string();
    for length in (0..login("new").len()).step_by(7) {
        let home = Home::with(STATE, &login("old")).await;
        home.edit_in_tick(&login("new")).await;
        home.write(&login("new")[..length]);
        home.reject().await;

        assert_eq!(home.restore(RepairStep), login("new"));
    }
}

#[tokio::test]
async fn a_key_in_a_file_that_does_not_parse_is_never_rolled_back() {
    let home = Home::with(TOML, GOOD_TOML).await;
    let rotated = GOOD_TOML.replace("old", "new");
    home.edit_in_tick(&format!("{rotated}[")).await;
    home.reject().await;
    assert_eq!(home.restore(RepairStep), rotated);

    let added = format!("{rotated}api_key = 'second'\n[");
    home.edit_in_tick(&added).await;
    assert_eq!(home.reject().await, Some(SettingsRemedy::NeedsOperator));
    assert_eq!(home.restore(Operator), added);
}

#[tokio::test]
async fn no_restore_drops_a_mistyped_deny_rule() {
    let home = Home::with(JSON, r#"{"permissions": {"deny": ["Read"]}}"#).await;
    home.edit_in_tick(r#"{"permissions": {"deny": ["Read" "Bash"]}}"#).await;
    home.reject().await;

    assert_eq!(home.stage().await, SettingsStage::HasMistypedRule);
    for requester in [RepairStep, Operator] {
        assert!(home.restore(requester).contains("Bash"));
    }

    let home = Home::with(TOML, "sandbox_mode = 'workspace-write'").await;
    home.edit_in_tick("sandbox_mode = 'workspace-write'\nsandbox_mode = 'read-only'").await;
    assert_eq!(home.reject().await, Some(SettingsRemedy::NeedsOperator));
}
