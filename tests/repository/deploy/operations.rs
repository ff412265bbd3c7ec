//! Checks the manual's list of page causes, and the commands that the manual names.

use crate::shipped::{run, text, words};
use std::collections::BTreeSet;
use std::process::Command;
use zeta_bft_causes::Cause;

/// Every substring that follows `before` and ends at `after`.
fn between<'a>(text: &'a str, before: &str, after: char) -> BTreeSet<&'a str> {
    text.match_indices(before).filter_map(|(at, _)| text[at + before.len()..].split(after).next()).collect()
}

#[test]
fn the_manual_explains_every_page_cause_and_names_only_commands_that_exist() {
    let root = testkit::repository();
    let page = std::fs::read_to_string(root.join("docs/operations.md")).unwrap();
    for cause in Cause::of_pages().map(Cause::as_str) {
        assert!(page.lines().any(|line| line.starts_with(&format!("| `{cause}` | "))), "{cause} is not explained");
    }
    let help = text(&run(Command::new(testkit::program()).arg("--help")).stdout);
    let known: BTreeSet<_> =
        help.lines().filter(|line| line.starts_with("  ")).filter_map(|line| words(line).first().copied()).collect();
    let pages = std::fs::read_dir(root.join("docs"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let manual: String = pages.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let blocks: String = manual.split("```").skip(1).step_by(2).collect();
    let mut named = between(&blocks, "\nzeta-bft ", '\n');
    named.extend(between(&manual, "`zeta-bft ", '`'));
    assert!(named.len() > 15, "{named:?}");
    for command in named {
        let name = words(command)[0];
        let is_placeholder_or_option = !name.starts_with(|c: char| c.is_ascii_lowercase());
        assert!(is_placeholder_or_option || known.contains(name), "zeta-bft {command}");
    }
}
