//! What a persona has used today, against its daily limits.

use serde::Serialize;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::daily::{UsageCounts, today_utc};
use zeta_bft_harness::settings::DailyLimits;
use zeta_bft_published::wrapper_notes::{DailyUse, WrapperNotes};

/// A field is `None` if the persona has no such limit.
#[derive(Debug, Serialize)]
pub(in crate::commands) struct DayUse {
    ticks: Option<LimitUse<u32>>,
    tokens: Option<LimitUse<u64>>,
    cost_usd: Option<LimitUse<f64>>,
    #[serde(skip)]
    pub is_at_limit: bool,
}

#[derive(Debug, Serialize)]
struct LimitUse<T> {
    /// `None` while the daemon that counts it does not run.
    used: Option<T>,
    limit: T,
}

impl DayUse {
    pub fn read(settings: &Settings, persona: &PersonaId) -> Self {
        let (limits, used) = read_counts(settings, persona).unwrap_or_default();
        Self {
            ticks: limits.ticks.map(|limit| LimitUse { used: used.map(|used| used.ticks), limit }),
            tokens: limits.tokens.map(|limit| LimitUse { used: used.map(|used| used.tokens), limit }),
            cost_usd: limits
                .cost_usd
                .map(|limit| LimitUse { used: used.map(|used| used.cost_micros as f64 / 1e6), limit }),
            is_at_limit: used.is_some_and(|used| used.reaches_any_limit(limits, 1)),
        }
    }

    pub fn text(&self) -> String {
        let parts = [
            self.ticks.as_ref().map(|ticks| ticks.text(u32::to_string) + " ticks"),
            self.tokens.as_ref().map(|tokens| tokens.text(u64::to_string) + " tokens"),
            self.cost_usd.as_ref().map(|cost| cost.text(|usd| format!("${usd:.2}"))),
        ];
        let parts: Vec<_> = parts.into_iter().flatten().collect();
        if parts.is_empty() { "no daily limit".to_owned() } else { parts.join(", ") }
    }
}

impl<T> LimitUse<T> {
    fn text(&self, show: impl Fn(&T) -> String) -> String {
        format!("{} of {}", self.used.as_ref().map_or_else(|| "?".to_owned(), &show), show(&self.limit))
    }
}

/// The persona's limits, and what the guard posts or else its wrapper have counted today.
fn read_counts(settings: &Settings, persona: &PersonaId) -> Option<(DailyLimits, Option<UsageCounts>)> {
    let if_today = |day, used| if day == today_utc() { used } else { UsageCounts::default() };
    if let Some(posts) = &settings.posts {
        let usage =
            zeta_bft_posts::status::read_board(&settings.paths, posts.plan.post_count).and_then(|board| board.usage);
        let used = usage.map(|usage| if_today(usage.day, usage.persona_usage(persona.as_str())));
        return Some((posts.plan.persona(persona.as_str())?.limits, used));
    }

    let used = WrapperNotes::read(&settings.paths, persona).and_then(|notes| notes.used);
    let counts =
        |DailyUse { day, ticks, tokens, cost_micros }| if_today(day, UsageCounts { ticks, cost_micros, tokens });
    Some((settings.personas.get(persona)?.work.limits, used.map(counts)))
}
