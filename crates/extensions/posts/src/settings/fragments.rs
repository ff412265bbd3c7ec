//! The syntax of the guard posts' configuration tables, before validation.

use crate::plan::{RotationDimension, RotationPolicy, Tier};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;
use zeta_bft_harness::fragments::{LimitsFragment, PersonaFragment};
use zeta_bft_settings::duration::Length;
use zeta_bft_settings::merged::Merged;
use zeta_bft_settings::toml_source::Written;

/// The posts' tables of all configuration files.
pub type PostsInputs<'a> = Merged<PostsTables<'a>>;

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
    pub count: Written<u32>,
    pub rotation: Option<RotationFragment>,
    #[serde(default)]
    pub failover: FailoverFragment,
}

/// `[posts.rotation]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotationFragment {
    pub interval: Written<Length>,
    pub dimensions: Written<Vec<RotationDimension>>,
    pub policy: Written<RotationPolicy>,
}

/// `[posts.failover]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverFragment {
    pub retry: Written<Length>,
    pub retry_max: Written<Length>,
    pub min_stay: Written<Length>,
    pub wait_out: Written<Length>,
}

/// `[model_lines.NAME]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelLineFragment {
    #[serde(default)]
    pub tiers: BTreeMap<Tier, TierFragment>,
    pub harnesses: Written<Vec<String>>,
    pub limits: Option<LimitsFragment>,
}

/// One entry of `[model_lines.NAME.tiers]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TierFragment {
    pub model: Spanned<String>,
}
