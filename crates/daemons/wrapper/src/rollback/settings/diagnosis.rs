//! Decides whether a changed settings file is damaged, and works out its repaired content.

use super::document::{Format, Table};
use super::hooks::{self, Directories, Script};
use super::{keys, merge, salvage};
use zeta_bft_harness::settings_files::SettingsFile;
use zeta_bft_status::settings_note::Damage;

/// What a file's content is compared with.
pub(super) struct Baseline<'a> {
    pub file: &'a SettingsFile,
    pub directories: &'a Directories,
    pub good: Vec<u8>,
    /// The latest version that could be parsed. It may have newer keys and deny rules than `good`.
    pub latest: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Diagnosis {
    pub damage: Damage,
    /// Whether the CLI's error points at this damage.
    pub is_named: bool,
    /// `None` if the file cannot be repaired without changing a key or a deny rule.
    pub repaired: Option<Vec<u8>>,
    /// Whether text that cannot be parsed seems to hold a new deny rule or hook.
    pub may_drop_denial: bool,
    pub missing: Vec<Script>,
}

impl Baseline<'_> {
    /// Looks for damage in `content`. `error` is the error of a tick that settings could have failed, or else empty.
    pub fn diagnose(&self, content: &[u8], error: &str) -> Option<Diagnosis> {
        if content == self.good {
            return None;
        }

        let format = self.format();
        match (format.parse(&self.good), format.parse(content)) {
            (good, Some(current)) => self.of_parsed(&good.unwrap_or_default(), &current, error),
            (Some(good), None) => Some(self.of_text(Damage::Syntax, self.updated_copy(&good), content, error)),
            (None, None) => {
                self.is_named_in(error).then(|| self.of_text(Damage::Rejected, Some(self.good.clone()), content, error))
            }
        }
    }

    fn of_parsed(&self, good: &Table, current: &Table, error: &str) -> Option<Diagnosis> {
        let mut repaired = current.clone();
        let missing = hooks::remove_broken(good, &mut repaired, self.directories);

        let damage = if merge::revert_failed_servers(good, &mut repaired, error) {
            Damage::McpServer
        } else if !missing.is_empty() {
            Damage::Hook
        } else if self.is_named_in(error)
            || (!self.file.is_state && merge::quotes_changed_value(Some(good), current, error))
        {
            repaired = merge::revert(good, current, error);
            Damage::Rejected
        } else {
            return None;
        };

        let is_repaired = repaired != *current || repaired == *good;
        Some(Diagnosis {
            damage,
            is_named: damage != Damage::Hook,
            repaired: self.print(good, repaired).filter(|_| is_repaired),
            may_drop_denial: false,
            missing,
        })
    }

    fn of_text(&self, damage: Damage, copy: Option<Vec<u8>>, content: &[u8], error: &str) -> Diagnosis {
        let damaged = String::from_utf8_lossy(content);
        let copy = copy.and_then(|bytes| String::from_utf8(bytes).ok());
        let repaired = copy.as_ref().and_then(|copy| salvage::with_new_secrets(copy, &damaged)).map(String::into_bytes);

        Diagnosis {
            damage,
            is_named: self.is_named_in(error),
            repaired: repaired.filter(|bytes| damage != Damage::Syntax || self.format().parse(bytes).is_some()),
            may_drop_denial: copy.is_some_and(|copy| salvage::has_new_denial(&copy, &damaged)),
            missing: Vec::new(),
        }
    }

    /// The good version with the latest known keys and guards.
    fn updated_copy(&self, good: &Table) -> Option<Vec<u8>> {
        match self.format().parse(&self.latest) {
            // The CLI wrote all of it, and a partly reverted state might be inconsistent.
            Some(_) if self.file.is_state => Some(self.latest.clone()),
            Some(latest) => self.print(good, merge::revert(good, &latest, "")),
            None => Some(self.good.clone()),
        }
    }

    /// Prefers the copy's own bytes, which have its comments and layout.
    fn print(&self, good: &Table, repaired: Table) -> Option<Vec<u8>> {
        if repaired == *good { Some(self.good.clone()) } else { self.format().print(repaired) }
    }

    /// Whether `error` has the file's path, or its name and no path of another file with that name.
    fn is_named_in(&self, error: &str) -> bool {
        let path = &self.file.path;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let in_home = path.strip_prefix(&self.directories.home).map(|rest| format!("~/{}", rest.display()));

        error.contains(&*path.to_string_lossy())
            || in_home.is_ok_and(|short| error.contains(&short))
            || (keys::mentions(error, &name) && !error.contains(&format!("/{name}")))
    }

    fn format(&self) -> Format {
        Format::of(&self.file.path)
    }
}
