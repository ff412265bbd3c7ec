//! Finds the commands and clauses in a field. Untrusted text stands in double quotes, and is not searched.

use std::ops::Range;

/// The characters outside quotes and backticks, with their positions. The backticks themselves are among them.
fn unquoted_characters(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut opened_by = None;
    let mut is_escaped = false;

    text.char_indices().filter(move |&(_, character)| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match (opened_by, character) {
            (None, '"' | '`') => opened_by = Some(character),
            (None, _) => return true,
            (Some('"'), '\\') => is_escaped = !was_escaped,
            (Some(opening), _) if opening == character && !was_escaped => opened_by = None,
            (Some(_), _) => return false,
        }
        character == '`'
    })
}

/// The positions of the commands, with their backticks.
pub(super) fn command_ranges(text: &str) -> Vec<Range<usize>> {
    let backticks: Vec<_> =
        unquoted_characters(text).filter(|(_, character)| *character == '`').map(|(at, _)| at).collect();
    let spans = backticks.as_chunks().0.iter().map(|[open, close]| *open..close + 1);
    spans.filter(|span| is_command(&text[span.start + 1..span.end - 1])).collect()
}

/// Whether text in backticks is a command that is worth copying, and not a setting or a path. A command without
/// arguments does not count, because it is quicker to type.
fn is_command(code: &str) -> bool {
    let Some((program, arguments)) = code.split_once(' ') else { return false };
    let is_setting = program.ends_with(':') || arguments.starts_with('=') || program.starts_with(['-', '[']);
    !is_setting
}

/// The positions of the punctuation marks that end a clause. Marks inside brackets are skipped.
pub(super) fn clause_ends(text: &str) -> impl Iterator<Item = usize> {
    let mut depth = 0_usize;
    let marks = unquoted_characters(text).filter(move |(_, character)| {
        match character {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && matches!(character, '.' | ',' | ':' | ';')
    });
    marks.map(|(at, _)| at).filter(|at| text[at + 1..].starts_with(' '))
}

/// `text` with `change` applied to each quotation in it.
pub(super) fn map_quotes(text: &str, change: impl Fn(&str) -> String) -> String {
    let mut changed = String::new();
    let mut copied_until = 0;

    for (offset, character) in unquoted_characters(text).chain([(text.len(), ' ')]) {
        let enclosed = &text[copied_until..offset];
        changed += &if enclosed.starts_with('"') { change(enclosed) } else { enclosed.to_owned() };
        copied_until = text.len().min(offset + character.len_utf8());
        changed += &text[offset..copied_until];
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_clause_ends_inside_brackets() {
        assert_eq!(Vec::from_iter(clause_ends("a failed (code, status 1); b failed")), [25]);
    }

    #[test]
    fn only_quotations_are_changed() {
        let text = r#"It says "a \" b". Run `echo "c"`, é "d"#;
        assert_eq!(map_quotes(text, str::to_uppercase), r#"It says "A \" B". Run `echo "c"`, é "D"#);
    }
}
