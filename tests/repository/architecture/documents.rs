//! Checks that the Markdown files refer only to files, headings and tests that exist.

use std::path::{Path, PathBuf};
use testkit::repository;

/// The repository's files with this extension, without build output and hidden directories.
fn files(extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![repository().to_owned()];
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = entry.path();
            if name.starts_with('.') || name == "target" || name == "node_modules" {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|found| found == extension) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

pub fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// A document without its fenced code blocks.
fn prose(document: &str) -> String {
    document.split("```").step_by(2).collect()
}

/// The anchors that GitHub gives a document's headings.
fn anchors(document: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(document).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The targets of a document's relative links and images.
fn links(document: &str) -> Vec<String> {
    let text: String = prose(document).split('`').step_by(2).collect();
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

fn resolves(document: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { document.to_owned() } else { document.with_file_name(file) };
    target.exists() && (anchor.is_empty() || anchors(&read(&target)).iter().any(|found| found == anchor))
}

#[test]
fn relative_links_and_anchors_resolve() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for document in files("md") {
        for link in links(&read(&document)) {
            checked += 1;
            if !resolves(&document, &link) {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(checked > 50, "only {checked} links were found");
}

#[test]
fn a_missing_file_or_heading_is_a_broken_link() {
    let text = "# A `b`: c\n[x](a.md#b) `[y](code)` [z](https://example.org)\n```\n# comment\n[w](block)\n```\n";
    assert_eq!(links(text), ["a.md#b"]);
    assert_eq!(anchors(text), ["a-b-c"]);
    let readme = repository().join("README.md");
    assert!(resolves(&readme, "#limits"));
    assert!(!resolves(&readme, "#no-such-heading"));
    assert!(!resolves(&readme, "docs/no-such-page.md"));
}

#[test]
fn the_index_links_to_every_page_of_the_manual() {
    let manual = repository().join("docs");
    let index = manual.join("README.md");
    let linked = links(&read(&index));

    for page in files("md").iter().filter(|page| page.parent() == Some(&manual) && **page != index) {
        let is_linked = linked.iter().any(|link| manual.join(link) == *page);
        assert!(is_linked, "{}", page.display());
    }
}

#[test]
fn every_page_that_a_hint_names_exists() {
    let sources: String = files("rs").iter().map(|file| read(file)).collect();
    let pages: Vec<_> =
        sources.split("manual::page_path(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();

    assert!(pages.len() > 15, "{pages:?}");
    for page in pages {
        assert!(repository().join("docs").join(page).is_file(), "{page}");
    }
}

#[test]
fn every_path_in_crates_that_a_document_names_exists() {
    let mut found = 0;
    for document in files("md") {
        for path in prose(&read(&document)).split('`').skip(1).step_by(2).filter(|word| word.starts_with("crates/")) {
            assert!(repository().join(path).exists(), "{} names the missing path {path}", document.display());
            found += 1;
        }
    }
    assert!(found > 10, "only {found} paths were found");
}

/// Whether a backquoted word in a document looks like a test name: snake case with at least four underscores, and not a
/// metric name.
fn is_test_name(name: &str) -> bool {
    name.matches('_').count() >= 4
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
        && !name.ends_with("_seconds")
        && !name.starts_with("zeta_bft_")
}

#[test]
fn every_test_that_a_document_names_exists() {
    let code: String = files("rs").iter().map(|file| read(file)).collect();
    let mut found = 0;
    for document in files("md") {
        for name in prose(&read(&document)).split('`').skip(1).step_by(2).filter(|name| is_test_name(name)) {
            assert!(code.contains(&format!("fn {name}(")), "{} names the unknown test {name}", document.display());
            found += 1;
        }
    }
    assert!(found > 40, "only {found} test names were found");
}
