//! Tests `[posts]` and its related configuration tables.

use crate::Inputs;
use crate::checks;
use crate::{Settings, default_up_toml};
use std::path::Path;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::Users;
use zeta_bft_posts::plan::Tier;
use zeta_bft_settings::toml_source::SourceFile;

const EXAMPLE: &str = r#"
[posts]
count = 3
[posts.rotation]
interval = "1d"
dimensions = ["persona"]
policy = "round-robin"
[posts.failover]
retry = "1m"
min_stay = "10m"
[personas.otto.preferences]
model_lines = ["anthropic", "openai"]
harnesses = ["claude", "codex"]
min_tier = "high"
[model_lines.openai.tiers]
high = { model = "..." }
"#;

fn load(files: &[&str]) -> Result<Settings, String> {
    let sources = files.iter().map(|text| SourceFile { name: "node.toml".into(), text: (*text).to_owned() });
    let inputs = Inputs::new(sources.collect()).map_err(|error| error.to_string())?;
    checks::build_settings(&inputs, &Paths::below(Path::new("/tmp/x")), &Users::OfThisMachine)
        .map_err(|error| error.to_string())
}

#[test]
fn the_posts_example_loads_with_presets_and_with_plain_commands_from_one_file_or_two() {
    for base in [default_up_toml(true), default_up_toml(false)] {
        for settings in [load(&[&base, EXAMPLE]).unwrap(), load(&[&(base.clone() + EXAMPLE)]).unwrap()] {
            let plan = settings.posts.unwrap().plan;
            let otto = plan.persona("otto").unwrap().placements.iter();
            let otto: Vec<_> = otto.map(|p| (p.member.as_str(), p.tier, p.harness.as_str(), p.own)).collect();
            assert_eq!(otto, [("otto", None, "claude", true), ("vera", Some(Tier::High), "codex", false)]);
            assert_eq!(zeta_bft_posts::layout::count_posts(&settings.policy), 3);
        }
    }
}

#[test]
fn without_the_posts_table_preferences_are_reported_as_unused_and_the_policy_is_unchanged() {
    let base = default_up_toml(true);
    let settings = load(&[&base, &EXAMPLE[EXAMPLE.find("[personas").unwrap()..]]).unwrap();
    assert_eq!(settings.policy.digest, load(&[&base]).unwrap().policy.digest);
    assert!(settings.posts.is_none());
    assert_eq!(settings.personas.values().flat_map(|persona| &persona.overridden).count(), 1);
}

#[test]
fn a_persona_without_a_vendor_has_no_wrapper_and_no_vote() {
    let nova = "[personas.nova]\nprompt = 'p'\npreferences.model_lines = ['openai']";
    let settings = load(&[&default_up_toml(true), "[posts]", nova]).unwrap();
    let posts = settings.posts.unwrap();
    assert_eq!((settings.personas.len(), posts.plan.personas[3].name.as_str()), (3, "nova"));
    assert!(posts.notes[0].starts_with("nova is a reserve"), "{:?}", posts.notes);
}

#[test]
fn an_invalid_posts_setting_is_rejected_with_its_location_and_reason() {
    let otto = |line: &str| format!("[personas.otto.preferences]\n{line}");

    for (text, message) in [
        ("posts.count = 2".into(), ":1:15: count = 2: a node has from 3 to 8 guard posts"),
        ("posts.count = 4".into(), "4 guard posts need at least 4 personas, but there are 3"),
        ("posts.rotation.policy = 'round_robin'".into(), "did you mean `round-robin`?"),
        ("posts.rotation.dimensions = []".into(), "`dimensions` is empty"),
        ("posts.failover.retry_max = '1s'".into(), "1s is out of range"),
        (otto("model_lines = ['opnai']"), "did you mean `openai`?"),
        (otto("model_lines = ['openai', 'openai']"), "`openai` is listed twice"),
        (otto("model_lines = ['mistral']"), ":2:15: persona otto cannot be placed: it accepts model line `mistral`"),
        (otto("harnesses = ['claude']"), "model line `openai` offers harness `codex`, which its `harnesses` does not"),
        ("personas.otto.compatibility.openai = ['qwen']".into(), "which its `compatibility` does not allow"),
        ("model_lines.anthropic.tiers.fast.model = 'm'".into(), "[model_lines.anthropic.tiers] is `fast`"),
        ("model_lines.openai.tiers.best.model = 'm'".into(), "unknown value `best`"),
        ("model_lines.openai.tiers.high.model = '--yolo'".into(), "`model` cannot start with `-`"),
        ("model_lines.openai.limits.cost_usd_per_day = nan".into(), "must be above 0"),
        ("personas.otto.limits.tokens_per_day = 0".into(), "`tokens_per_day` must be at least 1"),
        ("personas.otto.limits.ticks_per_day = 0".into(), "must be at least 1"),
        ("personas.otto.identity.token = { file = 't', env = 'T', model_lines = ['openai'] }".into(), "absolute path"),
        ("[personas.nova]\ncommand = ['x']\npreferences.model_lines = ['openai']".into(), "no member for `command`"),
        ("[personas.nova]\nkeep_sessions = true\npreferences = {}".into(), "no member for `keep_sessions`"),
        ("[personas.nova]\nladder = []\npreferences = {}".into(), "no member for `ladder`"),
        ("[personas.nova.preferences]".into(), "must list `model_lines`"),
        ("personas.post-1.preferences.model_lines = ['openai']".into(), "reserved for guard post 1"),
    ] {
        let text: String = text;
        let error = load(&[&default_up_toml(true), EXAMPLE, &text]).unwrap_err();
        assert!(error.contains(message), "{text}: {error}");
    }
}

const OTTO_MAY_USE_OPENAI: &str = "[posts]\n[personas.otto.preferences]\nmodel_lines = ['anthropic', 'openai']";

#[test]
fn a_persona_cannot_fail_over_to_a_wrapper_that_would_not_run_its_prompt() {
    let preset = "tick_interval = '1s'";
    let script = "command = ['/opt/tick']";
    for (otto, vera, refusal) in [
        ("command = ['claude', '-p', 'a']", "command = ['codex', 'exec', 'b']", None),
        (script, script, None),
        (preset, r#"command = ['sh', '-c', 'codex exec "$ZETA_BFT_PROMPT"']"#, None),
        (preset, "command = ['sh', '-c', 'cd /srv && codex exec b']", Some("it would do vera's job")),
        (preset, "command = ['codex', 'exec', '--oss', 'b']", Some("has the option `--oss`")),
        (script, preset, Some("its prompt is unknown")),
    ] {
        let commands = format!("[personas.otto]\n{otto}\n[personas.vera]\n{vera}");
        let posts = load(&[&default_up_toml(true), OTTO_MAY_USE_OPENAI, &commands]).unwrap().posts.unwrap();
        let refused: String = posts.plan.refused_placements.iter().map(ToString::to_string).collect();
        assert!(refusal.map_or(refused.is_empty(), |text| refused.contains(text)), "{commands}: {refused}");
        assert_eq!(posts.plan.persona("otto").unwrap().placements.len(), 1 + usize::from(refusal.is_none()));
    }
    let nowhere = "[personas.otto]\ncommand = ['/opt/tick']\npreferences.model_lines = ['openai']";
    let error = load(&[&default_up_toml(true), "[posts]", nowhere]).unwrap_err();
    assert!(error.contains("otto cannot run on member vera"), "{error}");
}

#[test]
fn a_persona_keeps_its_default_prompt_on_every_vendor() {
    let nova = "personas.nova.preferences.model_lines = ['anthropic', 'openai']";
    let posts = load(&[&default_up_toml(true), OTTO_MAY_USE_OPENAI, nova]).unwrap().posts.unwrap();
    for name in ["otto", "nova"] {
        assert_eq!(posts.profiles[name].prompt.as_deref(), Some("<<autonomous-loop>>"));
    }
}

#[test]
fn a_limit_on_what_a_cli_does_not_report_needs_a_price_or_another_limit() {
    let texts = |files: &[&str]| {
        Vec::from_iter(crate::limits::list_unmeasured(&load(files).unwrap()).into_iter().map(|limit| limit.text))
    };
    let no_cost = |name: &str| [format!("{name}: `cost_usd_per_day` cannot limit a CLI that reports no cost")];
    let base = default_up_toml(true);
    let cost = "[personas]\notto.limits.cost_usd_per_day = 2\nvera.limits.cost_usd_per_day = 2\n";
    let price = "personas.vera.limits.usd_per_million_tokens = 5";

    for posts in ["", "[posts]"] {
        assert_eq!(texts(&[&base, posts, cost]), no_cost("vera"));
        assert_eq!(texts(&[&base, posts, cost, price]), [""; 0]);
        assert_eq!(texts(&[&base, posts, cost, "personas.vera.limits.tokens_per_day = 5"]), [""; 0]);
    }

    let of_vendor = "model_lines.openai.limits.cost_usd_per_day = 2";
    assert_eq!(texts(&[&base, "[posts]", of_vendor]), no_cost("openai"));
    assert_eq!(texts(&[&base, "[posts]", of_vendor, price]), [""; 0]);

    let otto_as_guest = "[personas.otto]\nlimits.cost_usd_per_day = 2\n";
    assert_eq!(texts(&[&base, "[posts]", OTTO_MAY_USE_OPENAI, otto_as_guest]), no_cost("otto"));
    assert_eq!(texts(&[&base, "[posts]", OTTO_MAY_USE_OPENAI, otto_as_guest, price]), [""; 0]);

    let otto = |command: &str| format!("[personas.otto]\ncommand = {command}\nlimits.tokens_per_day = 5\n");
    let plain = ["otto: its limits cannot hold for a CLI that reports no tokens"];
    assert_eq!(texts(&[&default_up_toml(false), &otto("['claude', '-p', 'go']")]), plain);
    assert_eq!(texts(&[&default_up_toml(false), &otto("['/srv/tick.sh']")]), [""; 0]);
}
