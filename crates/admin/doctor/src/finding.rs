//! Findings, their groups, and the report that `doctor` prints.

use serde::Serialize;
use std::fmt::{self, Write as _};
use zeta_bft_host::ownership::Unread;

/// Conditions of a fix that changes a file's owner or mode.
pub(super) const UNALTERED: &str = "its contents are as you expect";
pub(super) const ONLY_OURS: &str = "only zeta-bft uses it";

/// This warning leaves the exit code at 0, because nodes without a heartbeat passed in earlier releases.
pub(super) const NO_HEARTBEAT: &str = "no-heartbeat";
/// A failed unit that is no subject, or a low disk. Such a warning does not change the exit code either.
pub(crate) const NODE_WATCH: &str = "node-watch";

/// The severity of a finding, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    /// The check could not run, so it neither passed nor failed.
    Skipped,
    /// The node works, but needs attention.
    Warning,
    /// Something is broken, or a safety guarantee does not hold.
    Error,
}

impl Level {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Group {
    /// Configuration files, roster, keys and journal.
    Configuration,
    Users,
    /// Excess privileges of the daemons' users.
    Rights,
    /// The units, as systemd has loaded them.
    Units,
    /// The CA and credential with which agents probe k3s.
    K3s,
    /// systemd, D-Bus, polkit.
    Bus,
    /// Directories, sockets and metrics ports of the running daemons.
    Runtime,
    Clock,
    Disk,
    /// Required kernel features.
    Kernel,
    /// Observe or act mode, and the repairs that observe mode would have made.
    Mode,
}

impl Group {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Configuration => "configuration",
            Self::Users => "users",
            Self::Rights => "rights",
            Self::Units => "units",
            Self::K3s => "k3s",
            Self::Bus => "bus",
            Self::Runtime => "runtime",
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::Kernel => "kernel",
            Self::Mode => "mode",
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub group: Group,
    /// A stable identifier for scripts, such as `user-missing`.
    pub id: &'static str,
    pub level: Level,
    /// The affected file, user, unit or subject.
    pub subject: String,
    /// A description of the finding and its consequence.
    pub text: String,
    /// How to fix the problem.
    pub fix: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    pub group: Group,
    /// The line that is printed if there are no findings.
    pub summary: String,
    pub findings: Vec<Finding>,
}

impl Section {
    pub fn new(group: Group) -> Self {
        Self { group, summary: String::new(), findings: Vec::new() }
    }

    /// A section for a group whose checks could not run.
    pub fn skipped_whole(group: Group, why: &str) -> Self {
        let mut section = Self::new(group);
        section.skipped("not-checked", group.as_str(), why);
        section
    }

    #[must_use]
    pub fn summed_up(mut self, summary: impl Into<String>) -> Self {
        self.summary = summary.into();
        self
    }

    pub(super) fn push(&mut self, level: Level, id: &'static str, subject: &str, text: String, fix: Option<String>) {
        let finding = Finding { group: self.group, id, level, subject: subject.to_owned(), text, fix };
        // Skip duplicates, because several checks can produce the same finding.
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    pub fn error(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: impl Into<String>) {
        self.push(Level::Error, id, subject, text.into(), Some(fix.into()));
    }

    pub fn warning(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: impl Into<String>) {
        self.push(Level::Warning, id, subject, text.into(), Some(fix.into()));
    }

    pub fn skipped(&mut self, id: &'static str, subject: &str, why: impl Into<String>) {
        self.push(Level::Skipped, id, subject, why.into(), None);
    }

    /// Returns the value of `read`, or records its error as a skipped check.
    pub(super) fn or_skipped<T>(&mut self, id: &'static str, subject: &str, read: Result<T, Unread>) -> Option<T> {
        read.map_err(|error| self.skipped(id, subject, error.to_string())).ok()
    }

    /// As [`Self::or_skipped`], but nothing is recorded for a file that does not exist.
    pub(super) fn if_present<T>(&mut self, id: &'static str, subject: &str, read: Result<T, Unread>) -> Option<T> {
        if matches!(read, Err(Unread::Absent)) { None } else { self.or_skipped(id, subject, read) }
    }

    /// Records information that does not affect the exit code.
    pub fn note(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: Option<String>) {
        self.push(Level::Ok, id, subject, text.into(), fix);
    }

    pub fn level(&self) -> Level {
        let counted = self.findings.iter().filter(|finding| ![NO_HEARTBEAT, NODE_WATCH].contains(&finding.id));
        counted.map(|finding| finding.level).max().unwrap_or(Level::Ok)
    }
}

/// The findings of all sections, with totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    pub level: Level,
    pub errors: usize,
    pub warnings: usize,
    /// The number of checks that could not run.
    pub skipped: usize,
    pub findings: Vec<Finding>,
}

impl Report {
    pub fn of(sections: &[Section]) -> Self {
        let mut findings = Vec::new();
        for mut section in sections.iter().cloned() {
            if section.findings.is_empty() {
                let name = section.group.as_str();
                section.note(name, name, section.summary.clone(), None);
            }
            findings.extend(section.findings);
        }
        let count = |level| findings.iter().filter(|finding: &&Finding| finding.level == level).count();
        Self {
            level: sections.iter().map(Section::level).max().unwrap_or(Level::Ok),
            errors: count(Level::Error),
            warnings: count(Level::Warning),
            skipped: count(Level::Skipped),
            findings,
        }
    }

    /// The exit code: 0 without problems, 1 with warnings, 2 with errors. Skipped checks do not count.
    pub fn exit_code(&self) -> u8 {
        match self.level {
            Level::Ok | Level::Skipped => 0,
            Level::Warning => 1,
            Level::Error => 2,
        }
    }

    /// The text output: a line for each finding, followed by its fix.
    pub fn render(&self) -> String {
        let mut text = String::new();
        for Finding { group, level, subject, text: message, fix, .. } in &self.findings {
            let about = if subject == group.as_str() { String::new() } else { format!("{}: ", plain(subject)) };
            let _ = writeln!(text, "{:7}  {group}: {about}{}", level.as_str(), plain(message));
            if let Some(fix) = fix {
                // A finding at level `Ok` is only informational, so its advice is labelled "next" instead of "fix".
                let word = if *level == Level::Ok { "next" } else { "fix" };
                let _ = writeln!(text, "         {word}: {}", plain(fix));
            }
        }
        let _ = writeln!(text, "{}", self.verdict());
        text
    }

    fn verdict(&self) -> String {
        let counted = |n: usize, one: &str| match n {
            1 => format!("1 {one}"),
            n => format!("{n} {one}s"),
        };
        let skipped = match self.skipped {
            0 => String::new(),
            n => format!("; {n} not checked"),
        };
        match self.level {
            Level::Error | Level::Warning => {
                format!("{}, {}{skipped}", counted(self.errors, "error"), counted(self.warnings, "warning"))
            }
            _ if self.findings.iter().any(|finding| finding.id == NODE_WATCH) => {
                format!("no problems found in zeta-bft; {}{skipped}", counted(self.warnings, "warning"))
            }
            _ if self.warnings > 0 => format!("no problems found, apart from the missing heartbeat{skipped}"),
            Level::Ok | Level::Skipped => format!("no problems found{skipped}"),
        }
    }
}

/// Replaces control characters, because names and messages can come from files that other users wrote.
fn plain(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

#[cfg(test)]
impl Finding {
    /// The last command in the fix, or the whole fix if it names none.
    pub(super) fn command(&self) -> Option<String> {
        self.fix.as_deref().map(|fix| fix.rsplit('`').nth(1).unwrap_or(fix).to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_of_checks_without_findings_prints_its_summary() {
        let report = Report::of(&[Section::new(Group::Clock).summed_up("synchronised")]);
        assert_eq!(report.render(), "ok       clock: synchronised\nno problems found\n");
        assert_eq!(report.exit_code(), 0);
    }

    #[test]
    fn a_skipped_check_is_counted_but_does_not_affect_the_exit_code() {
        let report = Report::of(&[Section::skipped_whole(Group::Units, "no systemd here")]);
        assert_eq!(report.render(), "skipped  units: no systemd here\nno problems found; 1 not checked\n");
        assert_eq!(report.exit_code(), 0);
    }

    #[test]
    fn the_exit_code_is_that_of_the_worst_finding() {
        let mut section = Section::new(Group::Users);
        section.warning("shared-uid", "zeta", "two share it", "give each its own");
        assert_eq!(Report::of(&[section.clone()]).exit_code(), 1);
        section.error("user-missing", "zeta-otto", "there is no such user", "systemd-sysusers");
        let report = Report::of(&[section]);
        assert_eq!(report.exit_code(), 2);
        assert!(report.render().ends_with(
            "error    users: zeta-otto: there is no such user\n         fix: systemd-sysusers\n1 error, 1 warning\n"
        ));
    }

    #[test]
    fn control_characters_in_findings_never_reach_the_terminal() {
        let mut section = Section::new(Group::Rights);
        section.error("sudo", "a\u{1b}[2J", "b\nc", "d\u{7}");
        let text = Report::of(&[section]).render();
        assert!(!text.contains('\u{1b}') && !text.contains('\u{7}') && text.lines().count() == 3, "{text:?}");
    }

    #[test]
    fn duplicate_findings_are_reported_once() {
        let mut section = Section::new(Group::Rights);
        for _ in 0..3 {
            section.error("sudo", "zeta-otto", "may", "do not");
        }
        assert_eq!(section.findings.len(), 1);
    }
}
