//! Inserts a file's mutants (deliberate bugs for mutation testing) into its source, each behind a run-time switch.

use super::list::{Change, MUTANTS};
use std::collections::{BTreeMap, BTreeSet};

/// The path of a mutant's file, relative to the repository root.
pub fn path(file: &str) -> String {
    format!("crates/protocol/core/src/protocol/{file}")
}

/// The source files that at least one mutant (a deliberate bug) changes.
pub fn files() -> BTreeSet<&'static str> {
    MUTANTS.iter().map(|mutant| mutant.file).collect()
}

/// Splits a mutant's pattern, `before⟦piece⟧after`. Returns the whole text without the brackets, then `before`, then
/// `piece`.
pub fn parts(at: &str) -> (String, &str, &str) {
    let (before, rest) = at.split_once('⟦').expect("a mutant marks where it begins");
    let (piece, after) = rest.split_once('⟧').expect("and where it ends");
    (format!("{before}{piece}{after}"), before, piece)
}

/// Returns the source with its mutants inserted. Fails unless each pattern occurs exactly once.
pub fn mutated(file: &str, source: &str) -> Result<String, String> {
    let mut pieces: BTreeMap<(usize, usize), Vec<usize>> = BTreeMap::new();
    for (index, mutant) in MUTANTS.iter().enumerate().filter(|(_, mutant)| mutant.file == file) {
        let (whole, before, piece) = parts(mutant.at);
        let found: Vec<_> = source.match_indices(&whole).collect();
        let [(at, _)] = found[..] else {
            return Err(format!("mutant {}: {file} has {} places that read\n{whole}", index + 1, found.len()));
        };
        let begins = at + before.len();
        pieces.entry((begins, begins + piece.len())).or_default().push(index);
    }

    let mut text = source.to_owned();
    for ((begins, ends), mutants) in pieces.into_iter().rev() {
        let piece = &source[begins..ends];
        let question = |index: usize| format!("crate::mutants::is_on({})", index + 1);
        let with = match MUTANTS[mutants[0]].change {
            Change::Goes => format!("if !{} {{ {piece} }}", question(mutants[0])),
            Change::Becomes(_) => {
                let others = mutants.iter().map(|index| match MUTANTS[*index].change {
                    Change::Becomes(other) => format!("if {} {{ {other} }} else ", question(*index)),
                    Change::Goes => unreachable!("one place has mutants of one kind"),
                });
                format!("({}{{ {piece} }})", others.collect::<String>())
            }
        };
        text.replace_range(begins..ends, &with);
    }
    Ok(text)
}
