//! Edits configuration files in place, keeping comments, layout and line ends.
//!
//! Each edit changes only the byte range that the TOML parser reports for the setting. The result is parsed again and
//! compared with the expected values, so an edit that would damage an unusually formatted file is refused.

use super::{Failure, refusal};
use std::ops::Range;
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table, Value};
use zeta_bft_settings::toml_source::SourceFile;

/// Sets a top-level key in the last file that has the key. If no file has it, inserts it above the required key `mode`.
pub(super) fn set_top_level_key(sources: &mut [SourceFile], key: &str, value: &Value) -> Result<(), Failure> {
    // The file to edit, the bytes to replace in it (none for an insertion), and their replacement.
    let (index, span, text) = match (locate_value(sources, key), locate_value(sources, "mode")) {
        (Some((index, span)), _) => (index, span, value.to_string()),
        (None, Some((index, mode))) => {
            let text = &sources[index].text;
            let start = line_start(text, mode.start);
            (index, start..start, format!("{key} = {value}{}", line_ending(text)))
        }
        (None, None) => (0, 0..0, format!("{key} = {value}{}", line_ending(&sources[0].text))),
    };

    let source = &mut sources[index];
    let mut expected = parse_table(source)?;
    if expected.insert(key.to_owned(), value.clone()).as_ref() == Some(value) {
        return Ok(());
    }

    let mut edited = source.text.clone();
    edited.replace_range(span, &text);
    replace_text_if_expected(source, edited, expected)
}

/// The index of the last file that has the top-level `key`, and the byte range of the key's value in that file.
fn locate_value(sources: &[SourceFile], key: &str) -> Option<(usize, Range<usize>)> {
    sources.iter().enumerate().rev().find_map(|(index, source)| {
        let document = DeTable::parse(&source.text).ok()?;
        let span = document.get_ref().get(key)?.span();
        Some((index, span))
    })
}

/// Appends the table at `path`, such as `[personas.NAME]`, with these keys.
pub(super) fn add_table(source: &mut SourceFile, path: &[&str], keys: &[(&str, Value)]) -> Result<(), Failure> {
    let newline = line_ending(&source.text);
    let mut edited = source.text.clone();
    if !edited.ends_with('\n') {
        edited += newline;
    }
    edited += &format!("{newline}{}{newline}", table_header(path));
    edited.extend(keys.iter().map(|(key, value)| format!("{key} = {}{newline}", format_on_one_line(value))));

    let mut expected = parse_table(source)?;
    let table = path
        .iter()
        .try_fold(&mut expected, |table, key| table.entry(*key).or_insert_with(|| Table::new().into()).as_table_mut());
    if let Some(table) = table {
        table.extend(keys.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    }
    replace_text_if_expected(source, edited, expected)
}

/// The header of the table at `path`, whose keys are valid names.
pub(super) fn table_header(path: &[&str]) -> String {
    let quoted = |key: &&str| if key.contains('.') { format!("\"{key}\"") } else { (*key).to_owned() };
    format!("[{}]", path.iter().map(quoted).collect::<Vec<_>>().join("."))
}

/// Formats `value` as TOML on one line. The `toml` crate would spread a string with a line feed over several lines.
fn format_on_one_line(value: &Value) -> String {
    match value {
        Value::String(text) if text.contains('\n') => serde_json::Value::from(text.as_str()).to_string(),
        value => value.to_string(),
    }
}

/// The value of the key at `path`, from the last file that sets it.
pub(super) fn configured_value(sources: &[SourceFile], path: &[&str]) -> Option<Value> {
    sources.iter().rev().find_map(|source| {
        let file = Value::Table(source.text.parse().ok()?);
        path.iter().try_fold(&file, |table, key| table.get(key)).cloned()
    })
}

/// Turns the table at `path`, such as `["personas", NAME]`, into comments, so that its settings are not lost. Does
/// nothing if `source` has no such table.
pub(super) fn comment_out_table(source: &mut SourceFile, path: &[&str]) -> Result<(), Failure> {
    remove_table(source, path, |line| format!("# {line}"))
}

/// Deletes the lines of the table at `path`, if `source` has it.
pub(super) fn delete_table(source: &mut SourceFile, path: &[&str]) -> Result<(), Failure> {
    remove_table(source, path, |_| String::new())
}

/// Removes the table at `path`, if `source` has it. Each of its lines becomes `replace(line)`.
fn remove_table(source: &mut SourceFile, path: &[&str], replace: fn(&str) -> String) -> Result<(), Failure> {
    let Some((name, tables)) = path.split_last() else { return Ok(()) };
    let mut expected = parse_table(source)?;
    let table = tables.iter().try_fold(&mut expected, |table, key| table.get_mut(*key)?.as_table_mut());
    if table.and_then(|table| table.remove(*name)).is_none() {
        return Ok(());
    }

    let text = &source.text;
    let mut spans = Vec::new();
    let document = DeTable::parse(text)?;
    let first = document.get_ref().get(path[0]);
    if let Some(entry) = path[1..].iter().fold(first, |entry, key| entry?.get_ref().get(*key)) {
        collect_spans(text, entry, &mut spans);
    }

    let mut edited = String::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let end = start + line.len();
        let is_in_table = spans.iter().any(|span| span.start < end && start < span.end);
        edited += &if is_in_table { replace(line) } else { line.to_owned() };
        start = end;
    }
    replace_text_if_expected(source, edited, expected)
}

/// Collects the byte ranges that define `value`. A table's span covers only its header, so its keys are visited too.
fn collect_spans(text: &str, value: &Spanned<DeValue<'_>>, spans: &mut Vec<Range<usize>>) {
    let span = value.span();
    match value.get_ref() {
        DeValue::Table(table) if !text[span.clone()].starts_with('{') => {
            table.values().for_each(|inner| collect_spans(text, inner, spans));
        }
        DeValue::Array(items) => items.iter().for_each(|inner| collect_spans(text, inner, spans)),
        _ => {}
    }
    spans.push(span);
}

fn parse_table(source: &SourceFile) -> Result<Table, Failure> {
    Ok(source.text.parse()?)
}

/// Replaces the text of `source` with `edited`, but only if that parses to the `expected` values.
fn replace_text_if_expected(source: &mut SourceFile, edited: String, mut expected: Table) -> Result<(), Failure> {
    let mut found: Option<Table> = edited.parse().ok();
    if let Some(table) = &mut found {
        drop_empty_tables(table);
    }
    drop_empty_tables(&mut expected);

    if found != Some(expected) {
        return Err(refusal(
            format!("cannot edit {} without changing other settings, because of its layout", source.name),
            "edit the file yourself, then run `zeta-bft apply`",
        ));
    }
    source.text = edited;
    Ok(())
}

/// Removes empty tables at any depth, so that a comparison ignores them. In a file, a table such as `[personas]`
/// disappears with its last entry unless it has its own header.
fn drop_empty_tables(table: &mut Table) {
    table.iter_mut().filter_map(|(_, value)| value.as_table_mut()).for_each(drop_empty_tables);
    table.retain(|_, value| value.as_table().is_none_or(|table| !table.is_empty()));
}

/// The byte offset at which the line that contains `offset` starts.
fn line_start(text: &str, offset: usize) -> usize {
    text[..offset].rfind('\n').map_or(0, |newline| newline + 1)
}

fn line_ending(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}
