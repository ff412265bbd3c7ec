//! The syntax of the guard posts' configuration tables, before validation.

use crate::plan::{RotationDimension, RotationPolicy, Tier};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;
use zeta_bft_harness::fragments::{LimitsFragment, PersonaFragment};
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::merged::MergedTable;
use zeta_bft_settings::toml_source::MaybeSpanned;

/// The posts' tables of all configuration files.
pub type PostsInputs<'a> = MergedTable<PostsTables<'a>>;

/// The parts of one configuration file that concern the posts.
pub struct PostsTables<'a> {
    pub posts: Option<&'a PostsFragment>,
    pub model_lines: &'a BTreeMap<Spanned<String>, ModelLineFragment>,
    pub personas: &'a BTreeMap<Spanned<String>, PersonaFragment>,
}

/// The `[posts]` table of the configuration.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PostsFragment {
    pub count: MaybeSpanned<u32>,
    pub rotation: Option<RotationFragment>,
    #[serde(default)]
    pub failover: FailoverFragment,
}

/// `[posts.rotation]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotationFragment {
    pub interval: MaybeSpanned<ConfigDuration>,
    pub dimensions: MaybeSpanned<Vec<RotationDimension>>,
    pub policy: MaybeSpanned<RotationPolicy>,
}

/// `[posts.failover]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverFragment {
    pub retry: MaybeSpanned<ConfigDuration>,
    pub retry_max: MaybeSpanned<ConfigDuration>,
    pub min_stay: MaybeSpanned<ConfigDuration>,
    pub wait_out: MaybeSpanned<ConfigDuration>,
}

/// `[model_lines.NAME]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelLineFragment {
    #[serde(default)]
    pub tiers: BTreeMap<Tier, TierFragment>,
    pub harnesses: MaybeSpanned<Vec<String>>,
    pub limits: Option<LimitsFragment>,
}

/// One entry of `[model_lines.NAME.tiers]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierFragment {
    pub model: Spanned<String>,
}
