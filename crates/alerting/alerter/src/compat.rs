//! The released `Warden`, which is the protocol core with an alerter. Production never uses it.

use super::{Alerter, AlerterFacts, AlerterSettings, ClockReading, NodeFacts, Notice};
use std::hash::Hasher;
use zeta_bft_core::compat::warden::{Page, WardenConfig, WardenEffect, WardenInput, current_config};
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::{self as current, PageCause};

/// The warden's state machine. It does no I/O.
pub struct Warden<C: StatementCodec> {
    core: current::Warden<C>,
    alerter: Alerter,
}

impl<C: StatementCodec> Warden<C> {
    pub fn new(config: WardenConfig<C>, now: Timestamp, wall_ms: u64) -> (Self, Vec<WardenEffect>) {
        let config = current_config(config);
        let settings =
            AlerterSettings { timing: config.policy.timing, has_fixed_repeats: true, ..AlerterSettings::default() };
        let (core, effects) = current::Warden::new(config, now, wall_ms);

        let now = ClockReading { boot: now, unix_ms: wall_ms };
        let mut warden = Self { core, alerter: Alerter::new(settings, now) };
        let effects = warden.with_pages(now, effects);
        (warden, effects)
    }

    pub fn step(&mut self, now: Timestamp, wall_ms: u64, input: WardenInput) -> Vec<WardenEffect> {
        let effects = self.core.step(now, wall_ms, input.into());
        self.with_pages(ClockReading { boot: now, unix_ms: wall_ms }, effects)
    }

    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.core.next_deadline()
    }

    pub fn view(&self, now: Timestamp) -> WardenView {
        self.core.view(now)
    }

    pub fn journal_trouble(&self) -> Option<String> {
        self.core.journal_trouble()
    }

    fn with_pages(&mut self, now: ClockReading, effects: Vec<current::WardenEffect>) -> Vec<WardenEffect> {
        let notices = self.alerter.step(now, AlerterFacts { warden: &self.core.facts(), node: &NodeFacts::default() });
        let pages = notices.into_iter().filter_map(|notice| {
            let Notice::Page(page) = notice else { return None };
            let cause = page.topic.known_cause()?;
            let subject = page.topic.subject.as_deref().and_then(|name| SubjectName::new(name).ok());
            let text = self.text(now.boot, cause, subject.as_ref(), page.needs_person);
            Some(WardenEffect::Page(Page { cause: cause.as_str(), subject, text }))
        });
        effects.into_iter().map(Into::into).chain(pages).collect()
    }

    fn text(&self, now: Timestamp, cause: PageCause, subject: Option<&SubjectName>, needs_person: bool) -> String {
        let what = cause.as_str().replace('_', " ");
        let view = self.core.view(now);
        let Some(status) = view.subjects.iter().find(|status| Some(&status.subject) == subject) else {
            let detail = self.core.journal_trouble().map(|trouble| format!(": {trouble}")).unwrap_or_default();
            return format!("{what}{detail}. See `zeta-bft status`");
        };

        let name = &status.subject;
        match cause {
            PageCause::ApprovalWanted => {
                format!("the repair of {name} needs approval: zeta-bft approve {}", status.episode)
            }
            _ if needs_person => format!("{name}: {what}. A person must act. See `zeta-bft explain {name}`"),
            _ => format!("{name}: {what}. See `zeta-bft explain {name}`"),
        }
    }
}

impl<C: StatementCodec + Clone> Warden<C> {
    #[must_use]
    pub fn fork(&self) -> Self {
        Self { core: self.core.fork(), alerter: self.alerter.clone() }
    }

    pub fn hash_future(&self, hasher: &mut impl Hasher) {
        self.core.hash_future(hasher);
    }
}
