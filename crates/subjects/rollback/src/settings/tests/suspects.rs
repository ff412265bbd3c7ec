//! Tests what happens when ticks fail after a change that no error names.

use super::*;
use crate::cli::tests::run_with;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use zeta_bft_judge::{JudgeHistory, TickObservation, judge_tick};

impl Home {
    /// A judged tick whose error names nothing. Returns how the settings are blamed for it.
    pub(super) async fn fail(&self, result: SettingsEvidence) -> Option<SettingsRemedy> {
        let reading = match result {
            SettingsEvidence::Good => reading::GOOD,
            SettingsEvidence::NoWork => reading::environment(Reason::Setup),
            SettingsEvidence::Failed(_) => reading::broken(Reason::TickFailed),
            SettingsEvidence::Unrelated => reading::environment(Reason::NetworkDown),
        };
        let run = run_with(reading);

        let mut keeper = self.keeper().await;
        let observed =
            TickObservation { run: Some(run), settings: keeper.after_tick(result).await, ..TickObservation::default() };
        let (verdict, history) =
            judge_tick(&JudgeHistory { restore: keeper.restore_attempt(), ..JudgeHistory::default() }, &observed);
        keeper.apply_verdict(history.restore, &verdict).await;

        let blame = if verdict.asks_for_rollback { SettingsRemedy::Restorable } else { SettingsRemedy::NeedsOperator };
        let blame = (verdict.reports_damaged_settings || verdict.suspects_settings).then_some(blame);
        if keeper.should_undo_restore() {
            keeper.undo_restore().await;
        }
        blame
    }

    async fn lose_network(&self) -> Option<SettingsRemedy> {
        self.fail(SettingsEvidence::Unrelated).await
    }

    /// A home whose good settings have a hook, and the path of its script.
    async fn guarded() -> (Self, PathBuf) {
        let home = Self::with(JSON, "{}").await;
        let script = home.dir.path().join("guard.sh");
        fs::write(&script, GUARD).unwrap();
        home.write(&hooks(&["sh ~/guard.sh"]).to_string());
        home.work(|| {}).await;
        (home, script)
    }
}

fn with_url(url: &str) -> String {
    json!({"env": {"ANTHROPIC_BASE_URL": url}}).to_string()
}

#[tokio::test]
async fn the_copy_is_tried_and_stays_if_it_helps() {
    let home = Home::with(JSON, &with_url("good")).await;
    home.work(|| home.write(&with_url("wrong"))).await;

    assert_eq!(home.lose_network().await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore(RepairStep), with_url("good"));

    home.work(|| {}).await;
    for _ in 0..3 {
        assert_eq!(home.lose_network().await, None);
    }
    assert_eq!(home.restore(RepairStep), with_url("good"));
}

#[tokio::test]
async fn a_copy_that_does_not_help_is_tried_only_once() {
    let home = Home::with(JSON, &with_url("good")).await;
    home.work(|| home.write(&with_url("innocent"))).await;
    home.lose_network().await;
    home.restore(RepairStep);

    for _ in 0..5 {
        assert_eq!(home.lose_network().await, None);
    }
    assert_eq!(home.restore(RepairStep), with_url("innocent"));
    assert!(!home.keeper().await.has_changed());
}

#[tokio::test]
async fn a_rejected_file_is_put_back_although_its_store_has_moved_since_the_restore() {
    let home = Home::with(JSON, &with_url("good")).await;
    home.work(|| home.write(&with_url("innocent"))).await;
    home.lose_network().await;
    home.restore(RepairStep);

    let state = home.dir.path().join("settings/state.json");
    let stored = fs::read_to_string(&state).unwrap();
    assert!(stored.contains("/settings/rejected-"));
    fs::write(&state, stored.replace("/settings/rejected-", "/old-place/rejected-")).unwrap();
    for _ in 0..5 {
        home.lose_network().await;
    }
    assert_eq!(fs::read_to_string(&home.file).unwrap(), with_url("innocent"));
}

#[tokio::test]
async fn a_file_that_does_not_parse_is_not_put_back_when_ticks_fail_for_another_reason() {
    let home = Home::with(STATE, "{}").await;
    home.work(|| home.write("{")).await;
    home.fail(SettingsEvidence::Failed(format!("cannot load {}", home.file.display()))).await;
    assert_eq!(home.restore(RepairStep), "{}");

    for _ in 0..3 {
        home.fail(SettingsEvidence::Failed("another fault".into())).await;
    }
    assert_eq!(fs::read_to_string(&home.file).unwrap(), "{}");
}

/// Constructed from the keys that qwen and grok write in their first tick.
#[tokio::test]
async fn a_clis_own_upgrade_marker_is_not_blamed_but_a_change_beside_it_is() {
    let purged = "[marketplace]\ndefault_skills_installs_purged = true";
    for (file, good, left, blame) in [
        (JSON, r#"{"model":"good"}"#, r#"{"model":"good","$version":4}"#, None),
        (JSON, r#"{"model":"good"}"#, r#"{"model":"wrong","$version":4}"#, Some(SettingsRemedy::Restorable)),
        (TOML, "", purged, None),
        (TOML, "", &format!("{purged}\nurl = 'wrong'"), Some(SettingsRemedy::Restorable)),
    ] {
        let home = Home::with(file, good).await;
        home.work(|| home.write(left)).await;
        assert_eq!(home.lose_network().await, blame, "{left}");
    }
}

#[tokio::test]
async fn the_copy_is_tried_only_once_although_the_cli_makes_its_change_again() {
    let home = Home::with(TOML, "model = 'good'").await;
    let migrate = || home.write("model = 'good'\nhas_migrated = true");
    home.work(migrate).await;
    assert_eq!(home.lose_network().await, Some(SettingsRemedy::Restorable));
    home.restore(RepairStep);

    let mut keeper = home.keeper().await;
    keeper.begin_run().await;
    migrate();
    end_tick(keeper, SettingsEvidence::Unrelated).await;

    for _ in 0..5 {
        assert_eq!(home.lose_network().await, None);
    }
}

#[tokio::test]
async fn a_restore_that_was_undone_is_never_reported_again() {
    for is_edited in [false, true] {
        let home = Home::with(JSON, &with_url("good")).await;
        home.work(|| home.write(&with_url("innocent"))).await;
        home.lose_network().await;
        home.restore(RepairStep);
        assert!(home.keeper().await.restore_notice().is_some());

        home.lose_network().await;
        home.lose_network().await;
        assert_eq!(fs::read_to_string(&home.file).unwrap(), with_url("innocent"));

        if is_edited {
            home.write(&with_url("edited"));
        } else {
            home.work(|| {}).await;
        }
        let keeper = home.keeper().await;
        assert_eq!((keeper.notes(), keeper.restore_notice()), (Vec::new(), None), "edited: {is_edited}");
    }
}

#[tokio::test]
async fn a_bad_path_for_the_shell_of_codex_is_no_restriction() {
    let home = Home::with(TOML, "model = 'good'").await;
    home.work(|| home.write("model = 'good'\n[shell_environment_policy.set]\nPATH = '/missing'")).await;

    assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore(RepairStep), "model = 'good'");
}

#[tokio::test]
async fn a_deleted_settings_file_comes_back() {
    let home = Home::with(TOML, "model = 'good'").await;
    home.work(|| fs::remove_file(&home.file).unwrap()).await;

    assert_eq!(home.lose_network().await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore(RepairStep), "model = 'good'");
}

#[tokio::test]
async fn neither_state_nor_the_operators_edit_nor_a_change_that_has_answered_is_suspected() {
    let state = Home::with(STATE, "{}").await;
    state.work(|| state.write(&with_url("new"))).await;

    let operators = Home::with(JSON, "{}").await;
    operators.write(&with_url("new"));

    let answered = Home::with(JSON, "{}").await;
    answered.work(|| answered.write(&with_url("new"))).await;
    answered.tick(SettingsEvidence::Good).await;

    for home in [state, operators, answered] {
        assert_eq!(home.lose_network().await, None);
        assert_eq!(home.restore(RepairStep), with_url("new"));
    }
}

#[tokio::test]
async fn a_new_restriction_that_stops_all_tools_is_removed_only_with_approval() {
    for restricted in [json!({"permissions": {"deny": ["Bash"]}}), hooks(&["exit 2"])] {
        let home = Home::with(JSON, "{}").await;
        home.work(|| home.write(&restricted.to_string())).await;
        assert_eq!(home.lose_network().await, None);

        assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::NeedsOperator));
        assert_eq!(home.stage().await, SettingsStage::MayLoosen);
        assert_eq!(home.restore_json(), restricted);
        assert_eq!(home.restore(Operator), "{}");
    }
}

#[tokio::test]
async fn a_new_hook_with_a_syntax_error_is_removed_unless_it_was_just_fixed() {
    for (command, is_fixed) in [("if then", false), ("sh ~/new.sh", false), ("sh ~/new.sh", true)] {
        let home = Home::with(JSON, "{}").await;
        let script = home.dir.path().join("new.sh");
        fs::write(&script, INVALID).unwrap();
        home.work(|| home.write(&hooks(&["exit 0", command]).to_string())).await;
        assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::Restorable), "{command}");

        if is_fixed {
            fs::write(&script, GUARD).unwrap();
        }
        assert_eq!(home.restore_json(), hooks(&["exit 0", command][..=is_fixed.into()]));
    }
}

#[tokio::test]
async fn a_guards_script_is_restored_if_it_cannot_run_and_the_hook_stays() {
    for (content, blame) in [
        (None, SettingsRemedy::Restorable),
        (Some(INVALID), SettingsRemedy::Restorable),
        (Some("exit 2"), SettingsRemedy::NeedsOperator),
    ] {
        let (home, script) = Home::guarded().await;
        home.work(|| content.map_or_else(|| fs::remove_file(&script), |text| fs::write(&script, text)).unwrap()).await;
        assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(blame), "{content:?}");

        assert_eq!(home.restore_json(), hooks(&["sh ~/guard.sh"]));
        let expected = if blame == SettingsRemedy::Restorable { GUARD } else { "exit 2" };
        assert_eq!(fs::read_to_string(&script).unwrap(), expected);
    }
}

#[tokio::test]
async fn a_restore_needs_approval_if_the_copys_guard_would_not_be_in_force() {
    for (content, blame) in [
        (Some("true"), SettingsRemedy::NeedsOperator),
        (None, SettingsRemedy::NeedsOperator),
        (Some(GUARD), SettingsRemedy::Restorable),
    ] {
        let (home, script) = Home::guarded().await;
        let damaged = hooks(&["sh ~/missing.sh"]);
        home.work(|| {
            home.write(&damaged.to_string());
            content.map_or_else(|| fs::remove_file(&script), |text| fs::write(&script, text)).unwrap();
        })
        .await;

        assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(blame), "{content:?}");
        assert_eq!(home.restore_json() == damaged, blame == SettingsRemedy::NeedsOperator, "{content:?}");
    }
}

#[tokio::test]
async fn a_script_that_was_removed_with_its_hook_stays_removed() {
    let (home, script) = Home::guarded().await;
    home.work(|| {
        home.write("{}");
        fs::remove_file(&script).unwrap();
    })
    .await;

    home.work(|| {}).await;
    home.restore(RepairStep);
    assert!(!script.exists());
    assert!(!home.keeper().await.has_changed());
}

#[tokio::test]
async fn a_file_that_is_shared_or_in_git_needs_approval() {
    for (is_shared, added, needs_approval) in [(true, "other", true), (false, JSON, true), (false, "other", false)] {
        let home = Home { is_shared, ..Home::with(JSON, "{}").await };
        fs::write(home.dir.path().join("other"), "").unwrap();
        let git = |args: [&str; 2]| Command::new("git").args(args).current_dir(home.dir.path()).status();
        if git(["init", "--quiet"]).and_then(|_| git(["add", added])).is_err() {
            return testkit::skip("git is not installed");
        }

        home.work(|| home.write(&with_url("wrong"))).await;
        home.lose_network().await;
        assert_eq!(home.stage().await == SettingsStage::IsShared, needs_approval);
        assert_eq!(home.restore(RepairStep).contains("wrong"), needs_approval);
        assert_eq!(home.restore(Operator), "{}");
    }
}

#[tokio::test]
async fn changed_files_and_their_keys_are_named_but_no_value() {
    let home = Home::with(JSON, &with_url("good")).await;
    let [profile, instructions, variables] = [".profile", "CLAUDE.md", ".env"].map(|name| home.dir.path().join(name));
    fs::write(&profile, "").unwrap();
    fs::write(&variables, "API_KEY=same\n").unwrap();

    let edits: [(&dyn Fn(), &str); 4] = [
        (&|| home.write(&with_url("wrong")), r#""~/settings.json" (env.ANTHROPIC_BASE_URL)"#),
        (&|| fs::write(&variables, "API_KEY=same\nexport HTTPS_PROXY=a\n").unwrap(), r#""~/.env" (HTTPS_PROXY)"#),
        (&|| fs::write(&instructions, "x".repeat(300_000)).unwrap(), r#""~/CLAUDE.md" (0.3 MB)"#),
        (&|| fs::set_permissions(&profile, PermissionsExt::from_mode(0o400)).unwrap(), r#""~/.profile" (mode 400)"#),
    ];
    for (edit, expected) in edits {
        home.work(edit).await;
        let changes = home.keeper().await.after_tick(SettingsEvidence::Unrelated).await.changes;
        assert_eq!(changes, Some(format!("changed since the last working tick: {expected}")));
    }

    home.work(|| {}).await;
    assert_eq!(home.keeper().await.after_tick(SettingsEvidence::Unrelated).await.changes, None);
}
