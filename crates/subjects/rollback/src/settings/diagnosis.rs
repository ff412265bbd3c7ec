//! Decides whether a changed settings file is damaged, and works out its repaired content.

use super::document::{Format, Table};
use super::hooks::{self, Check, Directories, Script};
use super::restrictions::{self, Combined};
use super::state::Suspicion;
use super::{guard_rails, keys, merge, salvage};
use zeta_bft_harness::settings_files::SettingsFile;
use zeta_bft_published::settings_note::Damage;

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
    /// Whether `repaired` may lack a restriction of the good copy or of the damaged file.
    pub may_loosen: bool,
    /// Whether the damaged file may lack a restriction of `repaired`, and so must never be put back.
    pub lacks_restriction: bool,
    pub missing: Vec<Script>,
}

impl Diagnosis {
    pub const fn new(damage: Damage, repaired: Option<Vec<u8>>) -> Self {
        Self {
            damage,
            is_named: false,
            repaired,
            may_drop_denial: false,
            may_loosen: false,
            lacks_restriction: false,
            missing: Vec::new(),
        }
    }
}

impl Baseline<'_> {
    /// Looks for damage in `content`. `error` is the error of a tick that settings could have failed, or else empty.
    pub fn diagnose(&self, content: &[u8], error: &str) -> Option<Diagnosis> {
        if content == self.good {
            return None;
        }

        let format = self.format();
        match (format.parse(&self.good), format.parse(content)) {
            (Some(good), Some(current)) => self.of_parsed(&good, &current, error),
            (None, Some(current)) => {
                let diagnosis = self.of_parsed(&Table::new(), &current, error)?;
                Some(Diagnosis { may_loosen: !self.file.is_state, ..diagnosis })
            }
            (Some(good), None) => Some(self.of_unparsed(&good, content, error)),
            (None, None) => {
                self.is_named_in(error).then(|| self.of_text(Damage::Rejected, Some(self.good.clone()), content, error))
            }
        }
    }

    /// Whether the file restricted the model before it was damaged.
    pub fn has_restrictions(&self) -> bool {
        let has_any =
            |version: &&Vec<u8>| !guard_rails::lost(&self.file.path, version, self.format().empty()).is_empty();
        !self.file.is_state && [&self.good, &self.latest].iter().any(has_any)
    }

    /// Repairs a file that the CLI ignores because of `error`. `None` if it does not parse here either.
    pub fn of_ignored(&self, content: &[u8], error: &str) -> Option<Diagnosis> {
        let (good, current) = self.format().parse(&self.good).zip(self.format().parse(content))?;
        let combined = self.combine(&good, &current, &merge::revert(&good, &current, error));
        let is_repaired = combined.table != current || combined.table == good;

        let diagnosis = self.of_tables(Damage::Ignored, &good, &current, combined);
        Some(Diagnosis { repaired: diagnosis.repaired.filter(|_| is_repaired), lacks_restriction: true, ..diagnosis })
    }

    /// Prepares to bring a deleted or cut file back: its latest version, with the restrictions of the copy.
    pub fn of_deleted(&self) -> Diagnosis {
        let Some((good, mut latest)) = self.format().parse(&self.good).zip(self.format().parse(&self.latest)) else {
            let may_loosen = !guard_rails::lost(&self.file.path, &self.good, &self.latest).is_empty();
            let latest = Diagnosis::new(Damage::Deleted, Some(self.latest.clone()));
            return Diagnosis { may_loosen, lacks_restriction: true, ..latest };
        };

        hooks::remove_broken(&good, &mut latest, self.directories, Check::Presence);
        let restored = self.of_tables(Damage::Deleted, &good, &latest, self.combine(&good, &latest, &latest));
        Diagnosis { lacks_restriction: true, ..restored }
    }

    /// Prepares to try the copy in place of `content`, which shows no damage. `None` if that cannot help.
    pub fn suspect(&self, content: &[u8], suspicion: Suspicion, was_tried: bool) -> Option<Diagnosis> {
        if guard_rails::is_codex_rules(&self.file.path) {
            let copy = Diagnosis { may_loosen: true, ..Diagnosis::new(Damage::Changed, Some(self.good.clone())) };
            return (suspicion == Suspicion::FailedTools).then_some(copy);
        }

        let format = self.format();
        let Some((good, current)) = format.parse(&self.good).zip(format.parse(content)) else {
            let diagnosis = self.of_text(Damage::Changed, Some(self.good.clone()), content, "");
            return Some(Diagnosis { may_loosen: true, ..diagnosis });
        };

        let tools_fail = suspicion == Suspicion::FailedTools;
        let check = if tools_fail { Check::Syntax } else { Check::Presence };
        let mut runnable = current.clone();
        let broken = hooks::remove_broken(&good, &mut runnable, self.directories, check);

        let reverted = merge::revert(&good, &runnable, "");
        let combined = self.combine(&good, &current, &reverted);
        if combined.is_certain && reverted != current && !was_tried {
            let damage = if broken.is_some() { Damage::Hook } else { Damage::Changed };
            let missing = broken.unwrap_or_default();
            return Some(Diagnosis { missing, ..self.of_tables(damage, &good, &current, combined) });
        }

        // Only the copy's own restrictions are left to try. A new deny rule can stop tools, but not the CLI.
        let table = merge::revert_guards_too(&good, &current);
        let may_help = !combined.is_certain || (tools_fail && table != combined.table);
        may_help.then(|| self.of_tables(Damage::Changed, &good, &current, Combined { table, is_certain: false }))
    }

    /// Adds the copy's restrictions to `content`, and keeps its other changes. `None` if it has them all.
    pub fn tighten(&self, content: &[u8]) -> Option<Diagnosis> {
        let good = self.format().parse(&self.good)?;
        let current = self.format().parse(content)?;

        let combined = self.combine(&good, &current, &current);
        Some(self.of_tables(Damage::Changed, &good, &current, combined)).filter(|it| it.lacks_restriction)
    }

    fn of_parsed(&self, good: &Table, current: &Table, error: &str) -> Option<Diagnosis> {
        let mut repaired = current.clone();
        let broken = hooks::remove_broken(good, &mut repaired, self.directories, Check::Presence);

        let damage = if merge::revert_failed_servers(good, &mut repaired, error) {
            Damage::McpServer
        } else if broken.is_some() {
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
        merge::bring_back_missing(good, &mut repaired);
        let diagnosis = self.of_tables(damage, good, current, self.combine(good, current, &repaired));
        Some(Diagnosis {
            is_named: damage != Damage::Hook,
            repaired: diagnosis.repaired.filter(|_| is_repaired),
            missing: broken.unwrap_or_default(),
            ..diagnosis
        })
    }

    fn of_tables(&self, damage: Damage, good: &Table, current: &Table, repaired: Combined) -> Diagnosis {
        Diagnosis {
            may_loosen: !repaired.is_certain,
            lacks_restriction: !self.file.is_state && !restrictions::are_kept(good, current),
            ..Diagnosis::new(damage, self.print(good, repaired.table))
        }
    }

    /// Repairs a file that no longer parses: the good version, with the latest known keys and guards.
    fn of_unparsed(&self, good: &Table, content: &[u8], error: &str) -> Diagnosis {
        if self.file.is_state {
            // The CLI wrote all of it, and a partly reverted state might be inconsistent.
            return self.of_text(Damage::Syntax, Some(self.latest.clone()), content, error);
        }

        let latest = self.format().parse(&self.latest).unwrap_or_else(|| good.clone());
        let mut runnable = latest.clone();
        hooks::remove_broken(good, &mut runnable, self.directories, Check::Presence);
        let combined = self.combine(good, &latest, &merge::revert(good, &runnable, ""));
        let diagnosis = self.of_text(Damage::Syntax, self.print(good, combined.table), content, error);

        let is_cut_short = self.latest.starts_with(content);
        let has_same_limits = is_cut_short
            || salvage::has_same_limits(&String::from_utf8_lossy(&self.latest), &String::from_utf8_lossy(content));
        Diagnosis {
            may_drop_denial: diagnosis.may_drop_denial && !is_cut_short,
            may_loosen: !combined.is_certain || !has_same_limits,
            ..diagnosis
        }
    }

    fn of_text(&self, damage: Damage, copy: Option<Vec<u8>>, content: &[u8], error: &str) -> Diagnosis {
        let damaged = String::from_utf8_lossy(content);
        let copy = copy.and_then(|bytes| String::from_utf8(bytes).ok());
        let repaired = copy.as_ref().and_then(|copy| salvage::with_new_secrets(copy, &damaged)).map(String::into_bytes);
        let repaired = repaired.filter(|bytes| damage != Damage::Syntax || self.format().parse(bytes).is_some());

        Diagnosis {
            is_named: self.is_named_in(error),
            may_drop_denial: copy.is_some_and(|copy| salvage::has_new_denial(&copy, &damaged)),
            ..Diagnosis::new(damage, repaired)
        }
    }

    /// Adds the restrictions of `good` to `repaired`, which has those of `current`.
    fn combine(&self, good: &Table, current: &Table, repaired: &Table) -> Combined {
        // The names in a state file are the CLI's caches and counters, which only look like restrictions.
        if self.file.is_state {
            return Combined { table: repaired.clone(), is_certain: true };
        }

        let mut combined = restrictions::combine(good, repaired);
        combined.is_certain &= !hooks::are_turned_off(current, &combined.table);
        combined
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
