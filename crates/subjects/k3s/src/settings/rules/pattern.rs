//! The conditions of a rule that concern log lines: `fatal`, `log`, `same_fatal` and `even_if_healthy`.

use regex::Regex;
use regex_syntax::hir::{Hir, HirKind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Maximum size of a compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// A rule's regular expressions for log lines. They ignore case, match in linear time and are limited in size.
#[derive(Clone, Debug)]
pub struct LinePattern {
    /// The `fatal` pattern, matched against the line that k3s exited with.
    pub(crate) fatal: Option<LogRegex>,
    /// The `log` pattern, matched against every current error line.
    pub(crate) log: Option<LogRegex>,
    /// Whether the `log` pattern applies even while k3s passes all its health probes.
    pub(crate) even_if_healthy: bool,
}

impl LinePattern {
    /// Whether `line` matches the `fatal` or the `log` pattern.
    pub fn is_match(&self, line: &str) -> bool {
        self.patterns().any(|pattern| pattern.is_match(line))
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &LogRegex> {
        self.fatal.iter().chain(&self.log)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum LogRegex {
    /// A pattern from an operator's rule. It is compiled when it is loaded, to validate it.
    Compiled(Regex),
    Lazy(Arc<LazyRegex>),
}

/// A built-in pattern, compiled only once a line contains one of its keywords. Compiling all built-in patterns would
/// take megabytes.
#[derive(Debug, Default)]
pub(crate) struct LazyRegex {
    text: String,
    keywords: OnceLock<Vec<String>>,
    compiled: Mutex<Option<Regex>>,
}

impl LogRegex {
    pub(crate) fn compile(text: &str) -> Result<Self, regex::Error> {
        build_regex(text).map(Self::Compiled)
    }

    /// Creates a pattern that is compiled on first use. `text` must be a valid regular expression in ASCII.
    pub(crate) fn lazy(text: &str) -> Self {
        Self::Lazy(Arc::new(LazyRegex { text: text.to_owned(), ..LazyRegex::default() }))
    }

    pub(crate) fn is_match(&self, line: &str) -> bool {
        match self {
            Self::Compiled(regex) => regex.is_match(line),
            Self::Lazy(lazy) => lazy.is_match(line),
        }
    }

    /// Frees a lazy pattern's compiled regex. Returns true if there was one to free.
    pub(crate) fn free_compiled(&self) -> bool {
        match self {
            Self::Compiled(_) => false,
            Self::Lazy(lazy) => lazy.lock_compiled().take().is_some(),
        }
    }
}

impl LazyRegex {
    /// Whether `line` matches. The pattern is compiled only if the line has one of its keywords.
    fn is_match(&self, line: &str) -> bool {
        const VALID: &str = "a test compiles every built-in pattern";
        let keywords = self.keywords.get_or_init(|| required_keywords(&regex_syntax::parse(&self.text).expect(VALID)));
        let lower_case = line.to_lowercase();
        if !keywords.iter().any(|keyword| lower_case.contains(keyword)) {
            return false;
        }
        self.lock_compiled().get_or_insert_with(|| build_regex(&self.text).expect(VALID)).is_match(line)
    }

    fn lock_compiled(&self) -> MutexGuard<'_, Option<Regex>> {
        self.compiled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn build_regex(text: &str) -> Result<Regex, regex::Error> {
    regex::RegexBuilder::new(text).case_insensitive(true).size_limit(MAX_COMPILED_BYTES).build()
}

/// Returns lower-case keywords for pre-filtering lines: any text that matches `pattern` contains at least one of them.
/// A pattern with no required literal gives the empty string.
fn required_keywords(pattern: &Hir) -> Vec<String> {
    let shortest = |words: &Vec<String>| words.iter().map(String::len).min();
    match pattern.kind() {
        HirKind::Literal(literal) => vec![String::from_utf8_lossy(&literal.0).to_lowercase()],
        HirKind::Capture(group) => required_keywords(&group.sub),
        HirKind::Alternation(choices) => choices.iter().flat_map(required_keywords).collect(),
        HirKind::Concat(parts) => parts.iter().map(required_keywords).max_by_key(shortest).unwrap_or_default(),
        _ => vec![String::new()],
    }
}

/// The log line that a rule matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchedLine<'a> {
    /// A line that k3s logged as fatal before it exited.
    Fatal(&'a str),
    /// An error line that is not fatal. Pods can influence such lines, so they must never trigger a repair.
    Error(&'a str),
}

impl<'a> MatchedLine<'a> {
    pub(crate) const fn line(self) -> &'a str {
        match self {
            Self::Fatal(line) | Self::Error(line) => line,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::rules::{BUILT_IN_RULES, Rule, parse};

    fn patterns<T>(rules: impl IntoIterator<Item = (Rule, T)>) -> Vec<LogRegex> {
        let pairs = rules.into_iter().filter_map(|(rule, _)| rule.when.fatal);
        pairs.flat_map(|pair| [pair.fatal, pair.log]).flatten().collect()
    }

    #[test]
    fn lazy_patterns_match_the_same_fixture_lines_as_compiled_ones() {
        let lazy = patterns(parse::built_in_rules());
        let compiled = patterns(parse::parse_rules_file(BUILT_IN_RULES, "faults.toml").unwrap());
        assert_eq!(lazy.len(), compiled.len());
        let lines = include_str!("../../../../../../tests/fixtures/k3s/fatal-lines.toml").lines();
        for line in lines.filter(|line| line.starts_with("text")) {
            for (lazy, compiled) in lazy.iter().zip(&compiled) {
                assert_eq!(lazy.is_match(line), compiled.is_match(line), "{compiled:?}: {line}");
            }
        }
    }

    #[test]
    fn a_line_compiles_only_the_patterns_whose_keywords_it_has() {
        let all = patterns(parse::built_in_rules());
        let compiled_for = |line| {
            let matching = all.iter().filter(|pattern| pattern.is_match(line)).count();
            (matching, all.iter().filter(|pattern| pattern.free_compiled()).count())
        };
        assert_eq!(compiled_for("Link has incompatible addresses"), (1, 1));
        assert_eq!(compiled_for("E0102 03:04:05.678901 1 watcher.go:9] watch chan error: revision compacted"), (0, 0));
    }
}
