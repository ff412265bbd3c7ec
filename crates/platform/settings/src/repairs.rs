//! The syntax of the `ladder` and `budget` tables, which personas and other subjects share.

use crate::duration::ConfigDuration;
use crate::toml_source::MaybeSpanned;
use serde::Deserialize;
use toml::Spanned;

/// One repair step in `[[personas.NAME.ladder]]` or `[[subjects.NAME.ladder]]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RungFragment {
    pub action: Spanned<ActionWord>,
    pub argv: MaybeSpanned<Vec<String>>,
    pub limit: MaybeSpanned<ConfigDuration>,
    pub path: MaybeSpanned<String>,
    pub user: MaybeSpanned<String>,
    pub consent: MaybeSpanned<ConsentWord>,
}

/// `[personas.NAME.budget]` or `[subjects.NAME.budget]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BudgetFragment {
    pub capacity: MaybeSpanned<u32>,
    pub refill: MaybeSpanned<ConfigDuration>,
    pub per_day: MaybeSpanned<u32>,
    pub hard_cap: MaybeSpanned<bool>,
}

/// The values of a repair step's `action` key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActionWord {
    Restart,
    ResetFailed,
    Run,
    Rollback,
    Stop,
    MoveAside,
    CopyAside,
    Page,
}

/// The values of a repair step's `consent` key: the approval that the step needs.
#[derive(Clone, Copy, Debug, Deserialize)]
pub enum ConsentWord {
    #[serde(rename = "quorum")]
    Quorum,
    #[serde(rename = "quorum+operator")]
    QuorumAndOperator,
}
