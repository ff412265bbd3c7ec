//! The table of known faults. Each [`Row`] is a rule: its conditions and the response.
//!
//! The built-in rules are in `faults.toml` and the operator's in `node.toml`. The same code reads and validates both.
//!
//! * The first rule whose conditions all hold wins. The operator's rules come first.
//! * A `veto` rule overrides any rule that would act, so no custom rule can restart k3s on a full disk. A `frozen` rule does
//!   not apply once systemd reports that k3s exited.
//! * A match is not yet a verdict: [`super::classify`] withholds it if the evidence is incomplete.

pub mod parse;

use super::when::When;
use super::words::Detected;
use crate::protocol::evidence::{FaultClass, Reason, closed_set};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The rows that are built in, as text.
pub const BUILT_IN: &str = include_str!("faults.toml");

closed_set!(
    /// Which step of the ladder a row asks for.
    Act {
        /// Nothing: whatever it is, a repair does not help, or is not ours.
        None = "none",
        /// Restart the unit.
        Restart = "restart",
        /// Restart it in the window for that: k3s renews its certificates when it starts.
        PlannedRestart = "planned-restart",
        /// Move the empty files aside, and restart.
        MoveAside = "move-aside",
        /// Copy the datastore aside, before a human touches it.
        CopyAside = "copy-aside",
    }
);

/// One row.
#[derive(Clone, Debug)]
pub struct Row {
    /// Its name, as `explain` and pages show it.
    pub name: String,
    /// What must be seen: all of it.
    pub when: When,
    /// What it then is; `None`: healthy.
    pub class: Option<FaultClass>,
    /// What is asked for.
    pub act: Act,
    /// Whether a human is called.
    pub page: bool,
    /// Whether it is the host that is in doubt, and not k3s: soft evidence moves nothing meanwhile.
    pub frozen: bool,
    /// Whether nothing is done while it holds, whatever other row matched.
    pub veto: bool,
    /// Whether an operator may leave this built-in row out.
    pub ignorable: bool,
    /// The reason on the wire; `None`: the class's own.
    pub reason: Option<Reason>,
    /// What it means, in one sentence for people.
    pub says: String,
}

impl Row {
    /// Whether it would have something done.
    pub fn moves(&self) -> bool {
        self.act != Act::None || self.class.is_some_and(FaultClass::is_votable)
    }
}

/// All rows, in order.
#[derive(Clone, Debug)]
pub struct Table {
    rows: Vec<Row>,
    /// The `detected` condition of the built-in rules that have one, by name.
    detected: BTreeMap<String, Detected>,
}

impl Table {
    /// An operator's rows, and after them the built-in ones without those named in `ignored`.
    pub fn new(operators: Vec<Row>, ignored: &[String]) -> Self {
        let Self { rows: built_in, detected } = Self::built_in();
        let mut rows = operators;
        rows.extend(built_in.into_iter().filter(|row| !(row.ignorable && ignored.contains(&row.name))));
        Self { rows, detected }
    }

    pub(super) fn detected(&self, row: &Row) -> Option<Detected> {
        self.detected.get(&row.name).copied()
    }

    /// The built-in rows alone.
    pub fn built_in() -> Self {
        // Their patterns are compiled once, and shared.
        static TABLE: LazyLock<Table> = LazyLock::new(|| {
            let rules = parse::read_built_in(BUILT_IN, "faults.toml").expect("a test reads the built-in rules");
            let detected = rules.iter().filter_map(|(row, detected)| Some((row.name.clone(), (*detected)?))).collect();
            Table { rows: rules.into_iter().map(|(row, _)| row).collect(), detected }
        });
        TABLE.clone()
    }

    /// The rows, in order.
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// The row with this name.
    pub fn row(&self, name: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.name == name)
    }
}
