//! What each persona has lately done on one wrapper, for the problem list and the status page. It is in `activity.json`
//! beside the wrapper's socket. The wrapper's user can write the file, so its text is untrusted.

use crate::own_text;
use crate::tick_log::{LoggedTick, TickResult};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::{DAY, PersonaId, time_between};
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_untrusted as untrusted;

pub const RECENT_TICKS: usize = 10;
pub const MAX_BYTES: u64 = 256 * 1024;
const REQUESTS_PER_DAY: usize = 3;
/// Rejected pushes are routine, so only this many ticks that end with one, over [`MIN_PUSH_TROUBLE_MS`], are reported.
const MIN_FAILED_PUSHES: u32 = 3;
const MIN_PUSH_TROUBLE_MS: u64 = 30 * 60_000;

/// Each persona's activity on one wrapper. With guard posts, a wrapper also runs other personas.
pub type WrapperActivity = BTreeMap<String, PersonaActivity>;

/// Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersonaActivity {
    /// Oldest first, and without their texts.
    pub recent_ticks: Vec<LoggedTick>,
    last_good_ms: u64,
    pub request: Option<HumanRequest>,
    /// When each of the last day's requests that may page was made.
    paged_requests_ms: Vec<u64>,
    last_push_ms: u64,
    failed_pushes: Option<FailedPushes>,
}

/// A model's request for a person.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HumanRequest {
    pub since_ms: u64,
    pub text: String,
    /// When it last asked something new while it had a page left. `None` if it has had none left.
    pub paged_ms: Option<u64>,
}

/// A series of ticks whose last `git push` failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailedPushes {
    pub since_ms: u64,
    pub ticks: u32,
    pub error: String,
}

/// A tick that has succeeded or failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedTick {
    pub ended_ms: u64,
    pub reason: Reason,
}

impl PersonaActivity {
    /// The last tick that was neither skipped nor stopped, if it is among the recent ones.
    pub fn last_finished_tick(&self) -> Option<FinishedTick> {
        let tick =
            self.recent_ticks.iter().rfind(|tick| matches!(tick.result(), TickResult::Ok | TickResult::Failed))?;
        let reason = Reason::from_word(&tick.reason).unwrap_or(Reason::TickFailed);
        Some(FinishedTick { ended_ms: tick.ended_ms, reason })
    }

    pub fn add_tick(&mut self, tick: &LoggedTick) {
        // Each new wrapper records its first skipped tick again, which must not push out the ticks that ran.
        self.recent_ticks.pop_if(|last| last.result() == TickResult::Skipped && last.reason == tick.reason);
        self.recent_ticks.push(LoggedTick { answer: String::new(), error_line: None, ..tick.clone() });
        self.recent_ticks.drain(..self.recent_ticks.len().saturating_sub(RECENT_TICKS));
        if tick.result() == TickResult::Ok {
            self.last_good_ms = tick.ended_ms;
        }
    }

    /// Records whether the answer of a good tick asks for a person.
    pub fn set_request(&mut self, at_ms: u64, text: Option<String>) {
        self.paged_requests_ms.retain(|asked_ms| time_between(*asked_ms, at_ms) < DAY);
        let earlier = self.request.take();
        let Some(text) = text else { return };

        let mut request = earlier.unwrap_or(HumanRequest { since_ms: at_ms, text: String::new(), paged_ms: None });
        let is_news = request.text != text || request.paged_ms.is_none();
        if is_news && self.paged_requests_ms.len() < REQUESTS_PER_DAY {
            self.paged_requests_ms.push(at_ms);
            request.paged_ms = Some(at_ms);
        }
        self.request = Some(HumanRequest { text, ..request });
    }

    /// Records the result of a tick's last `git push`.
    pub fn add_push(&mut self, at_ms: u64, result: Result<(), String>) {
        let earlier = self.failed_pushes.take().filter(|_| time_between(at_ms, self.last_push_ms) < DAY);
        let (since_ms, ticks) = earlier.map_or((at_ms, 0), |earlier| (earlier.since_ms, earlier.ticks));

        self.last_push_ms = at_ms;
        self.failed_pushes = result.err().map(|error| FailedPushes { since_ms, ticks: ticks.saturating_add(1), error });
    }

    /// The failed pushes, if they have lasted long enough for a warning, and the last was within a day.
    pub fn lasting_push_failure(&self, now_ms: u64) -> Option<&FailedPushes> {
        let failed = self.failed_pushes.as_ref()?;
        let has_lasted = self.last_push_ms.saturating_sub(failed.since_ms) >= MIN_PUSH_TROUBLE_MS;
        let is_recent = time_between(now_ms, self.last_push_ms) < DAY;
        (failed.ticks >= MIN_FAILED_PUSHES && has_lasted && is_recent).then_some(failed)
    }

    fn own_texts(&mut self) -> impl Iterator<Item = &mut String> {
        let request = self.request.iter_mut().map(|request| &mut request.text);
        request.chain(self.failed_pushes.iter_mut().map(|failed| &mut failed.error))
    }

    /// Adds the same persona's activity on another wrapper. Of each fact, the newer holds.
    fn merge(&mut self, other: Self) {
        self.recent_ticks.extend(other.recent_ticks);
        self.recent_ticks.sort_by_key(|tick| tick.ended_ms);
        self.recent_ticks.drain(..self.recent_ticks.len().saturating_sub(RECENT_TICKS));
        if other.last_good_ms > self.last_good_ms {
            self.last_good_ms = other.last_good_ms;
            self.request = other.request;
        }
        if other.last_push_ms > self.last_push_ms {
            self.last_push_ms = other.last_push_ms;
            self.failed_pushes = other.failed_pushes;
        }
    }
}

fn activity_file(paths: &Paths, member: &PersonaId) -> PolledFile<WrapperActivity> {
    PolledFile::new(paths.wrapper_socket(member).with_file_name("activity.json"), MAX_BYTES)
}

pub fn publish(paths: &Paths, member: &PersonaId, whole: &WrapperActivity) -> io::Result<()> {
    let mut public = whole.clone();
    public.iter_mut().for_each(|(persona, activity)| own_text::hide(persona, activity.own_texts()));
    activity_file(paths, member).write_with_private_copy(&public, whole, own_text::pager_uids(paths))
}

/// Reads each persona's activity from the wrappers of `members`. Only with guard posts can a wrapper speak for another
/// persona.
pub fn read_all<'a>(
    paths: &Paths,
    members: impl IntoIterator<Item = &'a PersonaId>,
    has_posts: bool,
) -> BTreeMap<PersonaId, PersonaActivity> {
    const MAX_PERSONAS: usize = 32;
    let mut all = BTreeMap::<_, PersonaActivity>::new();
    for member in members {
        let published = activity_file(paths, member).read_fullest().unwrap_or_default();
        for (name, mut activity) in published.into_iter().take(MAX_PERSONAS) {
            let Some(persona) = PersonaId::new(&name).ok().filter(|name| has_posts || name == member) else { continue };
            activity.own_texts().for_each(|text| *text = untrusted::safe_line(text));
            all.entry(persona).or_default().merge(activity);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    #[test]
    fn the_last_finished_tick_outlasts_any_number_of_restarts_during_a_pause() {
        let mut activity = PersonaActivity::default();
        let reasons = ["tick_ok", "auth", "stopped"].into_iter().chain(["paused"; 3 * RECENT_TICKS]);
        for (ended_ms, reason) in (0..).zip(reasons) {
            activity.add_tick(&LoggedTick { ended_ms, reason: reason.to_owned(), ..LoggedTick::default() });
        }
        assert_eq!(activity.last_finished_tick(), Some(FinishedTick { ended_ms: 1, reason: Reason::Auth }));
    }

    #[test]
    fn three_requests_a_day_may_page_and_each_ends_with_an_answer_that_has_none() {
        let mut activity = PersonaActivity::default();
        let mut ask = |minute: u64, is_asked: bool| {
            activity.set_request(minute * MINUTE, is_asked.then(|| "which?".to_owned()));
            activity.request.as_ref().map(|request| (request.since_ms / MINUTE, request.paged_ms.is_some()))
        };

        for minute in [0, 10, 20] {
            assert_eq!(ask(minute, true), Some((minute, true)));
            assert_eq!(ask(minute + 1, true), Some((minute, true)), "a repeat is the same request");
            assert_eq!(ask(minute + 2, false), None);
        }
        assert_eq!(ask(30, true), Some((30, false)));
        assert_eq!(ask(24 * 60, true), Some((30, true)), "it pages once the day's first request is a day old");
    }

    #[test]
    fn another_question_pages_again_while_the_day_has_pages_left() {
        let mut activity = PersonaActivity::default();
        let paged_at = [(1, "A?"), (2, "A?"), (3, "B?"), (4, "C?"), (5, "D?")].map(|(at_ms, text)| {
            activity.set_request(at_ms, Some(text.to_owned()));
            activity.request.as_ref().unwrap().paged_ms
        });
        assert_eq!(paged_at, [1, 1, 3, 4, 4].map(Some));
    }

    #[test]
    fn failed_pushes_are_reported_after_three_ticks_and_thirty_minutes_until_a_good_one_or_a_day() {
        for (case, pushes, now, wanted) in [
            ("two ticks", &[(0, false), (60, false)][..], 61, None),
            ("ten minutes", &[(0, false), (5, false), (10, false)], 61, None),
            ("both", &[(0, false), (15, false), (30, false)], 31, Some(3)),
            ("a good push between", &[(0, false), (10, true), (15, false), (50, false)], 51, None),
            ("a good push after", &[(0, false), (15, false), (30, false), (31, true)], 32, None),
            ("a day without one", &[(0, false), (15, false), (30, false)], 30 + 24 * 60, None),
            ("one more, days later", &[(0, false), (15, false), (30, false), (5000, false)], 5001, None),
        ] {
            let mut activity = PersonaActivity::default();
            for (minute, is_good) in pushes {
                activity.add_push(minute * MINUTE, if *is_good { Ok(()) } else { Err("refused".to_owned()) });
            }
            assert_eq!(activity.lasting_push_failure(now * MINUTE).map(|failed| failed.ticks), wanted, "{case}");
        }
    }

    #[test]
    fn a_good_tick_on_another_wrapper_ends_a_guests_request() {
        let good_tick = |ended_ms, request: Option<&str>| {
            let mut activity = PersonaActivity::default();
            activity.add_tick(&LoggedTick { ended_ms, reason: "tick_ok".to_owned(), ..LoggedTick::default() });
            activity.set_request(ended_ms, request.map(str::to_owned));
            activity
        };

        let mut all = good_tick(1, Some("which?"));
        all.merge(good_tick(2, None));
        assert_eq!((all.request, all.recent_ticks.len()), (None, 2));
    }
}
