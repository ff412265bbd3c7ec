//! A persona's tick command: an explicit `command`, or a `harness` preset and its settings.
//!
//! When `command` and `harness` are in different files, the later one replaces the other. When both are in the same
//! file, `command` is run and `harness` only selects how its output is read.

use super::reporting::{read_quiet_interval, validate_reporting};
use crate::brief::REPORT_PROMPT;
use crate::fragments::PersonaFragment;
use crate::settings::{ReportingSettings, default_probe};
use crate::{Harness, Permissions, PresetOptions};
use zeta_bft_settings::merged::{ConfigError, Located, MergedTable};
use zeta_bft_settings::toml_source::{SourceLocation, unknown_word_hint};

/// The longest text setting, in bytes. Linux refuses an argument longer than 128 KiB (`MAX_ARG_STRLEN`, execve(2)).
const TEXT_MAX: usize = 100_000;

pub(super) struct TickCommand {
    pub argv: Vec<String>,
    pub default_probe: Option<Vec<String>>,
    pub harness: Option<Harness>,
    pub reporting: ReportingSettings,
    /// One message for each key that a later file overrides.
    pub override_notes: Vec<String>,
}

/// Builds a persona's tick command from its `command` or its `harness`, whichever is in effect.
pub(super) fn resolve(
    keys: &MergedTable<&PersonaFragment>,
    name: &str,
    header: &SourceLocation,
) -> Result<TickCommand, ConfigError> {
    let mut overridden = Vec::new();
    // Tells whether `key` is set in an earlier file than the key `by`, and if so adds a message to `overridden`.
    let mut is_overridden = |key: &str, place: &SourceLocation, by: &str, later: &SourceLocation| {
        let is_earlier = keys.file_index(place) < keys.file_index(later);
        if is_earlier {
            overridden
                .push(format!("`{key}` in {} is overridden by `{by}` in {}", place.source.name, later.source.name));
        }
        is_earlier
    };

    let preset = match keys.get(|p| &p.harness) {
        Some(at) => Some((parse_harness(&at)?, at.location)),
        None => None,
    };
    let mut explicit = keys.get(|p| &p.command);
    if let (Some(command), Some((_, preset_place))) = (&explicit, &preset)
        && is_overridden("command", &command.location, "harness", preset_place)
    {
        explicit = None;
    }

    if let Some(explicit) = explicit {
        for (key, place) in changed_preset_keys(keys)? {
            if !is_overridden(key, &place, "command", &explicit.location) {
                let message = format!("`{key}` cannot be combined with `command`, which is run exactly as written");
                return place.refuse_with_remark(message, "remove this key, or replace `command` with `harness`");
            }
        }

        let preset = preset.filter(|(_, place)| !is_overridden("harness", place, "command", &explicit.location));
        let argv = explicit.to_argv()?;
        let harness = preset.map(|(harness, _)| harness);
        return Ok(TickCommand {
            default_probe: default_probe(&argv),
            argv,
            harness,
            reporting: ReportingSettings::default(),
            override_notes: overridden,
        });
    }

    let Some((harness, place)) = preset else {
        return header.refuse(format!("persona {name} has no `command` or `harness`"));
    };
    let (reporting, notes) = validate_reporting(keys)?;
    overridden.extend(notes);

    let prompt = keys.get(|p| &p.prompt).map(|at| validate_argument_text("prompt", &at)).transpose()?;
    let report_prompt = reporting.brief.then_some(REPORT_PROMPT);
    let permissions = keys.get(|p| &p.permissions);
    let model = keys.get(|p| &p.model).map(|at| validate_argument_name("model", &at)).transpose()?;
    let invocation = PresetOptions {
        program: keys.get(|p| &p.program).map(|at| validate_program(&at)).transpose()?,
        model,
        prompt: prompt.or(report_prompt),
        permissions: permissions.as_ref().map(|at| *at.value).unwrap_or_default(),
        extra_args: &[],
    };

    let place = permissions.map_or(place, |at| at.location);
    let build =
        |invocation: &PresetOptions<'_>| harness.argv(invocation).map_err(|error| place.error(error.to_string()));
    let default_probe = Some(harness.probe(invocation.program));
    let mut argv = build(&invocation)?;
    if let Some(extra) = keys.get(|p| &p.extra_args) {
        check_extra_args(&extra, harness, &argv)?;
        argv = build(&PresetOptions { extra_args: extra.value, ..invocation })?;
    }
    Ok(TickCommand { argv, default_probe, harness: Some(harness), reporting, override_notes: overridden })
}

/// The keys of a preset that differ from their defaults, each with its place in the configuration.
fn changed_preset_keys(
    keys: &MergedTable<&PersonaFragment>,
) -> Result<Vec<(&'static str, SourceLocation)>, ConfigError> {
    macro_rules! place {
        ($field:ident, $is_changed:expr) => {
            keys.get(|p| &p.$field).filter($is_changed).map(|at| (stringify!($field), at.location))
        };
    }

    let is_quiet = !read_quiet_interval(keys)?.is_zero();
    let places = [
        place!(model, |_| true),
        place!(prompt, |_| true),
        place!(brief, |at| *at.value),
        place!(quiet_interval, |_| is_quiet),
        place!(permissions, |at| *at.value != Permissions::default()),
        place!(program, |_| true),
        place!(extra_args, |at| !at.value.is_empty()),
    ];
    Ok(places.into_iter().flatten().collect())
}

fn parse_harness(at: &Located<'_, String>) -> Result<Harness, ConfigError> {
    Harness::from_name(at.value).ok_or_else(|| {
        let names: Vec<_> = Harness::ALL.iter().map(|harness| harness.name()).collect();
        at.location
            .error_with_remark(format!("unknown harness `{}`", at.value), unknown_word_hint(at.value, &names))
            .into()
    })
}

/// Checks a free-form value that becomes a command-line argument.
pub fn validate_argument_text<'a>(key: &str, at: &Located<'a, String>) -> Result<&'a str, ConfigError> {
    let problem = match at.value {
        value if value.trim().is_empty() => "is empty: remove the key to use the default".to_owned(),
        value if value.contains('\0') => "cannot contain a NUL".to_owned(),
        value if value.len() > TEXT_MAX => format!("has {} bytes; the limit is {TEXT_MAX}", value.len()),
        value => return Ok(value),
    };
    at.refuse(format!("`{key}` {problem}"))
}

/// Checks a name, such as a model's, that becomes a command-line argument and must not be mistaken for a flag.
pub fn validate_argument_name<'a>(key: &str, at: &Located<'a, String>) -> Result<&'a str, ConfigError> {
    let value = validate_argument_text(key, at)?;
    if value.starts_with('-') || value.trim() != value {
        return at.refuse(format!("`{key}` cannot start with `-`, or start or end with a space"));
    }
    Ok(value)
}

/// Checks that the `program` setting is an absolute path or a bare name.
fn validate_program<'a>(at: &Located<'a, String>) -> Result<&'a str, ConfigError> {
    let value = validate_argument_name("program", at)?;
    if !value.starts_with('/') && value.contains(['/', ' ']) {
        let message = "`program` must be an absolute path or a name in PATH";
        return at.location.refuse_with_remark(message, "`~` and variables are not expanded");
    }
    Ok(value)
}

/// Rejects a flag in `extra_args` that is already in `preset`, the built-in command line for this CLI. The CLI would
/// drop one of the two values, or fail on every tick.
fn check_extra_args(extra: &Located<'_, Vec<String>>, harness: Harness, preset: &[String]) -> Result<(), ConfigError> {
    fn flag_name(argument: &str) -> Option<&str> {
        argument.split('=').next().filter(|name| name.starts_with('-'))
    }

    for argument in extra.value {
        if argument.contains('\0') {
            return extra.refuse("`extra_args` cannot contain a NUL");
        }
        if let Some(name) = flag_name(argument)
            && !harness.is_overridable_flag(name)
            && preset.iter().any(|preset_argument| flag_name(preset_argument) == Some(name))
        {
            let message = format!("`extra_args` repeats `{name}`, which the preset already passes");
            return extra.location.refuse_with_remark(message, "remove it, or write the whole `command`");
        }
    }
    Ok(())
}
