//! Tests a tick that removes a deny rule from one file, and adds a broken hook to another.

use super::*;
use zeta_bft_published::settings_note::SettingsDamage;

fn with_rule(model: &str) -> Value {
    json!({"model": model, "permissions": {"deny": ["Read(/srv/**)"]}})
}

impl Home {
    async fn loosened(is_shared: bool) -> Self {
        let home = Self { is_shared, ..Self::with(JSON, &with_rule("old").to_string()).await };
        home.work(|| {
            home.write(r#"{"model": "new"}"#);
            fs::write(home.dir.path().join(LOCAL), hooks(&["sh ~/missing.sh"]).to_string()).unwrap();
        })
        .await;
        home
    }

    fn has_broken_hook(&self) -> bool {
        fs::read_to_string(self.dir.path().join(LOCAL)).unwrap().contains("missing.sh")
    }

    async fn noted_damage(&self) -> SettingsDamage {
        self.keeper().await.notes().remove(0).damage
    }
}

#[tokio::test]
async fn the_restore_brings_the_rule_back_and_names_the_hook() {
    let home = Home::loosened(false).await;
    assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.noted_damage().await, SettingsDamage::Hook);

    assert_eq!(home.restore_json(), with_rule("new"));
    assert!(!home.has_broken_hook());
    assert_eq!(home.noted_damage().await, SettingsDamage::Hook);
}

#[tokio::test]
async fn the_whole_restore_needs_approval_if_the_loosened_file_is_shared_or_was_edited_between_ticks() {
    for is_shared in [true, false] {
        let home = Home::loosened(is_shared).await;
        if !is_shared {
            home.write(r#"{ "model": "new" }"#);
        }
        assert_eq!(home.fail(SettingsEvidence::NoWork).await, Some(SettingsRemedy::NeedsOperator));
        assert_eq!(home.stage().await, SettingsStage::OtherFileLoosened);

        assert_eq!(home.restore_json(), json!({"model": "new"}));
        assert!(home.has_broken_hook());

        home.restore(Operator);
        assert_eq!(home.restore_json(), with_rule("new"));
        assert!(!home.has_broken_hook());
    }
}

#[tokio::test]
async fn votes_are_enough_again_once_the_operator_has_put_the_rule_back() {
    let home = Home::loosened(true).await;
    home.fail(SettingsEvidence::NoWork).await;

    home.write(&with_rule("other").to_string());
    assert_eq!(home.stage().await, SettingsStage::AwaitsVotes);
    assert_eq!(home.restore_json(), with_rule("other"));
    assert!(!home.has_broken_hook());
}

#[tokio::test]
async fn nothing_is_restored_while_a_tick_edits_the_loosened_file_again() {
    let home = Home::loosened(false).await;
    home.fail(SettingsEvidence::NoWork).await;

    let mut keeper = home.keeper().await;
    home.write(r#"{"model": "newer"}"#);
    home.restore(RepairStep);
    assert!(home.has_broken_hook());

    keeper.after_tick(SettingsEvidence::Unrelated).await;
    assert_eq!(home.restore_json(), with_rule("newer"));
    assert!(!home.has_broken_hook());
}
