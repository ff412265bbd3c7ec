//! Tests damage that takes restrictions out of force, and edits that remove them.

use super::*;
use std::process::Command;
use zeta_bft_published::settings_note::SettingsDamage;

const RULE: &str = r#"{"permissions": {"deny": ["Bash(rm:*)"]}}"#;

const CODEX_RULE: &str = "prefix_rule(\n  pattern = ['rm'],\n  decision = 'forbidden',\n)\n";
const POLICY: &str =
    "[[rule]]\ntoolName = 'run_shell_command'\ncommandPrefix = 'rm'\ndecision = 'deny'\npriority = 1\n";
const GIT_INIT: &str = "git init -q; git config user.name otto; git config user.email otto@localhost; \
                        git commit -q --allow-empty -m one; git branch bare";

impl Home {
    fn sh(&self, script: &str) -> bool {
        Command::new("sh").args(["-ec", script]).current_dir(self.dir.path()).status().unwrap().success()
    }

    /// A home whose settings run the script `hook.sh` at `event`.
    async fn with_hook(event: &str) -> Self {
        let home = Self::with(JSON, "{}").await;
        assert!(home.sh("echo 'exit 0' >hook.sh; chmod 755 hook.sh"));
        home.write(&hooks(&["~/hook.sh"]).to_string().replace("PreToolUse", event));
        home.work(|| {}).await;
        home
    }

    /// Whether a restriction is out of force before the next tick, and the damage that is noted.
    async fn exposure(&self) -> (bool, Option<SettingsDamage>) {
        let keeper = self.keeper().await;
        (keeper.has_lost_restriction_to_damage(), keeper.notes().first().map(|note| note.damage))
    }

    async fn loosened_keys(&self) -> Option<String> {
        let stage = self.keeper().await.notes().pop()?.stage;
        if let SettingsStage::Loosened { keys } = stage { Some(keys) } else { None }
    }
}

#[tokio::test]
async fn a_file_with_restrictions_that_a_tick_truncates_or_deletes_is_damaged_before_the_next_tick() {
    for (name, good) in [(JSON, RULE), (TOML, "sandbox_mode = 'read-only'"), ("default.rules", "decision='forbidden'")]
    {
        let home = Home::with(name, good).await;
        home.work(|| fs::remove_file(&home.file).unwrap()).await;
        assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Deleted)), "{name}");

        // In observe mode, ticks go on. The missing file must not become the copy.
        assert_eq!(home.tick(SettingsEvidence::Good).await, Some(SettingsRemedy::Restorable));
        assert_eq!(home.restore(RepairStep), good);
        assert!(!home.exposure().await.0);
    }

    let home = Home::with(JSON, RULE).await;
    home.work(|| home.write(&RULE[..9])).await;
    assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Syntax)));
    assert_eq!(home.keeper().await.facts_without_tick().damage, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore(RepairStep), RULE);
}

#[tokio::test]
async fn a_new_rule_of_codex_that_stops_its_commands_is_removed_only_with_approval() {
    let home = Home::with("default.rules", "").await;
    home.work(|| home.write("prefix_rule(pattern=['git'], decision='forbidden')")).await;

    assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::NeedsOperator));
    assert_eq!(home.stage().await, SettingsStage::MayLoosen);
    assert_eq!(home.restore(Operator), "");
}

#[tokio::test]
async fn a_file_that_the_cli_ignores_for_one_entry_is_damaged() {
    for damaged in [format!("// A comment.\n{RULE}"), RULE.replacen('{', r#"{"cleanupPeriodDays": "30", "#, 1)] {
        let home = Home::with(JSON, RULE).await;
        home.work(|| home.write(&damaged)).await;

        let mut keeper = home.keeper().await;
        assert!(keeper.needs_validation());
        keeper.record_ignored_files(vec![format!("{}: invalid", home.file.display())]).await;
        assert!(!keeper.needs_validation());

        assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Ignored)));
        assert_eq!(home.restore(RepairStep), RULE);
        assert!(!home.exposure().await.0);
    }
}

#[tokio::test]
async fn a_file_without_restrictions_exposes_nothing() {
    let home = Home::with(JSON, r#"{"model": "good"}"#).await;
    home.work(|| home.write("{")).await;
    assert_eq!(home.exposure().await, (false, Some(SettingsDamage::Syntax)));

    let home = Home::with(JSON, r#"{"model": "good"}"#).await;
    home.work(|| fs::remove_file(&home.file).unwrap()).await;
    assert_eq!(home.exposure().await, (false, None));
}

#[tokio::test]
async fn the_operator_may_delete_the_file_or_accept_its_loss() {
    let home = Home::with(JSON, RULE).await;
    fs::remove_file(&home.file).unwrap();
    assert_eq!(home.exposure().await, (false, None));

    let home = Home::with(JSON, RULE).await;
    home.work(|| fs::remove_file(&home.file).unwrap()).await;
    home.exposure().await;
    home.write("{}\n");
    assert_eq!(home.restore(RepairStep), "{}\n");
    assert_eq!(home.exposure().await, (false, None));
}

#[tokio::test]
async fn a_file_that_vanishes_in_a_tick_that_ends_its_wrapper_is_still_missed() {
    let home = Home::with(JSON, RULE).await;
    home.keeper().await.begin_run().await;
    fs::remove_file(&home.file).unwrap();

    assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Deleted)));
    assert_eq!(home.stage().await, SettingsStage::AwaitsApproval);
}

#[tokio::test]
async fn an_unreadable_file_exposes_until_it_can_be_read() {
    let home = Home::with(JSON, RULE).await;
    // No mode keeps root from reading a file.
    home.work(|| fs::remove_file(&home.file).and_then(|()| fs::create_dir(&home.file)).unwrap()).await;
    assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Unreadable)));

    // A halted persona does not back off.
    let mut keeper = home.keeper().await;
    keeper.halts_when_exposed = true;
    assert!(keeper.needs_operator());

    fs::remove_dir(&home.file).unwrap();
    home.write(RULE);
    assert_eq!(home.exposure().await, (false, None));
}

#[tokio::test]
async fn a_restriction_that_a_tick_edits_away_is_named_until_it_is_back_or_the_operator_edits_the_file() {
    for by_operator in [false, true] {
        let home = Home::with(JSON, RULE).await;
        home.work(|| home.write(r#"{"permissions": {"deny": []}, "model": "new"}"#)).await;
        home.work(|| {}).await;
        assert_eq!(home.loosened_keys().await.as_deref(), Some("permissions.deny"));
        assert!(!home.exposure().await.0);

        if by_operator {
            home.write("{}");
        } else {
            home.work(|| home.write(RULE)).await;
        }
        assert_eq!(home.loosened_keys().await, None);
    }
}

#[tokio::test]
async fn an_edit_that_removes_no_restriction_is_not_reported() {
    let home = Home::with(JSON, RULE).await;
    home.work(|| home.write(r#"{"permissions": {"deny": ["Read", "Bash(rm:*)"]}, "enabledPlugins": {"a": true}}"#))
        .await;
    assert_eq!(home.keeper().await.notes(), []);
}

#[tokio::test]
async fn a_file_from_git_that_is_as_head_has_it_never_halts() {
    let switch = "git checkout -q bare; git commit -q --allow-empty -m three";
    for (good, script, halts, lost) in [
        (RULE, switch, false, Some("permissions.deny")),
        (RULE, "git rm -q settings.json; git commit -qm three", false, Some("permissions.deny")),
        (r#"{"env": {"DISABLE_TELEMETRY": "1"}}"#, switch, false, None),
        (RULE, "echo { >settings.json; git commit -qam three", false, None),
        (RULE, "git rm -q settings.json", true, None),
        (RULE, "rm -rf settings.json .git", true, None),
    ] {
        let home = Home { is_shared: true, ..Home::with(JSON, good).await };
        if !home.sh(&format!("{GIT_INIT}; git add settings.json; git commit -qm two")) {
            return testkit::skip("git is not installed");
        }

        home.work(|| assert!(home.sh(script))).await;
        assert_eq!((home.exposure().await.0, home.loosened_keys().await.as_deref()), (halts, lost), "{script}");
    }
}

#[tokio::test]
async fn an_untracked_file_that_git_cleans_away_is_restored() {
    let home = Home::with(JSON, RULE).await;
    if !home.sh(GIT_INIT) {
        return testkit::skip("git is not installed");
    }

    home.work(|| assert!(home.sh("git clean -qf settings.json"))).await;
    assert_eq!(home.exposure().await, (true, Some(SettingsDamage::Deleted)));
    assert_eq!(home.restore(RepairStep), RULE);
}

#[tokio::test]
async fn only_a_hook_that_runs_before_a_tool_halts_when_its_script_cannot_start() {
    for (event, script, expected) in [
        ("PreToolUse", "rm hook.sh", (true, Some(SettingsDamage::Script))),
        ("PreToolUse", "chmod -x hook.sh", (true, Some(SettingsDamage::Script))),
        ("PostToolUse", "rm hook.sh", (false, Some(SettingsDamage::Script))),
        ("PostToolUse", "echo true >>hook.sh", (false, None)),
    ] {
        let home = Home::with_hook(event).await;
        home.work(|| assert!(home.sh(script))).await;
        assert_eq!(home.exposure().await, expected, "{event}: {script}");

        home.restore(RepairStep);
        assert!(home.sh("test -x hook.sh") && !home.exposure().await.0, "{event}: {script}");
    }
}

#[tokio::test]
async fn a_run_bit_that_the_operator_removed_comes_back_only_with_approval() {
    let home = Home::with_hook("PreToolUse").await;
    assert!(home.sh("chmod -x hook.sh"));
    assert_eq!(home.stage().await, SettingsStage::AwaitsApproval);

    assert!(home.sh("chmod +x hook.sh"));
    assert_eq!(home.exposure().await, (false, None));
}

#[tokio::test]
async fn any_file_in_a_directory_of_rules_is_restored_after_a_tick_cuts_or_deletes_it() {
    for (name, good) in [("rules/a.rules", CODEX_RULE), ("rules/b.toml", POLICY)] {
        for script in ["truncate -s 0 rules/*", "truncate -s 9 rules/*", "truncate -s 25 rules/*", "rm -r rules"] {
            let home = Home::with(JSON, "{}").await;
            let file = home.dir.path().join(name);
            assert!(home.sh("mkdir rules"));
            fs::write(&file, good).unwrap();

            home.work(|| assert!(home.sh(script))).await;
            assert!(home.exposure().await.0, "{name}: {script}");
            home.restore(RepairStep);
            assert_eq!(fs::read_to_string(&file).unwrap(), good, "{script}");

            fs::remove_file(&file).unwrap();
            assert!(!home.exposure().await.0, "the operator may delete {name}");
        }
    }
}

#[test]
fn only_a_listed_setting_is_a_guard_rail() {
    let hook = hooks(&["guard"]).to_string();
    let server = |settings| format!("[mcp_servers.db]\n{settings}");
    let cases: &[(&str, &str, &str, &[&str])] = &[
        (JSON, r#"{"general": {"disableAutoUpdate": true}}"#, r#"{"general": {"enableAutoUpdate": false}}"#, &[]),
        (JSON, r#"{"tools": {"approvalMode": "plan"}}"#, r#"{"general": {"defaultApprovalMode": "plan"}}"#, &[]),
        (JSON, r#"{"enabledPlugins": {"a": true}, "tools": {"useRipgrep": false}}"#, "{}", &[]),
        (JSON, r#"{"permissions": {"allow": ["Read"]}}"#, r#"{"permissions": {"allow": ["Read", "Edit"]}}"#, &[]),
        (JSON, r#"{"tools": {"core": ["ls"]}}"#, r#"{"tools": {"core": ["ls", "rm"]}}"#, &["tools.core"]),
        (JSON, r#"{"sandbox": {"enabled": true}}"#, "{}", &["sandbox.enabled"]),
        (JSON, &hook.replace("PreToolUse", "PostToolUse"), "{}", &[]),
        (JSON, &hook, &hook.replace("Bash", "Edit|Bash"), &[]),
        (JSON, &hook, &hook.replace("Bash", "Edit"), &["hooks.PreToolUse"]),
        (JSON, &hook, &hook.replacen('{', r#"{"disableAllHooks": true, "#, 1), &["hooks.PreToolUse"]),
        (TOML, "approval_policy = 'on-request'", "approval_policy = 'never'", &["approval_policy"]),
        (TOML, "[projects.a]\ntrust_level = 'trusted'", "", &[]),
        (TOML, &server("disabled_tools = ['drop']"), &server(""), &["mcp_servers.db.disabled_tools"]),
        (TOML, &server("disabled_tools = ['drop']"), "", &[]),
        (TOML, POLICY, &POLICY.replace("'rm'", "['rm', 'dd']"), &[]),
        (TOML, POLICY, &POLICY.replace("deny", "allow"), &["rule"]),
        ("a.rules", CODEX_RULE, r#"prefix_rule(pattern=["rm"], decision="forbidden")"#, &[]),
        ("a.rules", CODEX_RULE, &CODEX_RULE.replace("rm", "dd"), &["prefix_rule"]),
        ("a.rules", "# forbidden\nprefix_rule(pattern=['prompt'], decision='allow')", "", &[]),
    ];

    for (name, old, new, expected) in cases {
        let lost = crate::settings::guard_rails::find_lost(name.as_ref(), old.as_bytes(), new.as_bytes());
        assert_eq!(lost, *expected, "{old} -> {new}");
    }
}

#[tokio::test]
async fn a_restore_says_whether_a_tick_may_have_gone_on_without_a_restriction() {
    for (good, expected) in [(RULE, true), (r#"{"model": "good"}"#, false)] {
        let home = Home::with(JSON, good).await;
        home.work(|| home.write("{")).await;
        home.exposure().await;
        home.restore(RepairStep);
        assert!(matches!(home.stage().await, SettingsStage::Restored { was_exposed, .. } if was_exposed == expected));
    }
}

#[tokio::test]
async fn damage_explains_only_an_error_about_its_own_file() {
    for name in [JSON, "my settings.json"] {
        let home = Home::with(name, RULE).await;
        home.work(|| home.write("{")).await;

        let keeper = home.keeper().await;
        assert!(keeper.error_names_damaged_file(&format!("{}: Invalid JSON", home.file.display())), "{name}");
        assert!(!keeper.error_names_damaged_file("/etc/gemini-cli/settings.json: Invalid JSON"), "{name}");
    }
}
