//! An inquiry is one question about one fault, from the page to the answers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use zeta_bft_paging::notice::Topic;
use zeta_bft_published::opinion::{ModelReply, Opinion};
use zeta_bft_untrusted as untrusted;

/// A subject, or one workload of a k3s subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InquiryTarget {
    pub subject: String,
    pub workload: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum InquiryStage {
    /// No persona has been chosen yet.
    Waiting,
    /// The agents fetch the evidence, which shows whether the fault is new.
    Collecting,
    Asking,
    Done,
    /// The node has asked this many questions today.
    NodeLimit(u32),
    /// The subject, or its workloads together, have caused this many questions today.
    SubjectLimit(u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChosenPersona {
    pub persona: String,
    pub vendor: String,
}

/// What an agent tells the warden about a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InquiryProgress {
    /// The agent has the evidence. Equal fingerprints mean the same fault. There is none without an error line.
    Collected {
        fingerprint: Option<u64>,
    },
    Replied(ModelReply),
}

/// One question about one fault. All times are Unix milliseconds, because an inquiry outlives a reboot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inquiry {
    pub id: u64,
    pub target: InquiryTarget,
    /// The subject's episode at its latest page.
    pub episode: String,
    pub by_operator: bool,
    /// The unresolved pages about this fault.
    pub pages: BTreeSet<Topic>,
    /// When the fault last paged, or its last page was resolved.
    pub seen_ms: u64,
    pub stage: InquiryStage,
    pub stage_since_ms: u64,
    pub asked_ms: Option<u64>,
    pub fingerprint: Option<u64>,
    /// Whether the error has come back since the question, perhaps with another cause.
    pub has_recurred: bool,
    /// How many earlier questions about this fault no model answered.
    pub retries: u32,
    /// The chosen personas that have not replied yet.
    pub pending: Vec<ChosenPersona>,
    pub opinions: Vec<Opinion>,
}

impl Inquiry {
    /// Whether agents are working on it.
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.stage, InquiryStage::Collecting | InquiryStage::Asking)
    }

    pub(crate) fn is_finished(&self) -> bool {
        !self.is_running() && self.stage != InquiryStage::Waiting
    }

    pub(crate) fn enter_stage(&mut self, stage: InquiryStage, now_ms: u64) {
        self.stage = stage;
        self.stage_since_ms = now_ms;
    }

    /// Whether a model was run: the question was allowed, and a persona has replied with anything but its daily limit.
    pub(crate) fn was_asked(&self) -> bool {
        self.asked_ms.is_some() && self.opinions.iter().any(|opinion| opinion.reply != ModelReply::OverLimit)
    }

    pub(crate) fn record_reply(&mut self, ChosenPersona { persona, vendor }: ChosenPersona, reply: ModelReply) {
        self.pending.retain(|member| member.persona != persona);
        self.opinions.push(Opinion { persona, vendor, reply: sanitise_reply(reply) });
        self.opinions.sort_by(|one, other| one.persona.cmp(&other.persona));
    }
}

/// Whether the model said anything, even if that was dropped.
pub(crate) fn has_responded(opinion: &Opinion) -> bool {
    !matches!(opinion.reply, ModelReply::Failed { .. } | ModelReply::OverLimit)
}

/// Reduces each text in `reply` to one safe line. An honest agent has done this already, but a faulty one may not have.
fn sanitise_reply(mut reply: ModelReply) -> ModelReply {
    let texts = match &mut reply {
        ModelReply::Diagnosed(found) => {
            found.evidence.iter_mut().chain([&mut found.cause, &mut found.next_step]).collect()
        }
        ModelReply::Dropped { why } | ModelReply::Failed { why } => vec![why],
        ModelReply::Unknown | ModelReply::OverLimit => Vec::new(),
    };
    for text in texts {
        *text = untrusted::safe_line(text);
    }
    reply
}
