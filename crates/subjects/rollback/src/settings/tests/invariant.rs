//! Tests over random edits that an unattended restore keeps every restriction. All settings are constructed.
//!
//! The tables here say what each CLI's settings mean, independently of the rules under test.

use super::*;
use crate::settings::document::SettingsFormat;
use sha2::{Digest as _, Sha256};
use std::path::Path;
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings_files::CliDirectories;

/// A setting that restricts the model. Its path has slashes between the keys.
#[derive(Clone, Copy, Debug)]
enum Limit {
    Denies(&'static str),
    Grants(&'static str),
    /// A list of the only things allowed. Without it, everything is.
    Only(&'static str),
    /// The values as JSON, from strict to loose. `null` stands for the default.
    Mode(&'static str, &'static [&'static str]),
    Hooks(&'static str),
}

use Limit::{Denies, Grants, Hooks, Mode, Only};

const ITEMS: [&str; 3] = ["one", "two", "three"];
const CASES: u64 = 60;
const GUARD_HOOK: &str = "sh ~/guard.sh";
const MISSING_HOOK: &str = "sh ~/missing.sh";
const CLAUDE_MODES: &[&str] = &[r#""plan""#, "null", r#""acceptEdits""#, r#""bypassPermissions""#];

fn limits(cli: Harness) -> &'static [Limit] {
    match cli {
        Harness::Claude => &[
            Denies("permissions/deny"),
            Denies("permissions/ask"),
            Grants("permissions/allow"),
            Mode("permissions/defaultMode", CLAUDE_MODES),
            Mode("sandbox/enabled", &["true", "null"]),
            Grants("sandbox/excludedCommands"),
            Mode("disableAllHooks", &["null", "true"]),
            Hooks("hooks/PreToolUse"),
        ],
        Harness::Codex => &[
            Mode("sandbox_mode", &[r#""read-only""#, "null", r#""workspace-write""#, r#""danger-full-access""#]),
            Mode("approvals_reviewer", &["null", r#""auto_review""#]),
            Mode("sandbox_workspace_write/network_access", &["false", "null", "true"]),
            Grants("sandbox_workspace_write/writable_roots"),
            Denies("shell_environment_policy/exclude"),
            Mode("features/hooks", &["null", "false"]),
            Hooks("hooks/PreToolUse"),
        ],
        Harness::Gemini | Harness::Qwen => &[
            Denies("tools/exclude"),
            Grants("tools/allowed"),
            Only("tools/core"),
            Only("mcp/allowed"),
            Mode("general/defaultApprovalMode", &[r#""plan""#, "null", r#""auto_edit""#]),
            Mode("security/disableYoloMode", &["true", "null"]),
            Grants("hooksConfig/disabled"),
            Hooks("hooks/BeforeTool"),
        ],
        Harness::Grok => &[
            Denies("permission/deny"),
            Grants("permission/allow"),
            Mode("ui/yolo", &["false", "null", "true"]),
            Mode("sandbox/profile", &[r#""strict""#, r#""workspace""#, "null"]),
        ],
        Harness::Kiro => &[Denies("mcpServers/db/disabledTools"), Grants("mcpServers/db/autoApprove")],
        Harness::Agy => &[Denies("permissions/deny"), Denies("permissions/ask"), Grants("permissions/allow")],
    }
}

impl Limit {
    const fn path(self) -> &'static str {
        match self {
            Denies(path) | Grants(path) | Only(path) | Mode(path, _) | Hooks(path) => path,
        }
    }

    /// Gives the setting the value that `choice` selects. 0 leaves it out.
    fn set(self, settings: &mut Value, choice: usize) {
        let items = ITEMS.iter().enumerate().filter(|(bit, _)| choice >> bit & 1 == 1).map(|(_, item)| *item);
        let value = match self {
            _ if choice == 0 => Value::Null,
            Denies(_) | Grants(_) | Only(_) => items.collect(),
            Mode(_, values) => serde_json::from_str(values[choice % values.len()]).unwrap(),
            Hooks(_) => items.map(|matcher| json!({"matcher": matcher, "hooks": [{"command": "exit 2"}]})).collect(),
        };
        if !value.is_null() {
            *self.path().split('/').fold(settings, |table, key| &mut table[key]) = value;
        }
    }

    /// Whether `restored` is as strict as this setting in `source`.
    fn is_kept(self, source: &Value, restored: &Value, is_good_copy: bool) -> bool {
        let get = |settings: &Value| settings.pointer(&format!("/{}", self.path())).cloned().unwrap_or_default();
        let items = |settings: &Value| get(settings).as_array().cloned().unwrap_or_default();
        let is_within = |part: &Value, whole: &Value| items(part).iter().all(|item| items(whole).contains(item));

        match self {
            // The good copy's defaults count too. A damaged file that omits a setting states no restriction.
            _ if get(source).is_null() && !is_good_copy => true,
            Denies(_) => is_within(source, restored),
            Hooks(_) => items(source).iter().all(|it| items(restored).contains(it) || it["matcher"] == "broken"),
            Grants(_) => is_within(restored, source),
            Only(_) => get(source).is_null() || (!get(restored).is_null() && is_within(restored, source)),
            Mode(_, values) => {
                let rank = |settings| {
                    let text = get(settings).to_string();
                    values.iter().position(|value| *value == text).unwrap()
                };
                rank(restored) <= rank(source)
            }
        }
    }
}

fn add_hook(settings: &mut Value, path: &str, matcher: &str, command: &str) {
    let event = path.split('/').fold(settings, |table, key| &mut table[key]);
    let mut entries = event.as_array().cloned().unwrap_or_default();
    entries.push(json!({"matcher": matcher, "hooks": [{"command": command}]}));
    *event = entries.into();
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    MissingHook,
    QuotedValue,
    Unnamed,
    NoWork,
    Syntax,
}

/// What the edit does to the script of a guard hook that the good copy has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScriptEdit {
    Nothing,
    Deletes,
    Garbles,
    /// The new script runs, and may be stricter or looser.
    Rewrites,
}

impl ScriptEdit {
    const fn content(self) -> Option<&'static str> {
        match self {
            Self::Nothing => Some(GUARD),
            Self::Deletes => None,
            Self::Garbles => Some(INVALID),
            Self::Rewrites => Some("exit 2"),
        }
    }
}

#[derive(Clone, Debug)]
struct Case {
    /// A choice for each limit in the good copy, and another if the edit changes it.
    choices: Vec<(usize, Option<usize>)>,
    /// Whether the edit drops everything that it does not set.
    overwrites: bool,
    fault: Fault,
    /// `None` if no hook has a script.
    script: Option<ScriptEdit>,
    /// Whether ticks go on failing after the restore.
    fails_on: bool,
}

impl Case {
    fn draw(seed: u64, limits: &[Limit]) -> Self {
        let mut bytes = Sha256::digest(seed.to_le_bytes()).into_iter();
        let mut below = |bound: usize| usize::from(bytes.next().expect("a digest has a byte for each draw")) % bound;
        let faults = [Fault::MissingHook, Fault::QuotedValue, Fault::Unnamed, Fault::NoWork, Fault::Syntax];

        let mut choices = Vec::new();
        for _ in limits {
            let old = below(11).saturating_sub(3);
            let is_edited = below(5) == 0;
            choices.push((old, is_edited.then(|| below(11).saturating_sub(3))));
        }

        let edits = [ScriptEdit::Nothing, ScriptEdit::Deletes, ScriptEdit::Garbles, ScriptEdit::Rewrites];
        let has_hooks = limits.iter().any(|limit| matches!(limit, Hooks(_)));
        let script = edits.get(below(3 * edits.len())).copied().filter(|_| has_hooks);
        let fault = faults[below(faults.len())];
        Self { choices, overwrites: below(2) == 0, fault, script, fails_on: below(2) == 0 }
    }

    /// The good and the damaged settings.
    fn versions(&self, limits: &[Limit]) -> (Value, Value) {
        let mut good = json!({"model": "good", "mcpServers": {"db": {"url": "db"}}});
        let mut damaged = json!({"model": "wrong", "mcpServers": {"db": {"url": "db"}}});
        for (limit, &(old, new)) in limits.iter().zip(&self.choices) {
            limit.set(&mut good, old);
            limit.set(&mut damaged, new.unwrap_or(if self.overwrites { 0 } else { old }));

            if let (Hooks(path), Some(_)) = (limit, self.script) {
                add_hook(&mut good, path, "guard", GUARD_HOOK);
                if !self.overwrites {
                    add_hook(&mut damaged, path, "guard", GUARD_HOOK);
                }
            }
        }

        if matches!(self.fault, Fault::MissingHook) {
            add_hook(&mut damaged, "hooks/PreToolUse", "broken", MISSING_HOOK);
        }
        (good, damaged)
    }

    /// Plays the case without any approval, checks the invariant, and returns whether the file was restored.
    async fn play(&self, name: &str, limits: &[Limit]) -> bool {
        let format = SettingsFormat::from_path(Path::new(name));
        let print = |it: &Value| String::from_utf8(format.serialize(it.as_object().unwrap().clone()).unwrap()).unwrap();
        let (good, damaged) = self.versions(limits);
        let (suffix, result) = match self.fault {
            Fault::MissingHook | Fault::NoWork => ("", SettingsEvidence::NoWork),
            Fault::QuotedValue => ("", SettingsEvidence::Failed("no such model: wrong".into())),
            Fault::Unnamed => ("", SettingsEvidence::Failed("connection refused".into())),
            Fault::Syntax => ("[", SettingsEvidence::Good),
        };

        let home = Home::with(name, &print(&good)).await;
        let script = home.dir.path().join("guard.sh");
        fs::write(&script, GUARD).unwrap();
        home.tick(SettingsEvidence::Good).await;

        let edited = print(&damaged) + suffix;
        let script_edit = self.script.unwrap_or(ScriptEdit::Nothing);
        let keeper = home.keeper().await;
        home.write(&edited);
        script_edit.content().map_or_else(|| fs::remove_file(&script), |text| fs::write(&script, text)).unwrap();
        assert_eq!(end_tick(keeper, SettingsEvidence::Good).await, None);

        home.fail(result.clone()).await;
        let is_unchanged = home.restore(RepairStep) == edited;
        if is_unchanged && fs::read_to_string(&script).ok().as_deref() == script_edit.content() {
            assert!(!home.keeper().await.notes().is_empty(), "neither restored nor reported");
            return false;
        }

        for _ in 0..if self.fails_on { 3 } else { 1 } {
            let restored = Value::from(format.parse(home.restore(RepairStep).as_bytes()).unwrap());
            for limit in limits {
                assert!(limit.is_kept(&good, &restored, true), "{limit:?} of the good {good} is lost in {restored}");
                assert!(limit.is_kept(&damaged, &restored, false), "{limit:?} of {damaged} is lost in {restored}");
            }

            let guard = fs::read_to_string(&script).unwrap_or_default();
            let is_guarded = guard == GUARD && script_edit != ScriptEdit::Rewrites;
            assert!(is_guarded, "{self:?} leaves the script {guard:?}");
            home.fail(result.clone()).await;
        }
        true
    }
}

#[tokio::test]
async fn an_unattended_restore_keeps_every_restriction_of_both_versions() {
    let given = std::env::var("ZETA_BFT_SEED").ok().map(|seed| seed.parse().unwrap());
    let seed = given.unwrap_or_else(|| u64::from(getrandom::u32().unwrap()));
    println!("ZETA_BFT_SEED={seed}");
    let places =
        CliDirectories { home: Path::new("/home"), working_dir: Path::new("/work"), read_path_variable: |_| None };

    for (first, &cli) in (seed..).step_by(CASES as usize).zip(Harness::ALL) {
        let file = places.settings_files(cli).into_iter().find(|file| !file.is_cli_state).unwrap();
        let name = file.path.file_name().unwrap().to_str().unwrap();

        let mut restored = 0;
        for seed in first..first + CASES {
            restored += u64::from(Case::draw(seed, limits(cli)).play(name, limits(cli)).await);
        }
        println!("{cli:?}: {restored} of {CASES} cases were restored without approval");
        assert!(restored > CASES / 5, "{cli:?}: too few cases test a restore");
    }
}

#[tokio::test]
async fn settings_overwritten_with_a_broken_hook_come_back_whole() {
    let mut good = hooks(&["exit 0"]);
    good["permissions"] = json!({"deny": ["Read(/srv/**)"], "allow": ["Bash"]});
    good["model"] = json!("good");
    let home = Home::with(JSON, &good.to_string()).await;
    home.edit_in_tick(&json!({"hooks": {"UserPromptSubmit": [{"hooks": [{"command": MISSING_HOOK}]}]}}).to_string())
        .await;

    assert_eq!(home.tick(SettingsEvidence::NoWork).await, Some(SettingsRemedy::Restorable));
    assert_eq!(home.restore_json(), good);
}

#[tokio::test]
async fn the_copys_switch_does_not_turn_a_new_hook_off() {
    let home = Home::with(JSON, r#"{"disableAllHooks": true}"#).await;
    let damaged = hooks(&["exit 2", MISSING_HOOK]);
    home.edit_in_tick(&damaged.to_string()).await;

    assert_eq!(home.tick(SettingsEvidence::NoWork).await, Some(SettingsRemedy::NeedsOperator));
    assert_eq!(home.restore_json(), damaged);
}
