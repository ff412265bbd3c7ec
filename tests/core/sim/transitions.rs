//! Lists the warden's possible state transitions, which a full run must cover, and explains why the others cannot
//! occur.

use std::collections::BTreeMap;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::warden::WardenEvent;
use zeta_bft_core::protocol::why::StateReason;

/// The old state, the new state, and the warden's reason.
type Transition = (StateName, StateName, StateReason);

/// How often each transition occurred.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    taken: BTreeMap<Transition, u64>,
    /// How often an agent was quarantined.
    quarantined: u64,
    readmitted: u64,
}

/// The transitions that can occur.
pub const POSSIBLE: [(StateName, StateName); 40] = {
    use StateName::*;
    [
        (Healthy, Suspect),
        (Healthy, Held),
        (Healthy, Operator),
        (Suspect, Healthy),
        (Suspect, Challenged),
        (Suspect, Certified),
        (Suspect, Held),
        (Suspect, Operator),
        (Challenged, Healthy),
        (Challenged, Suspect),
        (Challenged, Certified),
        (Challenged, Operator),
        (Certified, Healthy),
        (Certified, Suspect),
        (Certified, AwaitingApproval),
        (Certified, Acting),
        (Certified, Held),
        (Certified, Operator),
        (AwaitingApproval, Healthy),
        (AwaitingApproval, Suspect),
        (AwaitingApproval, Operator),
        (Acting, Healthy),
        (Acting, Suspect),
        (Acting, Settling),
        (Settling, Healthy),
        (Settling, Suspect),
        (Settling, Unconfirmed),
        (Settling, Held),
        (Settling, Operator),
        (Unconfirmed, Healthy),
        (Unconfirmed, Suspect),
        (Unconfirmed, Held),
        (Unconfirmed, Operator),
        (Reconciling, Healthy),
        (Reconciling, Suspect),
        (Reconciling, Settling),
        (Held, Healthy),
        (Held, Suspect),
        (Operator, Healthy),
        (Operator, Held),
    ]
};

/// Why a transition cannot occur; `None` if it can.
pub fn why_never(from: StateName, to: StateName) -> Option<&'static str> {
    use StateName::*;
    if POSSIBLE.contains(&(from, to)) {
        return None;
    }
    Some(match (from, to) {
        (from, to) if from == to => "no transition",
        (Frozen, _) | (_, Frozen) => "frozen is laid over a state when it is shown; the state itself stays",
        (_, Reconciling) => "only a warden that starts finds an INTENT without an end",
        (_, Challenged) => "a challenge needs a quorum of votes, which are counted in Suspect alone",
        (_, Certified) => "a certificate needs a quorum of votes, counted in Suspect or after a challenge",
        (_, AwaitingApproval) => "only what is certified asks for approval",
        (_, Acting) => "nothing but a certified fault is acted on (rule S1)",
        (_, Unconfirmed) => "only a repair that is being judged can stay unconfirmed",
        (Acting | Reconciling, _) => "what was begun ends by its own rules: judged, begun again, or dropped by a hold",
        (Healthy | Suspect | Challenged | Certified | AwaitingApproval, Settling) => {
            "what was not acted on is not judged"
        }
        (Settling | Unconfirmed, _) => {
            "a judgement ends with a verdict, the next rung, the operator, or the ladder's end"
        }
        (_, Held) => "a retry needs no approval, and its challenge ends before it is called off",
        (Held | Operator, _) => "what is left alone begins from Healthy, or with a retry or a rollback",
        _ => "unlisted",
    })
}

impl Seen {
    /// Counts the event if it is a state change.
    pub fn event(&mut self, event: &WardenEvent) {
        if let WardenEvent::StateChanged { from, to, reason, .. } = event {
            *self.taken.entry((*from, *to, *reason)).or_default() += 1;
        }
    }

    pub fn quarantined(&mut self) {
        self.quarantined += 1;
    }

    pub fn readmitted(&mut self) {
        self.readmitted += 1;
    }

    pub fn add(&mut self, other: &Self) {
        for (transition, count) in &other.taken {
            *self.taken.entry(*transition).or_default() += count;
        }
        self.quarantined += other.quarantined;
        self.readmitted += other.readmitted;
    }

    fn count(&self, from: StateName, to: StateName) -> u64 {
        self.taken.iter().filter(|((a, b, _), _)| (*a, *b) == (from, to)).map(|(_, count)| count).sum()
    }

    /// Possible transitions that never occurred.
    pub fn missing(&self) -> Vec<String> {
        let states = POSSIBLE.iter().filter(|(from, to)| self.count(*from, *to) == 0);
        let mut missing: Vec<_> = states.map(|(from, to)| format!("{from} -> {to}")).collect();
        let agents = [("active -> quarantined", self.quarantined), ("quarantined -> active", self.readmitted)];
        missing.extend(agents.iter().filter(|(_, count)| *count == 0).map(|(name, _)| (*name).to_owned()));
        missing
    }

    /// Transitions that occurred although they are listed as impossible.
    pub fn unlisted(&self) -> Vec<String> {
        let unlisted = self.taken.keys().filter_map(|(from, to, reason)| {
            why_never(*from, *to).map(|why| format!("{from} -> {to} ({reason}), of which is said: {why}"))
        });
        unlisted.collect()
    }

    /// A table of the possible transitions and their counts.
    pub fn table(&self) -> String {
        let mut lines = Vec::new();
        for (from, to) in POSSIBLE {
            let reasons: Vec<_> = self
                .taken
                .iter()
                .filter(|((a, b, _), _)| (*a, *b) == (from, to))
                .map(|((.., reason), count)| format!("{reason} {count}"))
                .collect();
            let count = self.count(from, to);
            let reasons = reasons.join(", ");
            lines.push(format!("{:>18} -> {:<18} {count:>9}  {reasons}", from.as_str(), to.as_str()));
        }
        lines.push(format!("agent: active -> quarantined {}, back {}", self.quarantined, self.readmitted));
        let all = POSSIBLE.len() + 2;
        let missing = self.missing().len();
        lines.push(format!("transitions reached: {} of {all}", all - missing));
        lines.join("\n")
    }

    /// The impossible transitions, grouped by reason.
    pub fn never() -> String {
        let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for from in StateName::ALL {
            for to in StateName::ALL.iter().filter(|to| *to != from) {
                if let Some(why) = why_never(*from, *to) {
                    by_reason.entry(why).or_default().push(format!("{from} -> {to}"));
                }
            }
        }
        let lines = by_reason.into_iter().map(|(why, list)| format!("never, for {why}: {}", list.join(", ")));
        lines.collect::<Vec<_>>().join("\n")
    }
}

#[test]
fn every_transition_is_possible_or_has_a_reason_why_it_is_not() {
    for from in StateName::ALL {
        for to in StateName::ALL {
            assert_ne!(why_never(*from, *to), Some("unlisted"), "{from} -> {to}");
        }
    }
}
