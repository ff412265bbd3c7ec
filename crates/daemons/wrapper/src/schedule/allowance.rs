//! Counts questions against the persona's daily limits, which they share with its ticks. A question counts as one tick.
//!
//! Ticks are counted by the tick loop or, with `[posts]`, by the guard posts. The wrapper then publishes its questions'
//! count for the posts, and reads the ticks' count from their board.

use crate::{WrapperConfig, counts_file};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use zeta_bft_harness::TokenUsage;
use zeta_bft_harness::daily::{DayCount, UsageCounts, today_utc, usd_to_micros};
use zeta_bft_posts::{questions, status};

/// How long a question waits for its count to be saved. The fault that it asks about may be a hung disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the persona's ticks and questions have used of its daily limits.
#[derive(Debug)]
pub(crate) struct DailyAllowance {
    wrapper: WrapperConfig,
    /// Keeps the questions' count across restarts. `None` if no daily limit applies.
    file: Option<PathBuf>,
    counts: Mutex<DailyCounts>,
    /// Held while the files are written, so that an older count cannot replace a newer one.
    saving: Mutex<()>,
}

#[derive(Debug, Default)]
struct DailyCounts {
    ticks: DayCount,
    questions: DayCount,
}

impl DailyAllowance {
    /// Loads the stored count of questions, if a daily limit applies, and publishes it if it is today's.
    pub(crate) fn open(wrapper: &WrapperConfig) -> Arc<Self> {
        let WrapperConfig { persona, paths, settings, posts, .. } = wrapper;
        let is_limited = match posts {
            Some(posts) => posts.plan.has_daily_limits(),
            None => settings.work.limits.has_any_limit(),
        };
        let file = is_limited.then(|| counts_file::path(paths, persona).with_extension("questions.json"));
        let questions: DayCount = match &file {
            Some(file) => counts_file::read_or_default(file),
            None => DayCount::default(),
        };

        let counts = Mutex::new(DailyCounts { questions, ..DailyCounts::default() });
        let allowance = Self { wrapper: wrapper.clone(), file, counts, saving: Mutex::default() };
        if questions.day == today_utc() {
            allowance.publish_for_posts(questions);
        }
        Arc::new(allowance)
    }

    pub(crate) fn set_tick_count(&self, ticks: DayCount) {
        self.lock_counts().ticks = ticks;
    }

    pub(crate) fn questions_today(&self) -> UsageCounts {
        self.lock_counts().questions.used_on(today_utc())
    }

    /// Returns whether the limits allow one more question, and if so counts it.
    pub(crate) async fn admit_question(self: &Arc<Self>) -> bool {
        let this = Arc::clone(self);
        let admit = move || {
            let mut counts = this.lock_counts();
            let is_admitted = !this.is_exhausted(&counts);
            counts.questions.add(today_utc(), UsageCounts { ticks: is_admitted.into(), ..UsageCounts::default() });
            is_admitted
        };
        let is_admitted = tokio::task::spawn_blocking(admit).await.unwrap_or(false);

        if is_admitted {
            self.save().await;
        }
        is_admitted
    }

    pub(crate) async fn charge_question(self: &Arc<Self>, usage: TokenUsage) {
        let usage = usage.with_price(self.wrapper.token_price(self.wrapper.persona.as_str()));
        self.lock_counts()
            .questions
            .add(today_utc(), UsageCounts::from_run(Some(usage), usage.cost_usd.map_or(0, usd_to_micros)));
        self.save().await;
    }

    /// Whether a daily limit allows no further question. With guard posts, this goes by their plan and the usage that
    /// they and the other wrappers have published.
    fn is_exhausted(&self, counts: &DailyCounts) -> bool {
        let WrapperConfig { persona, paths, settings, posts, .. } = &self.wrapper;
        let day = today_utc();
        let Some(plan) = posts.as_ref().map(|posts| &posts.plan) else {
            return counts
                .ticks
                .used_on(day)
                .plus(counts.questions.used_on(day))
                .reaches_any_limit(settings.work.limits, 1);
        };

        let published = status::read_board(paths, plan.post_count).and_then(|board| board.usage);
        let mut usage = published.filter(|usage| usage.day == day).unwrap_or_default();
        let mut question_counts = questions::read_counts(paths, plan);
        question_counts.insert(persona.to_string(), counts.questions);
        usage.merge_question_counts(day, &question_counts);
        usage.is_at_question_limit(plan, persona.as_str())
    }

    /// Publishes and stores the questions' count, if a daily limit applies.
    async fn save(self: &Arc<Self>) {
        let Some(file) = self.file.clone() else { return };
        let this = Arc::clone(self);
        let saved = tokio::task::spawn_blocking(move || {
            let _saving = this.saving.lock().unwrap_or_else(PoisonError::into_inner);
            let questions = this.lock_counts().questions;
            this.publish_for_posts(questions);
            if let Err(error) = counts_file::write(&file, &questions) {
                tracing::warn!(?file, %error, "cannot save the count of questions; a restart would reset it");
            }
        });
        let _ = tokio::time::timeout(SAVE_TIMEOUT, saved).await;
    }

    fn publish_for_posts(&self, count: DayCount) {
        let WrapperConfig { persona, paths, posts, .. } = &self.wrapper;
        if posts.is_some()
            && let Err(error) = questions::publish_count(paths, persona, count)
        {
            tracing::warn!(%error, "cannot publish the count of questions; the posts' daily limits will miss them");
        }
    }

    fn lock_counts(&self) -> MutexGuard<'_, DailyCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
