//! The table of known faults. Each [`Rule`] has its conditions and the response.
//!
//! The built-in rules are in `faults.toml` and the operator's in `node.toml`. The same code reads and validates both.
//!
//! [`crate::decision::classify`] chooses among the rules that match, and withholds a match whose evidence is
//! incomplete.

pub mod parse;
pub mod pattern;
pub mod when;
pub mod words;

use super::NodeRole;
use pattern::LinePattern;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use when::RuleConditions;
use words::DetectedCondition;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, closed_set};

/// The built-in rules, as TOML.
pub(crate) const BUILT_IN_RULES: &str = include_str!("faults.toml");

/// The name under which `ignored_faults` turns off the DNS probe, which has a warning but no rule.
pub const CLUSTER_DNS_RULE: &str = "cluster-dns";
/// The name that turns off only the probe of the names outside the cluster.
pub(crate) const UPSTREAM_DNS_RULE: &str = "upstream-dns";

pub(crate) const ETCD_DAMAGED_RULE: &str = "etcd-damaged";
const DAMAGE_RULES: [&str; 2] = ["sqlite-damaged", ETCD_DAMAGED_RULE];

closed_set!(
    /// The repair step that a rule requests.
    RuleAction {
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

/// One known fault of k3s: the conditions that recognise it, and the response.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The rule's name, as `explain` and pages show it.
    pub name: String,
    /// The conditions, all of which must hold.
    pub when: RuleConditions,
    /// The fault class that a match indicates. `None` if a match means that k3s is healthy.
    pub class: Option<FaultClass>,
    pub act: RuleAction,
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

impl Rule {
    /// Whether a match could lead to a repair or a vote.
    pub fn moves(&self) -> bool {
        self.act != RuleAction::None || self.class.is_some_and(FaultClass::is_votable)
    }
}

/// The settings that only built-in rules have.
#[derive(Clone, Debug)]
pub(crate) struct BuiltInKeys {
    detected: Option<DetectedCondition>,
    /// Whether the rule recognises a symptom that has many causes.
    is_general: bool,
    /// Whether a restart does harm or cannot help. Unlike a veto, this does not override another rule.
    rules_out_restart: bool,
    /// The rule's text without its `restart_advice`, if it has that key.
    text_without_restart_advice: Option<String>,
    /// The name of a rule that reports the same fault in less detail. If the operator ignores that rule, this rule is
    /// ignored too.
    ignored_with: Option<String>,
    suspects: SuspectedChanges,
}

/// The kinds of recent change that can cause a rule's fault. A change of the file system that holds k3s's data is
/// always among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SuspectedChanges {
    /// Only that change of file system. Undoing any other change does not repair a damaged datastore.
    Volume,
    /// The cause is in the host, a damaged file, the cluster or the operator's choice.
    Host,
    /// The rule blames a peer, a port, a path or a secret. An edit may have named the wrong one.
    HostOrSetting,
    /// Undoing a change of the host could do harm.
    AllButHost,
    All,
}

/// All rules, in order of priority.
#[derive(Clone, Debug)]
pub struct RuleTable {
    rules: Arc<Vec<Rule>>,
    built_in: Arc<BTreeMap<String, BuiltInKeys>>,
}

impl RuleTable {
    /// The operator's rules, followed by the built-in ones that are not named in `ignored`.
    pub fn new(operator_rules: Vec<Rule>, ignored: &[String]) -> Self {
        if operator_rules.is_empty() && ignored.is_empty() {
            return Self::built_in();
        }
        let Self { rules, built_in } = Self::built_in();
        let is_ignored = |rule: &Rule| {
            let mut names = [&rule.name].into_iter().chain(&built_in[&rule.name].ignored_with);
            rule.ignorable && names.any(|name| ignored.contains(name))
        };
        let kept = rules.iter().filter(|rule| !is_ignored(rule)).cloned();
        Self { rules: Arc::new(operator_rules.into_iter().chain(kept).collect()), built_in }
    }

    /// Frees the memory of the built-in regular expressions that were compiled to diagnose a fault.
    pub(crate) fn free_compiled_patterns(&self) {
        for pattern in self.rules.iter().flat_map(|rule| &rule.when.fatal).flat_map(LinePattern::patterns) {
            pattern.free_compiled();
        }
    }

    pub(crate) fn detected_condition(&self, rule: &Rule) -> Option<DetectedCondition> {
        self.built_in.get(&rule.name)?.detected
    }

    pub(crate) fn suspected_changes(&self, rule_name: &str) -> SuspectedChanges {
        self.built_in.get(rule_name).map_or(SuspectedChanges::All, |keys| keys.suspects)
    }

    pub(crate) fn is_built_in(&self, rule_name: &str) -> bool {
        self.built_in.contains_key(rule_name)
    }

    /// Whether the rule `rule_name` says that a restart does harm or cannot help.
    pub(crate) fn rules_out_restart(&self, rule_name: &str) -> bool {
        self.row(rule_name).is_some_and(|rule| rule.veto)
            || self.built_in.get(rule_name).is_some_and(|keys| keys.rules_out_restart)
    }

    /// The text of `rule` for use as the cause behind another rule's symptom. It leaves out the advice on restarting,
    /// because the other rule decides on the restart.
    pub(crate) fn cause_text<'a>(&'a self, rule: &'a Rule) -> &'a str {
        self.built_in.get(&rule.name).and_then(|keys| keys.text_without_restart_advice.as_deref()).unwrap_or(&rule.says)
    }

    /// Whether `rule` is a built-in rule that recognises a symptom with many causes.
    pub(crate) fn is_general_rule(&self, rule: &Rule) -> bool {
        self.built_in.get(&rule.name).is_some_and(|keys| keys.is_general)
    }

    /// Whether `rule` is a built-in rule that recognises a specific cause in the log.
    pub(crate) fn is_specific_rule(&self, rule: &Rule) -> bool {
        rule.when.fatal.is_some() && self.built_in.get(&rule.name).is_some_and(|keys| !keys.is_general)
    }

    /// Finds the first built-in rule that recognises a specific cause in log line `line`. Only the rule's log pattern
    /// and role are tested, not its other conditions.
    pub(crate) fn find_specific_rule(&self, line: &str, role: NodeRole) -> Option<&Rule> {
        self.rules
            .iter()
            .filter(|rule| self.is_specific_rule(rule) && rule.when.role.is_none_or(|wanted| wanted == role))
            .find(|rule| rule.when.fatal.iter().any(|pattern| pattern.is_match(line)))
    }

    pub fn built_in() -> Self {
        static TABLE: LazyLock<RuleTable> = LazyLock::new(|| {
            let (built_in, rules) =
                parse::built_in_rules().map(|(rule, keys)| ((rule.name.clone(), keys), rule)).unzip();
            RuleTable { rules: Arc::new(rules), built_in: Arc::new(built_in) }
        });
        TABLE.clone()
    }

    /// All rules, in order of priority.
    pub fn rows(&self) -> &[Rule] {
        &self.rules
    }

    /// The rule with this name.
    pub fn row(&self, name: &str) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.name == name)
    }
}

/// Whether the rule with this name reports a damaged datastore.
pub fn is_datastore_damage_rule(rule_name: &str) -> bool {
    DAMAGE_RULES.contains(&rule_name)
}

/// The rule for a damaged datastore that matches a line with which k3s exited.
pub(crate) fn find_datastore_damage_rule(line: &str) -> Option<&'static str> {
    let table = RuleTable::built_in();
    DAMAGE_RULES.into_iter().find(|name| {
        let pattern = table.row(name).and_then(|rule| rule.when.fatal.as_ref());
        pattern.is_some_and(|pattern| pattern.is_match(line))
    })
}
