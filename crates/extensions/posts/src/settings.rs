//! The checked configuration of the guard posts.

pub mod checks;
pub mod fragments;

use crate::catalogue::PlacementCatalogue;
use crate::command_line::CliPreset;
use crate::plan::PostsPlan;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_harness::Permissions;
use zeta_bft_harness::settings::ReportingSettings;

#[derive(Clone, Debug)]
pub struct PostsConfig {
    pub plan: PostsPlan,
    pub catalogue: PlacementCatalogue,
    /// The profile of every persona in the plan, by name.
    pub profiles: BTreeMap<String, PersonaProfile>,
    /// The CLI settings of each wrapper that runs a known CLI, whether configured with `harness` or recognised in its
    /// `command`. The other wrappers run their `command` as written.
    pub presets: BTreeMap<String, CliPreset>,
    /// The uid that the guard posts run as. `None` under `--dir`, where one user runs everything.
    pub uid: Option<u32>,
    /// Notes about these settings, which `zeta-bft check-config` prints.
    pub notes: Vec<String>,
}

/// A persona's own settings, which apply even when a failover moves its tick to another wrapper.
#[derive(Clone, Debug)]
pub struct PersonaProfile {
    pub prompt: Option<String>,
    pub reporting: ReportingSettings,
    pub permissions: Permissions,
    pub tick_limit: Duration,
    pub rules: Option<String>,
    pub git_name: String,
    pub git_email: String,
    pub token: Option<AccessToken>,
}

/// A persona's access token, such as a GitHub token, and the model lines (vendors) whose ticks receive it.
#[derive(Clone, Debug)]
pub struct AccessToken {
    pub file: PathBuf,
    pub env: String,
    pub model_lines: Vec<String>,
}

impl PersonaProfile {
    /// The persona's access token, if its ticks on the vendor `line` may receive it.
    pub fn token_for_vendor(&self, line: &str) -> Option<&AccessToken> {
        self.token.as_ref().filter(|token| token.model_lines.iter().any(|allowed| allowed == line))
    }
}
