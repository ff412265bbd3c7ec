//! The table of known faults. Each [`Row`] is a rule: its conditions and the response.
//!
//! The built-in rules are in `faults.toml` and the operator's in `node.toml`. The same code reads and validates both.
//!
//! [`super::classify`] chooses among the rules that match, and withholds a match if its evidence is incomplete.

pub mod parse;

use super::log::ErrorLine;
use super::pattern::{LinePattern, Quote};
use super::when::When;
use super::words::Detected;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, closed_set};

/// The built-in rules, as TOML.
pub const BUILT_IN: &str = include_str!("faults.toml");

closed_set!(
    /// The repair step that a rule requests.
    Act {
        /// No repair: none would help, or the fault is not for zeta-bft to fix.
        None = "none",
        /// Restart the unit.
        Restart = "restart",
        /// Restart the unit in the maintenance window, so that k3s renews its certificates.
        PlannedRestart = "planned-restart",
        /// Move k3s's empty key and certificate files aside, and restart it so that it creates them again.
        MoveAside = "move-aside",
        /// Copy the datastore before an operator works on it.
        CopyAside = "copy-aside",
    }
);

#[derive(Clone, Debug)]
pub struct Row {
    /// The rule's name, as `explain` and pages show it.
    pub name: String,
    /// The conditions, all of which must hold.
    pub when: When,
    /// The fault class that a match indicates. `None` if a match means that k3s is healthy.
    pub class: Option<FaultClass>,
    pub act: Act,
    pub page: bool,
    /// Whether a match means that the host itself is unreliable, so failed probes must not cause a repair.
    pub frozen: bool,
    /// Whether a match overrides every rule that would repair.
    pub veto: bool,
    /// Whether an operator may ignore this built-in rule.
    pub ignorable: bool,
    /// The reason that the agent gives in its verdict when this rule matches. `None` selects the default reason for
    /// `class`.
    pub reason: Option<Reason>,
    /// A short explanation for the operator.
    pub says: String,
}

impl Row {
    /// Whether a match could lead to a repair or a vote.
    pub fn moves(&self) -> bool {
        self.act != Act::None || self.class.is_some_and(FaultClass::is_votable)
    }
}

/// The settings that only built-in rules have.
#[derive(Clone, Debug)]
pub(crate) struct BuiltIn {
    detected: Option<Detected>,
    /// Whether the rule recognises a symptom that has many causes.
    general: bool,
    /// Whether a restart does harm or cannot help. Unlike a veto, this does not override another rule.
    no_restart: bool,
    /// The rule's text without its `restart_advice`, if it has that key.
    cause: Option<String>,
    /// The name of a rule that reports the same fault in less detail. If the operator ignores that rule, this rule is
    /// ignored too.
    ignored_with: Option<String>,
}

/// All rules, in order of priority.
#[derive(Clone, Debug)]
pub struct Table {
    rows: Arc<Vec<Row>>,
    built_in: Arc<BTreeMap<String, BuiltIn>>,
}

impl Table {
    /// The operator's rules, followed by the built-in ones that are not named in `ignored`.
    pub fn new(operators: Vec<Row>, ignored: &[String]) -> Self {
        if operators.is_empty() && ignored.is_empty() {
            return Self::built_in();
        }
        let Self { rows, built_in } = Self::built_in();
        let is_ignored = |row: &Row| {
            let mut names = [&row.name].into_iter().chain(&built_in[&row.name].ignored_with);
            row.ignorable && names.any(|name| ignored.contains(name))
        };
        let kept = rows.iter().filter(|row| !is_ignored(row)).cloned();
        Self { rows: Arc::new(operators.into_iter().chain(kept).collect()), built_in }
    }

    /// Frees the memory of the built-in regular expressions that were compiled to diagnose a fault.
    pub(crate) fn release_patterns(&self) {
        for pattern in self.rows.iter().flat_map(|row| &row.when.fatal).flat_map(LinePattern::patterns) {
            pattern.release();
        }
    }

    pub(super) fn detected(&self, row: &Row) -> Option<Detected> {
        self.built_in.get(&row.name)?.detected
    }

    pub(crate) fn is_built_in(&self, name: &str) -> bool {
        self.built_in.contains_key(name)
    }

    /// Whether the rule `name` says that a restart does harm or cannot help.
    pub(crate) fn rules_out_restart(&self, name: &str) -> bool {
        self.row(name).is_some_and(|row| row.veto) || self.built_in.get(name).is_some_and(|keys| keys.no_restart)
    }

    /// The text of `row` as the cause behind another rule. It has no advice on restarting, which that rule decides.
    pub(crate) fn as_cause<'a>(&'a self, row: &'a Row) -> &'a str {
        self.built_in.get(&row.name).and_then(|keys| keys.cause.as_deref()).unwrap_or(&row.says)
    }

    pub(crate) fn is_general(&self, row: &Row) -> bool {
        self.built_in.get(&row.name).is_some_and(|keys| keys.general)
    }

    /// Whether `row` is a built-in rule that recognises a specific cause in the log.
    pub(crate) fn is_specific(&self, row: &Row) -> bool {
        row.when.fatal.is_some() && self.built_in.get(&row.name).is_some_and(|keys| !keys.general)
    }

    /// Finds the first built-in rule that recognises a specific cause in log line `line`. Only the rule's log pattern
    /// is tested, not its other conditions.
    pub(crate) fn specific_for(&self, line: &str) -> Option<&Row> {
        self.rows
            .iter()
            .find(|row| self.is_specific(row) && row.when.fatal.iter().any(|pattern| pattern.is_match(line)))
    }

    /// Looks for a more specific diagnosis than the catch-all rule `general`. Tries the log line `quote` first, then
    /// the current `errors` that `general` matches. Returns the first specific rule whose log pattern matches, together
    /// with that line. The rule's other conditions are ignored.
    pub(super) fn cause_behind<'a>(
        &self,
        general: &Row,
        quote: Quote<'a>,
        errors: &'a [ErrorLine],
    ) -> Option<(&Row, Quote<'a>)> {
        let recognises = |row: &Row, line: &str| row.when.fatal.as_ref().is_some_and(|pattern| pattern.is_match(line));
        let others = errors.iter().filter(|error| error.is_current() && recognises(general, &error.line));
        [quote]
            .into_iter()
            .chain(others.map(|error| Quote::Error(&error.line)))
            .find_map(|quote| Some((self.specific_for(quote.line())?, quote)))
    }

    pub fn built_in() -> Self {
        static TABLE: LazyLock<Table> = LazyLock::new(|| {
            let (built_in, rows) = parse::built_in().map(|(row, keys)| ((row.name.clone(), keys), row)).unzip();
            Table { rows: Arc::new(rows), built_in: Arc::new(built_in) }
        });
        TABLE.clone()
    }

    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    pub fn row(&self, name: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.name == name)
    }
}
