//! Tests a persona's `harness` setting and its related keys.

use super::{GOOD, paths};
use crate::{Inputs, SourceFile, Users, checks};
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings::PersonaSettings;

/// Loads the persona otto. Each of `tables` becomes otto's table in a separate configuration file.
fn otto(tables: &[&str]) -> Result<PersonaSettings, String> {
    let texts = tables.iter().map(|table| format!("[personas.otto]\n{table}\n"));
    let texts = [GOOD.replace("command = [\"claude\"]\n", "")].into_iter().chain(texts);
    let sources = texts.enumerate().map(|(index, text)| SourceFile { name: format!("{index}.toml"), text });
    let settings = Inputs::new(sources.collect())
        .and_then(|inputs| checks::build_settings(&inputs, &paths(), &Users::OfThisMachine))
        .map_err(|error| error.to_string())?;
    let id = PersonaId::new("otto").unwrap();
    Ok(settings.personas[&id].clone())
}

#[test]
fn a_harness_preset_expands_into_a_tick_command_and_a_version_probe() {
    let keys = "model = 'm1'\nprompt = 'go on'\npermissions = 'edit'\nprogram = '/opt/c'\nextra_args = ['--bare']";
    let settings = otto(&["harness = 'claude'", keys]).unwrap();
    let line = settings.command.join(" ");
    assert!(["/opt/c ", "m1", "go on", "acceptEdits", "--bare"].iter().all(|part| line.contains(part)), "{line}");
    assert_eq!(settings.probe.unwrap(), ["/opt/c", "--version"]);
    assert_eq!((settings.harness, settings.blocked_retry_max), (Some(Harness::Claude), Duration::from_mins(15)));
}

#[test]
fn the_later_of_command_and_harness_wins_and_the_override_is_reported() {
    let settings = otto(&["harness = 'claude'\nmodel = 'm'", "command = ['date']"]).unwrap();
    assert_eq!((settings.command, settings.probe, settings.harness), (vec!["date".into()], None, None));
    let message = |key| format!("`{key}` in 1.toml is overridden by `command` in 2.toml");
    assert_eq!(settings.overridden, ["model", "harness"].map(message));

    let settings = otto(&["command = ['date']", "harness = 'claude'"]).unwrap();
    assert_eq!((settings.command[0].as_str(), settings.overridden.len()), ("claude", 1));

    let settings = otto(&["command = ['date']\nharness = 'claude'"]).unwrap();
    assert_eq!((settings.command, settings.harness), (vec!["date".into()], Some(Harness::Claude)));
}

#[test]
fn agy_gets_structured_output_unless_extra_args_choose_a_format() {
    let line = |keys| otto(&["harness = 'agy'\nprompt = 'go'", keys]).unwrap().command.join(" ");
    assert_eq!(line("permissions = 'edit'"), "agy --output-format stream-json --mode accept-edits -p go");
    assert_eq!(line("extra_args = ['--output-format', 'json']"), "agy --output-format json -p go");
}

#[test]
fn contradictory_and_malformed_keys_are_errors() {
    for (keys, expected) in [
        ("harness = 'cluade'", "did you mean `claude`?"),
        ("command = ['c']\nmodel = 'm'", "`model` cannot be combined with `command`"),
        ("command = ['c']\nharness = 'claude'\npermissions = 'full'", "`permissions` cannot be combined"),
        ("permissions = 'all'", "unknown value `all`"),
        ("prompt = ' '", "`prompt` is empty"),
        ("model = '--x'", "cannot start with `-`"),
        ("program = '~/bin/claude'", "must be an absolute path"),
        ("model = 'a'\nextra_args = ['--model=b']", "repeats `--model`"),
        ("blocked_retry_max = '0s'", "out of range"),
        ("settings_files = ['~/cli.json']", "must be an absolute path"),
        ("settings_files = ['/opt/cli.json']\nladder = [{ action = 'page' }]", "has no `rollback` step"),
        ("install_paths = ['cli']", "must be an absolute path"),
        ("install_paths = ['/opt/cli']\nladder = [{ action = 'page' }]", "has no `rollback` step"),
    ] {
        let error = otto(&["harness = 'claude'", keys]).unwrap_err();
        assert!(error.starts_with("2.toml:") && error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn a_later_file_with_another_job_or_pace_overrides_the_brief_and_the_quiet_interval() {
    let first = "harness = 'claude'\nprompt = 'report'\ntick_interval = '60s'\nbrief = true\nquiet_interval = '4h'";
    for (later, has_brief, is_quiet) in [
        ("model = 'm'", true, true),
        ("harness = 'agy'", true, true),
        ("brief = false", false, true),
        ("quiet_interval = '0s'", true, false),
        ("tick_interval = '5s'", true, false),
        ("tick_interval = '5s'\nquiet_interval = '1h'", true, true),
        ("when = ['true']", true, false),
        ("prompt = 'work'", false, false),
        ("command = ['claude', '-p', 'work']", false, false),
    ] {
        let reporting = otto(&[first, later]).unwrap().work.reporting;
        assert_eq!((reporting.brief, reporting.quiet_interval.is_some()), (has_brief, is_quiet), "{later}");
    }

    assert!(otto(&["command = ['date']\nbrief = true"]).unwrap_err().contains("cannot be combined"));
    assert!(otto(&[first, "quiet_interval = '25h'"]).is_err());
}

#[test]
fn only_a_brief_changes_the_default_prompt() {
    let prompt = |table| otto(&[table]).unwrap().command.pop().unwrap();
    assert_eq!(prompt("harness = 'claude'"), "<<autonomous-loop>>");
    assert_eq!(prompt("harness = 'claude'\nbrief = true"), zeta_bft_harness::brief::REPORT_PROMPT);
}
