//! Finds durations such as `30M`, which are valid, but mean months.

use crate::check_syntax;
use std::ops::Range;
use std::sync::Arc;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use zeta_bft_settings::duration::with_minutes_for_months;
use zeta_bft_settings::toml_source::{SourceError, SourceFile, SourceLocation};

/// The most values that are examined in one file, because each costs a parse of the file.
const MAX_CANDIDATES: usize = 64;

/// A warning for each duration in `source` that is written in months. `source` must be valid.
pub fn warnings(source: &SourceFile) -> Vec<SourceError> {
    let Ok(table) = DeTable::parse(&source.text) else { return Vec::new() };
    let mut candidates = Vec::new();
    table.get_ref().values().for_each(|value| collect_month_durations(value, &mut candidates));
    candidates.sort_by_key(|(span, _)| span.start);

    let shared = Arc::new(source.clone());
    let durations = candidates.into_iter().take(MAX_CANDIDATES).filter(|(span, _)| !takes_any_text(source, span));
    let warning = |(span, corrected)| {
        SourceLocation { source: shared.clone(), span }
            .error(format!("`M` means months; for minutes, write \"{corrected}\""))
    };
    durations.map(warning).collect()
}

/// Adds to `found` each string in `value` that reads as a duration in months, with its spelling in minutes.
fn collect_month_durations(value: &Spanned<DeValue<'_>>, found: &mut Vec<(Range<usize>, String)>) {
    match value.get_ref() {
        DeValue::String(text) => found.extend(with_minutes_for_months(text).map(|corrected| (value.span(), corrected))),
        DeValue::Array(items) => items.iter().for_each(|item| collect_month_durations(item, found)),
        DeValue::Table(table) => table.values().for_each(|item| collect_month_durations(item, found)),
        _ => {}
    }
}

/// Whether the value at `span` is plain text, like the `512M` among a command's arguments. Only the parser knows the
/// type of a key, so this puts a word in the value's place and tests whether the file still parses.
fn takes_any_text(source: &SourceFile, span: &Range<usize>) -> bool {
    let mut changed = source.clone();
    changed.text.replace_range(span.clone(), "\"text\"");
    check_syntax(&[changed]).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_in_months_gets_a_warning_and_an_argument_does_not() {
        let text = "[personas.otto]\ncommand = ['run', '512M']\n[policy]\npage_interval = '1h'\nladder_reset = '30M'\n";
        let found = warnings(&SourceFile { name: "node.toml".into(), text: text.into() });
        let found: Vec<_> = found.iter().map(|warning| (warning.line, warning.message.as_str())).collect();
        assert_eq!(found, [(5, "`M` means months; for minutes, write \"30m\"")]);
    }
}
