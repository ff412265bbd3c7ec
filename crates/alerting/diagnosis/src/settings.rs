//! The `[diagnosis]` table.

use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::merged::{ConfigError, MergedTable, count_in_range, duration_in_range};
use zeta_bft_settings::toml_source::MaybeSpanned;

const DEFAULT_PER_DAY: u32 = 10;
const MAX_PER_DAY: u32 = 1000;
const MIN_PER_SUBJECT: u32 = 3;
const DEFAULT_TIME_LIMIT: Duration = Duration::from_mins(2);
const TIME_LIMITS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_mins(15);

/// `[diagnosis]`
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiagnosisFragment {
    personas: MaybeSpanned<Vec<String>>,
    per_day: MaybeSpanned<u32>,
    time_limit: MaybeSpanned<ConfigDuration>,
}

#[derive(Clone, Debug)]
pub struct DiagnosisSettings {
    /// The personas that may be asked, in order of preference.
    pub personas: Vec<PersonaId>,
    pub skipped: BTreeMap<PersonaId, SkipReason>,
    /// Questions per UTC day. One question goes to up to two models.
    pub per_day: u32,
    /// How long one model may take.
    pub time_limit: Duration,
}

impl DiagnosisSettings {
    /// The share of a day's questions that one subject, or all workloads together, may cause.
    pub fn daily_limit_per_subject(&self) -> u32 {
        self.per_day.div_ceil(2).max(MIN_PER_SUBJECT).min(self.per_day)
    }
}

/// Why a persona is never asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    KeepsTools,
    NotNamed,
}

/// Reads the table. `members` are the personas that have a wrapper, and `keeps_tools` tells whose CLI cannot run
/// without tools.
pub fn from_table(
    table: &MergedTable<&DiagnosisFragment>,
    members: &[PersonaId],
    keeps_tools: impl Fn(&PersonaId) -> bool,
) -> Result<DiagnosisSettings, ConfigError> {
    let (personas, why_skipped) = match named_personas(table, members)? {
        Some(named) => (named, SkipReason::NotNamed),
        None => (members.iter().filter(|member| !keeps_tools(member)).cloned().collect(), SkipReason::KeepsTools),
    };
    let skipped = members.iter().filter(|member| !personas.contains(member));

    Ok(DiagnosisSettings {
        skipped: skipped.map(|member| (member.clone(), why_skipped)).collect(),
        personas,
        per_day: count_in_range("per_day", table.get(|keys| &keys.per_day), DEFAULT_PER_DAY, MAX_PER_DAY)?,
        time_limit: duration_in_range(table.get(|keys| &keys.time_limit), DEFAULT_TIME_LIMIT, TIME_LIMITS)?,
    })
}

/// The members that `personas` lists, in its order. `None` if the key is not set.
fn named_personas(
    table: &MergedTable<&DiagnosisFragment>,
    members: &[PersonaId],
) -> Result<Option<Vec<PersonaId>>, ConfigError> {
    let Some(list) = table.get(|keys| &keys.personas) else { return Ok(None) };
    if list.value.is_empty() {
        return list.refuse("`personas` is empty: name at least one, or remove [diagnosis] to ask no model");
    }

    let known: Vec<_> = members.iter().map(PersonaId::as_str).collect();
    let mut personas = Vec::<PersonaId>::new();
    for name in list.value {
        list.location.check_known("committee member", name, &known)?;
        if personas.iter().any(|earlier| earlier.as_str() == name) {
            return list.refuse(format!("`personas` names {name} twice"));
        }
        personas.extend(members.iter().find(|member| member.as_str() == name).cloned());
    }
    Ok(Some(personas))
}
