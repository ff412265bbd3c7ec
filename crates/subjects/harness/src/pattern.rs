//! Regular expressions that compile on first use. Every daemon loads the patterns with the configuration, but only
//! wrappers use them.

use regex::{Regex, RegexBuilder};
use std::sync::OnceLock;
use zeta_bft_core::protocol::evidence::Reason;

/// A built-in regular expression. By default it ignores case and uses ASCII character classes, which keeps the compiled
/// form small.
pub(super) struct Pattern {
    source: &'static str,
    compiled: OnceLock<Regex>,
}

/// Shows only the source, because a wrapper's settings are digested in this form.
impl std::fmt::Debug for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.source.fmt(f)
    }
}

impl Pattern {
    pub const fn new(source: &'static str) -> Self {
        Self { source, compiled: OnceLock::new() }
    }

    pub fn regex(&self) -> &Regex {
        self.compiled.get_or_init(|| {
            let built = RegexBuilder::new(self.source).case_insensitive(true).unicode(false).build();
            built.expect("built-in patterns are constants that the tests compile")
        })
    }

    /// Whether the pattern matches `text`. A typographic apostrophe in `text` is treated as `'`.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex().is_match(&text.replace('’', "'"))
    }

    /// The first capture group that took part in the first match.
    pub(crate) fn first_capture<'a>(&self, text: &'a str) -> Option<&'a str> {
        self.regex().captures(text)?.iter().skip(1).flatten().next().map(|group| group.as_str())
    }
}

/// A built-in pattern for a CLI's error message, and the failure reason that a match indicates.
#[derive(Debug)]
pub(super) struct WordingRule {
    pub reason: Reason,
    pub pattern: Pattern,
}

impl WordingRule {
    pub(crate) fn to_fault_pattern(&'static self) -> FaultPattern {
        FaultPattern { regex: LineRegex(RegexSource::BuiltIn(&self.pattern)), reason: self.reason, loose: false }
    }
}

/// Builds a static table of [`WordingRule`]s, written as `Quota: "regex",`. Order matters, because callers use the
/// first rule that matches.
macro_rules! rules {
    ($($reason:ident: $source:literal,)*) => {{
        use $crate::pattern::{Pattern, WordingRule};
        use zeta_bft_core::protocol::evidence::Reason;
        static RULES: [WordingRule; [$($source),*].len()] =
            [$(WordingRule { reason: Reason::$reason, pattern: Pattern::new($source) }),*];
        &RULES
    }};
}
pub(super) use rules;

/// A pattern that classifies a tick as an ENVIRONMENT fault if it matches the tick's output.
#[derive(Clone, Debug)]
pub struct FaultPattern {
    /// Matched against each line, ignoring case.
    pub regex: LineRegex,
    /// The cause: `quota`, `auth`, `setup`, `vendor_down`, `network_down` or `disk_full`.
    pub reason: Reason,
    /// Whether the matched text could also appear in a model's normal answer. If so, the pattern applies only to failed
    /// ticks.
    pub loose: bool,
}

/// A regular expression for one line of output: either built in, or configured by the operator.
#[derive(Clone, Debug)]
pub struct LineRegex(RegexSource);

#[derive(Clone, Debug)]
enum RegexSource {
    BuiltIn(&'static Pattern),
    Configured(Regex),
}

impl LineRegex {
    pub fn is_match(&self, line: &str) -> bool {
        match &self.0 {
            RegexSource::BuiltIn(pattern) => pattern.is_match(line),
            RegexSource::Configured(regex) => regex.is_match(line),
        }
    }
}

/// The patterns that the operator wrote, without the built-in ones.
pub fn configured_patterns(patterns: &[FaultPattern]) -> impl Iterator<Item = &FaultPattern> + Clone {
    patterns.iter().filter(|pattern| matches!(pattern.regex.0, RegexSource::Configured(_)))
}

impl From<Regex> for LineRegex {
    fn from(regex: Regex) -> Self {
        Self(RegexSource::Configured(regex))
    }
}
