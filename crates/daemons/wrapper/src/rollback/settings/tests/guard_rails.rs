//! Tests damage that takes restrictions out of force, and edits that remove them.

use super::*;
use std::process::Command;
use zeta_bft_published::settings_note::Damage;

const RULE: &str = r#"{"permissions": {"deny": ["Bash(rm:*)"]}}"#;

impl Home {
    /// Whether a restriction is out of force before the next tick, and the damage that is noted.
    async fn exposure(&self) -> (bool, Option<Damage>) {
        let keeper = self.keeper().await;
        (keeper.is_exposed(), keeper.notes().first().map(|note| note.damage))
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
        assert_eq!(home.exposure().await, (true, Some(Damage::Deleted)), "{name}");

        // In observe mode, ticks go on. The missing file must not become the copy.
        assert_eq!(home.tick(TickResult::Good).await, Some(Blame::Restorable));
        assert_eq!(home.restore(Step), good);
        assert!(!home.exposure().await.0);
    }

    let home = Home::with(JSON, RULE).await;
    home.work(|| home.write(&RULE[..9])).await;
    assert_eq!(home.exposure().await, (true, Some(Damage::Syntax)));
    assert_eq!(home.keeper().await.facts().damage, Some(Blame::Restorable));
    assert_eq!(home.restore(Step), RULE);
}

#[tokio::test]
async fn a_new_rule_of_codex_that_stops_its_commands_is_removed_only_with_approval() {
    let home = Home::with("default.rules", "").await;
    home.work(|| home.write("prefix_rule(pattern=['git'], decision='forbidden')")).await;

    assert_eq!(home.fail(TickResult::NoWork).await, Some(Blame::NeedsOperator));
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
        keeper.set_ignored(vec![format!("{}: invalid", home.file.display())]).await;
        assert!(!keeper.needs_validation());

        assert_eq!(home.exposure().await, (true, Some(Damage::Ignored)));
        assert_eq!(home.restore(Step), RULE);
        assert!(!home.exposure().await.0);
    }
}

#[tokio::test]
async fn a_file_without_restrictions_exposes_nothing() {
    let home = Home::with(JSON, r#"{"model": "good"}"#).await;
    home.work(|| home.write("{")).await;
    assert_eq!(home.exposure().await, (false, Some(Damage::Syntax)));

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
    assert_eq!(home.restore(Step), "{}\n");
    assert_eq!(home.exposure().await, (false, None));
}

#[tokio::test]
async fn a_file_that_vanishes_in_a_tick_that_ends_its_wrapper_is_still_missed() {
    let home = Home::with(JSON, RULE).await;
    home.keeper().await.begin_run().await;
    fs::remove_file(&home.file).unwrap();

    assert_eq!(home.exposure().await, (true, Some(Damage::Deleted)));
    assert_eq!(home.stage().await, SettingsStage::AwaitsApproval);
}

#[tokio::test]
async fn an_unreadable_file_exposes_until_it_can_be_read() {
    let home = Home::with(JSON, RULE).await;
    // No mode keeps root from reading a file.
    home.work(|| fs::remove_file(&home.file).and_then(|()| fs::create_dir(&home.file)).unwrap()).await;
    assert_eq!(home.exposure().await, (true, Some(Damage::Unreadable)));

    // A halted persona does not back off.
    let mut keeper = home.keeper().await;
    keeper.halts = true;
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
async fn a_checkout_without_the_file_is_only_a_warning() {
    let home = Home { is_shared: true, ..Home::with(JSON, RULE).await };
    let git = "git init -q; git config user.name otto; git config user.email otto@localhost; \
               git commit -q --allow-empty -m one; git add settings.json; git commit -qm two";
    let run =
        |script| Command::new("sh").args(["-ec", script]).current_dir(home.dir.path()).status().unwrap().success();
    if !run(git) {
        return testkit::skip("git is not installed");
    }

    home.work(|| assert!(run("git checkout -q HEAD~"))).await;
    assert_eq!(home.loosened_keys().await.as_deref(), Some("permissions.deny"));
    assert!(!home.exposure().await.0);
}
