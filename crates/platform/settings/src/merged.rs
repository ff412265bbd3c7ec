//! Reads values from a stack of configuration files, in which the last value of a key wins.

use crate::duration::ConfigDuration;
use crate::toml_source::{MaybeSpanned, SourceError, SourceFile, SourceLocation, unknown_word_hint};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use toml::Spanned;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file or directory cannot be read.
    #[error("cannot read {}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    /// A user other than root could have written the file.
    #[error("refusing to use {}: {why}", path.display())]
    Insecure { path: PathBuf, why: String },
    /// An error at a specific position in a file.
    #[error("{0}")]
    Written(Box<SourceError>),
    /// An error without a position, such as a missing key.
    #[error("{file}: {message}")]
    Whole { file: String, message: String },
}

impl From<SourceError> for ConfigError {
    fn from(complaint: SourceError) -> Self {
        Self::Written(Box::new(complaint))
    }
}

/// One TOML table, parsed as `F`, as it appears in each configuration file. The files are in merge order.
#[derive(Debug)]
pub struct MergedTable<F> {
    files: Vec<(Arc<SourceFile>, Option<F>)>,
}

impl<F: DeserializeOwned> MergedTable<F> {
    /// Parses each file as `F`. `sources` are in merge order.
    pub fn new(sources: Vec<SourceFile>) -> Result<Self, ConfigError> {
        let parse = |source: SourceFile| {
            let table = crate::toml_source::parse::<F>(&source)?;
            Ok((Arc::new(source), Some(table)))
        };
        Ok(Self { files: sources.into_iter().map(parse).collect::<Result<_, SourceError>>()? })
    }
}

/// Collects files that are parsed already, in merge order.
impl<F> FromIterator<(SourceFile, F)> for MergedTable<F> {
    fn from_iter<I: IntoIterator<Item = (SourceFile, F)>>(files: I) -> Self {
        Self { files: files.into_iter().map(|(source, table)| (Arc::new(source), Some(table))).collect() }
    }
}

impl<F> MergedTable<F> {
    /// The files that have this table, each with its table, in merge order.
    fn present_tables(&self) -> impl DoubleEndedIterator<Item = (&Arc<SourceFile>, &F)> {
        self.files.iter().filter_map(|(source, table)| Some((source, table.as_ref()?)))
    }

    /// Returns a merged view of one part of the settings. `select` picks that part from each file: a nested table, or a
    /// group of keys.
    pub fn subtable<'a, T>(&'a self, select: impl Fn(&'a F) -> Option<T>) -> MergedTable<T> {
        let files = self.files.iter().map(|(source, table)| (source.clone(), table.as_ref().and_then(&select)));
        MergedTable { files: files.collect() }
    }

    /// The value of a key directly in this table, from the last file that sets it.
    pub fn get<'a, T>(&'a self, select: impl Fn(&'a F) -> &'a MaybeSpanned<T>) -> Option<Located<'a, T>> {
        self.last_value(|table| select(table).as_ref())
    }

    /// The value of a key at any depth, from the last file that sets it.
    pub fn last_value<'a, T>(&'a self, select: impl Fn(&'a F) -> Option<&'a Spanned<T>>) -> Option<Located<'a, T>> {
        self.present_tables().rev().find_map(|(source, table)| select(table).map(|value| locate_in(source, value)))
    }

    /// The list from the last file that sets the key, even if that list is empty.
    pub fn last_list<'a, T>(&'a self, select: impl Fn(&'a F) -> Option<&'a Vec<T>>) -> Option<LocatedList<'a, T>> {
        self.present_tables().rev().find_map(|(source, table)| select(table).map(|items| LocatedList { source, items }))
    }

    /// Whether any file has this table and satisfies `predicate`.
    pub fn any_file(&self, predicate: impl Fn(&F) -> bool) -> bool {
        self.present_tables().any(|(_, table)| predicate(table))
    }

    /// Collects the keys of a map from all files, each with the position of its first mention.
    pub fn keys_with_locations<'a, T: 'a>(
        &'a self,
        select_map: impl Fn(&'a F) -> &'a BTreeMap<Spanned<String>, T>,
    ) -> BTreeMap<&'a str, SourceLocation> {
        let mut names = BTreeMap::new();
        for (source, table) in self.present_tables() {
            for name in select_map(table).keys() {
                names.entry(name.get_ref().as_str()).or_insert_with(|| locate_in(source, name).location);
            }
        }
        names
    }

    /// The index, in merge order, of the file that contains `location`.
    pub fn file_index(&self, location: &SourceLocation) -> Option<usize> {
        self.files.iter().position(|(source, _)| Arc::ptr_eq(source, &location.source))
    }

    /// An error about the configuration as a whole.
    pub fn error(&self, message: impl Into<String>) -> ConfigError {
        let file = self.files.first().map(|(source, _)| source.name.clone()).unwrap_or_default();
        ConfigError::Whole { file, message: message.into() }
    }

    /// An error that points at `location`, or at the whole configuration if there is none.
    pub fn error_at(&self, location: Option<&SourceLocation>, message: impl Into<String>) -> ConfigError {
        match location {
            Some(location) => location.error(message).into(),
            None => self.error(message),
        }
    }
}

impl SourceLocation {
    /// Fails with an error that points at this position.
    pub fn refuse<R>(&self, message: impl Into<String>) -> Result<R, ConfigError> {
        Err(self.error(message).into())
    }

    /// Fails with an error that points at this position, and prints `remark` beside the caret.
    pub fn refuse_with_remark<R>(
        &self,
        message: impl Into<String>,
        remark: impl Into<String>,
    ) -> Result<R, ConfigError> {
        Err(self.error_with_remark(message, remark).into())
    }

    /// Fails with a suggestion unless `name` is in `known`. `kind` is a noun such as "vendor".
    pub fn check_known(&self, kind: &str, name: &str, known: &[&str]) -> Result<(), ConfigError> {
        if known.contains(&name) {
            return Ok(());
        }
        self.refuse_with_remark(format!("unknown {kind} `{name}`"), unknown_word_hint(name, known))
    }
}

/// A value and its position in a file.
#[derive(Debug)]
pub struct Located<'a, T> {
    pub value: &'a T,
    pub location: SourceLocation,
}

impl<T> Located<'_, T> {
    /// Fails with an error that points at this value.
    pub fn refuse<R>(&self, message: impl Into<String>) -> Result<R, ConfigError> {
        self.location.refuse(message)
    }
}

impl Located<'_, Vec<String>> {
    /// The value as a command, which may not be empty or contain a NUL.
    pub fn to_argv(&self) -> Result<Vec<String>, ConfigError> {
        if self.value.first().is_none_or(|program| program.trim().is_empty()) {
            return self.refuse("the command is empty: write [\"PROGRAM\", \"ARGUMENT\", ...]");
        }
        if self.value.iter().any(|argument| argument.contains('\0')) {
            return self.refuse("an argument cannot contain a NUL character");
        }
        Ok(self.value.clone())
    }

    /// The value as a command, which may not be empty or contain a NUL. The program must be an absolute path, because
    /// the daemons do not search PATH.
    pub fn to_absolute_argv(&self) -> Result<Vec<String>, ConfigError> {
        let argv = self.to_argv()?;
        if !argv[0].starts_with('/') {
            return self.refuse(format!("`{}` must be an absolute path: PATH is not searched", argv[0]));
        }
        Ok(argv)
    }
}

/// A list and the file that it came from.
#[derive(Debug)]
pub struct LocatedList<'a, T> {
    pub source: &'a Arc<SourceFile>,
    pub items: &'a [T],
}

impl<T> LocatedList<'_, T> {
    /// Pairs `value`, an item of this list, with its position in the list's file.
    pub fn locate<'b, U>(&self, value: &'b Spanned<U>) -> Located<'b, U> {
        locate_in(self.source, value)
    }

    /// Pairs an optional value with its position in the list's file, if the value is set.
    pub fn locate_optional<'b, U>(&self, value: &'b MaybeSpanned<U>) -> Option<Located<'b, U>> {
        value.as_ref().map(|value| locate_in(self.source, value))
    }
}

fn locate_in<'a, T>(source: &Arc<SourceFile>, value: &'a Spanned<T>) -> Located<'a, T> {
    Located { value: value.get_ref(), location: SourceLocation { source: source.clone(), span: value.span() } }
}

/// Returns the configured duration, or `default` if none is set. Fails if the duration is outside `range`.
pub fn duration_in_range(
    configured: Option<Located<'_, ConfigDuration>>,
    default: Duration,
    range: RangeInclusive<Duration>,
) -> Result<Duration, ConfigError> {
    let Some(located) = configured else { return Ok(default) };
    if range.contains(&located.value.0) {
        return Ok(located.value.0);
    }
    let [value, min, max] = [located.value.0, *range.start(), *range.end()].map(humantime::format_duration);
    located.refuse(format!("{value} is out of range: it must be from {min} to {max}"))
}

/// Returns the configured value of `key`, or `default` if none is set. Fails unless the value is from 1 to `max`.
pub fn count_in_range(
    key: &str,
    configured: Option<Located<'_, u32>>,
    default: u32,
    max: u32,
) -> Result<u32, ConfigError> {
    let Some(located) = configured else { return Ok(default) };
    if (1..=max).contains(located.value) {
        return Ok(*located.value);
    }
    located.refuse(format!("{key} = {} must be from 1 to {max}", located.value))
}
