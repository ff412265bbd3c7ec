//! The timeouts in `[policy]`, and the relations between them that the protocol needs.
//!
//! An unwritten timeout has its default, unless that conflicts with a written one. It then yields as far as needed.

use super::ConfigError;
use crate::Inputs;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::certificate::MAX_AGE;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_settings::merged::count_in_range;

const MINIMUM: Duration = Duration::from_millis(10);
/// The margin by which a timeout yields if it must not equal its bound.
const STEP: Duration = Duration::from_millis(1);
const CLASSES: [&str; 4] = ["crash", "hang", "broken", "broken_k3s"];

/// The timeouts, by their keys in `[policy]`.
type Timeouts<'a> = BTreeMap<&'static str, &'a mut Duration>;

/// How long one timeout may be, as a share of another.
#[derive(Clone, Copy)]
enum Share {
    Quarter,
    BelowHalf,
    Half,
    Below,
    Whole,
    Twice,
}

impl Share {
    fn wording(self) -> &'static str {
        match self {
            Self::Quarter => "not exceed a quarter of",
            Self::BelowHalf => "be less than half of",
            Self::Half => "not exceed half of",
            Self::Below => "be less than",
            Self::Whole => "not exceed",
            Self::Twice => "not exceed twice",
        }
    }

    fn longest_part(self, whole: Duration) -> Duration {
        match self {
            Self::Quarter => whole / 4,
            Self::BelowHalf => (whole / 2).saturating_sub(STEP),
            Self::Half => whole / 2,
            Self::Below => whole.saturating_sub(STEP),
            Self::Whole => whole,
            Self::Twice => whole * 2,
        }
    }

    fn shortest_whole(self, part: Duration) -> Duration {
        match self {
            Self::Quarter => part * 4,
            Self::BelowHalf => (part + STEP) * 2,
            Self::Half => part * 2,
            Self::Below => part + STEP,
            Self::Whole => part,
            Self::Twice => part / 2,
        }
    }
}

/// The rule that the timeout `part` is at most a share of the timeout `whole`.
struct Relation {
    part: String,
    share: Share,
    whole: String,
    why: &'static str,
}

/// The relations between timeouts. Each is listed as a `part` before it is a `whole`, so one pass can adjust them all.
fn relations() -> Vec<Relation> {
    let mut relations = Vec::new();
    let mut require = |part: &str, share, whole: &str, why| {
        relations.push(Relation { part: part.to_owned(), share, whole: whole.to_owned(), why });
    };

    require("act_timeout", Share::Whole, "approval", "the operator would have no time to approve");
    require("act_timeout", Share::Below, "unconfirmed_max", "an action must finish before it counts as unconfirmed");
    require("cool_down", Share::Whole, "cool_down_max", "the cool-down doubles up to that maximum");
    require("ping", Share::Half, "hang.patience", "one missed ping must not count as a hang");
    let why = "a restarted k3s would be judged by votes about its previous run";
    require("broken_k3s.vote_ttl", Share::Below, "broken_k3s.settle", why);

    for class in CLASSES {
        let [challenge, ttl, settle] = ["challenge", "vote_ttl", "settle"].map(|key| format!("{class}.{key}"));
        require(&ttl, Share::Twice, "act_timeout", "votes would stay valid long after their repair");
        require(&challenge, Share::BelowHalf, &ttl, "the answer must arrive before the votes expire");
        require(&challenge, Share::Whole, "act_timeout", "the challenge would take longer than the repair");
        require("heartbeat", Share::Quarter, &ttl, "votes must be renewed well before they expire");
        require("heartbeat", Share::Half, &settle, "agents need time to report whether the repair worked");
    }
    relations
}

/// The shortest and longest value of a timeout.
fn limits(key: &str) -> (Duration, Duration) {
    match key {
        "heartbeat" | "ping" | "act_timeout" | "ladder_reset" | "page_interval" => (MINIMUM, Duration::MAX),
        // A crashed subject cannot answer, so its challenge may take no time.
        "hang.challenge" | "broken.challenge" | "broken_k3s.challenge" => (MINIMUM, Duration::MAX),
        // `zeta-bft verify` rejects a receipt with older votes.
        _ if key.ends_with(".vote_ttl") => (Duration::ZERO, MAX_AGE),
        _ => (Duration::ZERO, Duration::MAX),
    }
}

/// Lengthens the timeouts that the `written` ones need to be longer, and then shortens those that are still too long.
fn yield_to_written(timeouts: &mut Timeouts<'_>, written: &BTreeSet<&str>, relations: &[Relation]) {
    let mut settled = written.clone();
    for Relation { part, share, whole, .. } in relations.iter().rev() {
        let needed = share.shortest_whole(*timeouts[part.as_str()]).min(limits(whole).1);
        if settled.contains(part.as_str())
            && !written.contains(whole.as_str())
            && let Some(timeout) = timeouts.get_mut(whole.as_str()).filter(|timeout| ***timeout < needed)
        {
            **timeout = needed;
            settled.insert(whole);
        }
    }

    for Relation { part, share, whole, .. } in relations {
        let allowed = share.longest_part(*timeouts[whole.as_str()]).max(limits(part).0);
        if !settled.contains(part.as_str())
            && let Some(timeout) = timeouts.get_mut(part.as_str())
        {
            **timeout = allowed.min(**timeout);
        }
    }
}

/// The first conflict among the timeouts: the keys involved, and the message.
fn find_conflict<'a>(timeouts: &Timeouts<'_>, relations: &'a [Relation]) -> Option<([&'a str; 2], String)> {
    let shown = |key: &str| format!("{key} = {}", humantime::format_duration(*timeouts[key]));
    for (key, timeout) in timeouts {
        let (shortest, longest) = limits(key);
        let (bound, limit) = if **timeout < shortest { ("least", shortest) } else { ("most", longest) };
        if !(shortest..=longest).contains(&**timeout) {
            return Some((
                [key; 2],
                format!("{} must be at {bound} {}", shown(key), humantime::format_duration(limit)),
            ));
        }
    }

    let Relation { part, share, whole, why } = relations.iter().find(|Relation { part, share, whole, .. }| {
        *timeouts[part.as_str()] > share.longest_part(*timeouts[whole.as_str()])
    })?;
    Some(([part, whole], format!("{} must {} {}: {why}", shown(part), share.wording(), shown(whole))))
}

/// Applies `[policy]` to the default timeouts and checks the result.
pub(super) fn from_inputs(inputs: &Inputs) -> Result<Timing, ConfigError> {
    let mut timing = Timing::default();
    timing.broken_ticks =
        count_in_range("broken_ticks", inputs.get(|file| &file.policy.broken_ticks), timing.broken_ticks, 100)?;

    let mut timeouts = Timeouts::new();
    let mut places = BTreeMap::new();
    macro_rules! read {
        ($($key:ident $(. $nested:ident)?),*) => { $(
            let key = concat!(stringify!($key) $(, ".", stringify!($nested))?);
            if let Some(written) = inputs.get(|file| &file.policy.$key$(.$nested)?) {
                timing.$key$(.$nested)? = written.value.0;
                places.insert(key, written.location);
            }
            timeouts.insert(key, &mut timing.$key$(.$nested)?);
        )* };
    }
    read! {
        heartbeat, ping, act_timeout, cool_down, cool_down_max, ladder_reset, unconfirmed_max, approval, pair_freeze,
        page_interval, start_grace, resume_grace,
        crash.patience, crash.challenge, crash.vote_ttl, crash.settle,
        hang.patience, hang.challenge, hang.vote_ttl, hang.settle,
        broken.patience, broken.challenge, broken.vote_ttl, broken.settle,
        broken_k3s.patience, broken_k3s.challenge, broken_k3s.vote_ttl, broken_k3s.settle
    }

    let relations = relations();
    yield_to_written(&mut timeouts, &places.keys().copied().collect(), &relations);
    if let Some((keys, message)) = find_conflict(&timeouts, &relations) {
        return Err(inputs.error_at(keys.iter().find_map(|key| places.get(key)), message));
    }
    Ok(timing)
}
