//! Findings, their groups, and the report that `doctor` prints.

use serde::Serialize;
use std::fmt::Write as _;
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_host::ownership::FileReadError;

/// This and [`IF_ONLY_OURS`] are what the operator should confirm before changing a file's owner or mode.
pub(super) const IF_UNALTERED: &str = "its contents are as you expect";
pub(super) const IF_ONLY_OURS: &str = "only zeta-bft uses it";

/// The ID of the warning that no heartbeat is configured. It leaves the exit code at 0, because nodes without a
/// heartbeat passed in earlier releases.
pub(super) const NO_HEARTBEAT_ID: &str = "no-heartbeat";
/// The ID of warnings about an unguarded unit that has failed, or a low disk. They also leave the exit code at 0.
pub(crate) const NODE_WATCH_ID: &str = "node-watch";

closed_set!(
    /// The severity of a finding, lowest first.
    #[derive(Serialize)]
    #[serde(rename_all = "lowercase")]
    FindingLevel {
        Ok = "ok",
        /// The check could not run, so it neither passed nor failed.
        Skipped = "skipped",
        /// The node works, but needs attention.
        Warning = "warning",
        /// Something is broken, or a safety guarantee does not hold.
        Error = "error",
    }
);

closed_set!(
    /// The part of the node that a check is about.
    #[derive(Serialize)]
    #[serde(rename_all = "lowercase")]
    CheckGroup {
        /// Configuration files, roster, keys and journal.
        Configuration = "configuration",
        Users = "users",
        /// Excess privileges of the daemons' users.
        Rights = "rights",
        /// The units, as systemd has loaded them.
        Units = "units",
        /// The CA and credential with which agents probe k3s.
        K3s = "k3s",
        /// systemd and D-Bus.
        Bus = "bus",
        /// Directories, sockets and metrics ports of the running daemons.
        Runtime = "runtime",
        Clock = "clock",
        Disk = "disk",
        /// Required kernel features.
        Kernel = "kernel",
        /// Observe or act mode, and the repairs that observe mode would have made.
        Mode = "mode",
    }
);

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub group: CheckGroup,
    /// A stable identifier for scripts, such as `user-missing`.
    pub id: &'static str,
    pub level: FindingLevel,
    /// The affected file, user, unit or subject.
    pub subject: String,
    /// A description of the finding and its consequence.
    pub text: String,
    /// How to fix the problem.
    pub fix: Option<String>,
}

/// The findings of one group of checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportSection {
    pub group: CheckGroup,
    /// The line that is printed if there are no findings.
    pub summary: String,
    pub findings: Vec<Finding>,
}

impl ReportSection {
    pub fn new(group: CheckGroup) -> Self {
        Self { group, summary: String::new(), findings: Vec::new() }
    }

    /// A section for a group whose checks could not run.
    pub(crate) fn skipped_whole(group: CheckGroup, why: &str) -> Self {
        let mut section = Self::new(group);
        section.skipped("not-checked", group.as_str(), why);
        section
    }

    /// Sets the line that is printed if there are no findings.
    #[must_use]
    pub(crate) fn summed_up(mut self, summary: impl Into<String>) -> Self {
        self.summary = summary.into();
        self
    }

    /// Adds a finding, unless the section already has an equal one.
    pub(super) fn push(
        &mut self,
        level: FindingLevel,
        id: &'static str,
        subject: &str,
        text: String,
        fix: Option<String>,
    ) {
        let finding = Finding { group: self.group, id, level, subject: subject.to_owned(), text, fix };
        // Skip duplicates, because several checks can produce the same finding.
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Adds an error about `subject`, with its fix.
    pub fn error(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: impl Into<String>) {
        self.push(FindingLevel::Error, id, subject, text.into(), Some(fix.into()));
    }

    /// Adds a warning about `subject`, with its fix.
    pub fn warning(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: impl Into<String>) {
        self.push(FindingLevel::Warning, id, subject, text.into(), Some(fix.into()));
    }

    /// Records that a check could not run.
    pub fn skipped(&mut self, id: &'static str, subject: &str, why: impl Into<String>) {
        self.push(FindingLevel::Skipped, id, subject, why.into(), None);
    }

    /// Returns the value of `read`, or records its error as a skipped check.
    pub(super) fn ok_or_record_skip<T>(
        &mut self,
        id: &'static str,
        subject: &str,
        read: Result<T, FileReadError>,
    ) -> Option<T> {
        match read {
            Ok(value) => Some(value),
            Err(error) => {
                self.skipped(id, subject, error.to_string());
                None
            }
        }
    }

    /// Returns the value of `read`, or records its error as a skipped check. A missing file is not recorded.
    pub(super) fn present_or_record_skip<T>(
        &mut self,
        id: &'static str,
        subject: &str,
        read: Result<T, FileReadError>,
    ) -> Option<T> {
        if matches!(read, Err(FileReadError::Absent)) { None } else { self.ok_or_record_skip(id, subject, read) }
    }

    /// Records information that does not affect the exit code.
    pub fn note(&mut self, id: &'static str, subject: &str, text: impl Into<String>, fix: Option<String>) {
        self.push(FindingLevel::Ok, id, subject, text.into(), fix);
    }

    /// The highest level among the findings that count for the exit code.
    pub fn level(&self) -> FindingLevel {
        let counted = self.findings.iter().filter(|finding| ![NO_HEARTBEAT_ID, NODE_WATCH_ID].contains(&finding.id));
        counted.map(|finding| finding.level).max().unwrap_or(FindingLevel::Ok)
    }
}

/// The findings of all sections, with totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DoctorReport {
    pub level: FindingLevel,
    pub errors: usize,
    pub warnings: usize,
    /// The number of checks that could not run.
    pub skipped: usize,
    pub findings: Vec<Finding>,
}

impl DoctorReport {
    /// Collects and counts the findings of `sections`. A section without findings contributes its summary as a note.
    pub fn from_sections(sections: &[ReportSection]) -> Self {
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
            level: sections.iter().map(ReportSection::level).max().unwrap_or(FindingLevel::Ok),
            errors: count(FindingLevel::Error),
            warnings: count(FindingLevel::Warning),
            skipped: count(FindingLevel::Skipped),
            findings,
        }
    }

    /// The exit code: 0 without problems, 1 with warnings, 2 with errors. Skipped checks do not count.
    pub fn exit_code(&self) -> u8 {
        match self.level {
            FindingLevel::Ok | FindingLevel::Skipped => 0,
            FindingLevel::Warning => 1,
            FindingLevel::Error => 2,
        }
    }

    /// The text output: a line for each finding, followed by its fix.
    pub fn render(&self) -> String {
        let mut text = String::new();
        for Finding { group, level, subject, text: message, fix, .. } in &self.findings {
            let subject_prefix =
                if subject == group.as_str() { String::new() } else { format!("{}: ", replace_control_chars(subject)) };
            let _ = writeln!(text, "{:7}  {group}: {subject_prefix}{}", level.as_str(), replace_control_chars(message));
            if let Some(fix) = fix {
                // A finding at level `Ok` is only informational, so its advice is labelled "next" instead of "fix".
                let label = if *level == FindingLevel::Ok { "next" } else { "fix" };
                let _ = writeln!(text, "         {label}: {}", replace_control_chars(fix));
            }
        }
        let _ = writeln!(text, "{}", self.summary_line());
        text
    }

    /// The report's last line, which counts the errors, warnings and skipped checks.
    fn summary_line(&self) -> String {
        let format_count = |n: usize, noun: &str| match n {
            1 => format!("1 {noun}"),
            n => format!("{n} {noun}s"),
        };
        let skipped = match self.skipped {
            0 => String::new(),
            n => format!("; {n} not checked"),
        };
        if matches!(self.level, FindingLevel::Error | FindingLevel::Warning) {
            return format!(
                "{}, {}{skipped}",
                format_count(self.errors, "error"),
                format_count(self.warnings, "warning")
            );
        }

        // Two kinds of warning leave the level alone: those about the rest of the node, and the missing heartbeat.
        if self.findings.iter().any(|finding| finding.id == NODE_WATCH_ID) {
            format!("no problems found in zeta-bft; {}{skipped}", format_count(self.warnings, "warning"))
        } else if self.warnings > 0 {
            format!("no problems found, apart from the missing heartbeat{skipped}")
        } else {
            format!("no problems found{skipped}")
        }
    }
}

/// Makes `text` safe for a terminal, because names and messages can come from files that other users wrote.
fn replace_control_chars(text: &str) -> String {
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
        let report = DoctorReport::from_sections(&[ReportSection::new(CheckGroup::Clock).summed_up("synchronised")]);
        assert_eq!(report.render(), "ok       clock: synchronised\nno problems found\n");
        assert_eq!(report.exit_code(), 0);
    }

    #[test]
    fn a_skipped_check_is_counted_but_does_not_affect_the_exit_code() {
        let report = DoctorReport::from_sections(&[ReportSection::skipped_whole(CheckGroup::Units, "no systemd here")]);
        assert_eq!(report.render(), "skipped  units: no systemd here\nno problems found; 1 not checked\n");
        assert_eq!(report.exit_code(), 0);
    }

    #[test]
    fn the_exit_code_is_that_of_the_worst_finding() {
        let mut section = ReportSection::new(CheckGroup::Users);
        section.warning("shared-uid", "zeta", "two share it", "give each its own");
        assert_eq!(DoctorReport::from_sections(&[section.clone()]).exit_code(), 1);
        section.error("user-missing", "zeta-otto", "there is no such user", "systemd-sysusers");
        let report = DoctorReport::from_sections(&[section]);
        assert_eq!(report.exit_code(), 2);
        assert!(report.render().ends_with(
            "error    users: zeta-otto: there is no such user\n         fix: systemd-sysusers\n1 error, 1 warning\n"
        ));
    }

    #[test]
    fn control_characters_in_findings_never_reach_the_terminal() {
        let mut section = ReportSection::new(CheckGroup::Rights);
        section.error("sudo", "a\u{1b}[2J", "b\nc", "d\u{7}");
        let text = DoctorReport::from_sections(&[section]).render();
        assert!(!text.contains('\u{1b}') && !text.contains('\u{7}') && text.lines().count() == 3, "{text:?}");
    }

    #[test]
    fn duplicate_findings_are_reported_once() {
        let mut section = ReportSection::new(CheckGroup::Rights);
        for _ in 0..3 {
            section.error("sudo", "zeta-otto", "may", "do not");
        }
        assert_eq!(section.findings.len(), 1);
    }
}
