//! `zeta-bft ack`, which stops the reminders of open pages.
//!
//! An acknowledgement is saved with its page. It ends at its time, with the page, or with any further page about the same
//! problem that is no reminder. The alerter knows nothing of it, so only [`dispatch`](super::dispatch) keeps reminders back.

use super::sent::Sent;
use crate::notice::{Ack, Message, Topic, short_name};
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_alerter::Listed;
use zeta_bft_core::protocol::markers::Holder;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_status::problems::{Kind, Problem, Severity};
use zeta_bft_untrusted as untrusted;

/// The longest acknowledgement, in seconds.
pub const MAX_SECONDS: u64 = 30 * 24 * 3600;

#[derive(Clone, Debug)]
pub struct AckOrder {
    /// The spellings of one name. If there is none, the order is for all open pages.
    pub names: Vec<String>,
    /// `None` undoes an acknowledgement.
    pub ack: Option<Ack>,
}

impl AckOrder {
    /// Returns the headline of each page that it has changed, or why there is none. `listed` are the present problems.
    pub(super) fn apply(&self, sent: &mut Sent, listed: &[Listed], now_ms: u64) -> Result<Vec<String>, String> {
        let can_change = |page: &Message| self.ack.is_some() || page.ack_at(now_ms).is_some();
        let is_named = |page: &Message| {
            self.names.is_empty() || names(&page.topic, listed).any(|name| self.names.iter().any(|it| it == name))
        };

        // An outage has an alert for each of its causes, and a person knows it by the newest.
        let mut headlines = BTreeMap::new();
        for page in sent.open_mut().filter(|page| can_change(page) && is_named(page)) {
            page.ack.clone_from(&self.ack);
            let problem = page.topic.outage_of().map(str::to_owned).ok_or_else(|| page.topic.clone());
            headlines.insert(problem, untrusted::line(&page.text.headline));
        }
        if !headlines.is_empty() {
            return Ok(headlines.into_values().collect());
        }

        let state = if self.ack.is_some() { "open" } else { "acknowledged" };
        let others: BTreeSet<_> = sent.open().filter(|page| can_change(page)).map(|it| short_name(&it.topic)).collect();
        Err(match self.names.first().filter(|_| !others.is_empty()) {
            Some(name) => format!("no {state} page names `{name}`; {state}: {}", Vec::from_iter(others).join(", ")),
            None => format!("no page is {state}"),
        })
    }
}

/// All that a page names: its subject, its disk or workload, its failed units, and its cause.
fn names<'a>(topic: &'a Topic, listed: &'a [Listed]) -> impl Iterator<Item = &'a str> {
    let problems = listed.iter().filter(move |problem| problem.topic == *topic);
    let of_problems = problems.flat_map(|problem| problem.subject.iter().chain(&problem.parts));
    // The reason of `eviction_near` begins with a mount point.
    let first_word = topic.reason.as_deref().and_then(|reason| reason.split(' ').next());

    let all = of_problems.chain(&topic.subject).chain(&topic.reason).chain([&topic.cause]);
    all.map(String::as_str).chain(first_word)
}

/// The acknowledgements that are in force, as notices for the problem list.
pub(super) fn problems(sent: &Sent, now_ms: u64) -> Vec<Problem> {
    let acknowledged = sent.open().filter_map(|page| Some((short_name(&page.topic), (page, page.ack_at(now_ms)?))));
    let problem = |(name, (page, ack)): (&str, (&Message, &Ack))| {
        let until = rfc3339_s(ack.until_ms / 1000);
        let reason = ack.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let text =
            format!("the page about {name} is acknowledged by {} until {until}{reason}", Holder::decode(ack.uid));
        let next_step = format!("To get its reminders again, run `zeta-bft ack {name} --undo`.");

        let problem = Problem::new(Kind::Acknowledged, Severity::Notice, text, next_step).since(Some(ack.at_ms));
        Problem { subject: page.topic.subject.clone(), key: Some(name.to_owned()), ..problem }
    };
    acknowledged.collect::<BTreeMap<_, _>>().into_iter().map(problem).collect()
}
