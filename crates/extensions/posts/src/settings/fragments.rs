//! The syntax of the guard posts' configuration tables, before validation.

use crate::plan::{Dimension, RotationPolicy, Tier};
use serde::Deserialize;
use std::collections::BTreeMap;
use toml::Spanned;
use zeta_bft_harness::checks::{self, LimitsFragment};
use zeta_bft_settings::duration::Length;
use zeta_bft_settings::merged::Merged;
use zeta_bft_settings::toml_source::Written;

pub type Inputs<'a> = Merged<Tables<'a>>;

/// The parts of one configuration file that concern the posts.
pub struct Tables<'a> {
    pub posts: Option<&'a PostsFragment>,
    pub model_lines: &'a BTreeMap<Spanned<String>, ModelLineFragment>,
    pub personas: BTreeMap<Spanned<String>, PersonaKeys<'a>>,
}

/// The keys of `[personas.NAME]` that the posts read.
pub struct PersonaKeys<'a> {
    pub tick: checks::PersonaKeys<'a>,
    pub preferences: &'a Option<PreferencesFragment>,
    pub compatibility: &'a CompatibilityFragment,
    pub identity: &'a Option<IdentityFragment>,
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
    pub dimensions: Written<Vec<Dimension>>,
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

/// `[personas.NAME.preferences]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreferencesFragment {
    pub model_lines: Written<Vec<String>>,
    pub harnesses: Written<Vec<String>>,
    pub min_tier: Written<Tier>,
}

/// `[personas.NAME.compatibility]`: the allowed CLIs for each vendor.
pub type CompatibilityFragment = BTreeMap<Spanned<String>, Spanned<Vec<String>>>;

/// `[personas.NAME.identity]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IdentityFragment {
    pub rules: Written<String>,
    pub git_name: Written<String>,
    pub git_email: Written<String>,
    pub token: Option<TokenFragment>,
}

/// `[personas.NAME.identity.token]`
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenFragment {
    pub file: Spanned<String>,
    pub env: Spanned<String>,
    pub model_lines: Spanned<Vec<String>>,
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
