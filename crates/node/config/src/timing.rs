//! The timeouts in `[policy]`, and the relations between them that the protocol needs.

use super::ConfigError;
use crate::Inputs;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::certificate::MAX_AGE;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_settings::merged::{Located, count_in_range};
use zeta_bft_settings::toml_source::SourceLocation;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{left} = {} must {relation} {right} = {}: {why}", humantime::format_duration(*.left_is), humantime::format_duration(*.right_is))]
pub struct TimingError {
    /// The `[policy]` key on the left side of the comparison that failed.
    pub left: String,
    pub left_is: Duration,
    /// How `left` must compare with `right`, as worded in the error message, such as "not exceed".
    pub relation: &'static str,
    /// The key or limit that `left` is compared with.
    pub right: String,
    pub right_is: Duration,
    /// Why the two durations must satisfy `relation`.
    pub why: &'static str,
}

/// A relation between two timeouts: its wording in errors, and its predicate.
type Relation = (&'static str, fn(Duration, Duration) -> bool);

const AT_LEAST: Relation = ("not be below", |a, b| a >= b);
const AT_LEAST_TWICE: Relation = ("be at least twice", |a, b| a >= b * 2);
const ABOVE: Relation = ("exceed", |a, b| a > b);
const AT_MOST: Relation = ("not exceed", |a, b| a <= b);
const AT_MOST_TWICE: Relation = ("not exceed twice", |a, b| a <= b * 2);
const AT_MOST_QUARTER: Relation = ("not exceed a quarter of", |a, b| a * 4 <= b);
const BELOW_HALF: Relation = ("be less than half of", |a, b| a < b / 2);

/// Checks that a relation holds between two timeouts, each given with its name. `why` explains the rule in the error.
fn require_relation(
    (left, left_is): (&str, Duration),
    (relation, holds): Relation,
    (right, right_is): (&str, Duration),
    why: &'static str,
) -> Result<(), TimingError> {
    if holds(left_is, right_is) {
        return Ok(());
    }
    Err(TimingError { left: left.into(), left_is, relation, right: right.into(), right_is, why })
}

/// Checks the relations between timeouts, and reports the first conflict.
pub fn check(timing: &Timing) -> Result<(), TimingError> {
    let minimum = ("the minimum", Duration::from_millis(10));
    let max_age = ("the maximum vote age", MAX_AGE);
    let heartbeat = ("heartbeat", timing.heartbeat);
    let ping = ("ping", timing.ping);
    let act = ("act_timeout", timing.act_timeout);

    for interval in
        [heartbeat, ping, act, ("ladder_reset", timing.ladder_reset), ("page_interval", timing.page_interval)]
    {
        require_relation(interval, AT_LEAST, minimum, "a shorter interval would overload the node")?;
    }
    require_relation(("approval", timing.approval), AT_LEAST, act, "the operator would have no time to approve")?;

    let classes =
        [("crash", timing.crash), ("hang", timing.hang), ("broken", timing.broken), ("broken_k3s", timing.broken_k3s)];
    for (name, class) in classes {
        let [challenge, ttl, settle] = ["challenge", "vote_ttl", "settle"].map(|key| format!("{name}.{key}"));
        let challenge = (challenge.as_str(), class.challenge);
        let ttl = (ttl.as_str(), class.vote_ttl);
        let settle = (settle.as_str(), class.settle);

        require_relation(challenge, BELOW_HALF, ttl, "the answer must arrive before the votes expire")?;
        require_relation(challenge, AT_MOST, act, "the challenge would take longer than the repair")?;
        require_relation(ttl, AT_MOST_TWICE, act, "votes would stay valid long after their repair")?;
        require_relation(ttl, AT_MOST, max_age, "`zeta-bft verify` would reject the receipt")?;
        require_relation(heartbeat, AT_MOST_QUARTER, ttl, "votes must be renewed well before they expire")?;
        require_relation(settle, AT_LEAST_TWICE, heartbeat, "agents need time to report whether the repair worked")?;
    }

    // Skip the crash class: its challenge timeout may be zero, because a crashed subject cannot answer anyway.
    for (name, class) in &classes[1..] {
        let why = "a subject needs time to answer before it is repaired";
        require_relation((&format!("{name}.challenge"), class.challenge), AT_LEAST, minimum, why)?;
    }

    require_relation(
        ("hang.patience", timing.hang.patience),
        AT_LEAST_TWICE,
        ping,
        "one missed ping must not count as a hang",
    )?;
    let why = "the cool-down doubles up to that maximum";
    require_relation(("cool_down", timing.cool_down), AT_MOST, ("cool_down_max", timing.cool_down_max), why)?;
    let why = "an action must finish before it counts as unconfirmed";
    require_relation(("unconfirmed_max", timing.unconfirmed_max), ABOVE, act, why)?;
    let why = "a restarted k3s would be judged by votes about its previous run";
    require_relation(
        ("broken_k3s.settle", timing.broken_k3s.settle),
        ABOVE,
        ("broken_k3s.vote_ttl", timing.broken_k3s.vote_ttl),
        why,
    )
}

/// Applies `[policy]` to the default timeouts and checks the result.
pub(super) fn from_inputs(inputs: &Inputs) -> Result<Timing, ConfigError> {
    let mut timing = Timing::default();
    let mut places: BTreeMap<&'static str, SourceLocation> = BTreeMap::new();
    macro_rules! apply {
        ($($key:ident $(. $nested:ident)?),*) => { $(
            if let Some(Located { value, location: place }) = inputs.get(|file| &file.policy.$key$(.$nested)?) {
                timing.$key$(.$nested)? = value.0;
                places.insert(concat!(stringify!($key) $(, ".", stringify!($nested))?), place);
            }
        )* };
    }

    apply! {
        heartbeat, ping, act_timeout, cool_down, cool_down_max, ladder_reset, unconfirmed_max, approval, pair_freeze,
        page_interval, start_grace, resume_grace,
        crash.patience, crash.challenge, crash.vote_ttl, crash.settle,
        hang.patience, hang.challenge, hang.vote_ttl, hang.settle,
        broken.patience, broken.challenge, broken.vote_ttl, broken.settle,
        broken_k3s.patience, broken_k3s.challenge, broken_k3s.vote_ttl, broken_k3s.settle
    }
    timing.broken_ticks =
        count_in_range("broken_ticks", inputs.get(|file| &file.policy.broken_ticks), timing.broken_ticks, 100)?;

    check(&timing).map_err(|error| {
        let place = places.get(error.left.as_str()).or_else(|| places.get(error.right.as_str()));
        inputs.error_at(place, error.to_string())
    })?;
    Ok(timing)
}
