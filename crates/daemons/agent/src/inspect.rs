//! An agent's `InspectService`. It serves this agent's unverified view of the node, which commands use when the warden
//! does not answer.

use super::mailbox::{EventSender, LoopMessage};
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use zeta_bft_core::protocol::evidence::Attestation;
use zeta_bft_core::protocol::health::{HealthAssessment, HealthReport};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{EpisodeId, Incarnation, PersonaId, Round, Rung, SubjectName, Timestamp};
use zeta_bft_core::protocol::view::{AgentPeer, AgentView, PersonaStatus, SubjectStatus, WardenView};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::server::calling_process;
use zeta_bft_net::v1;
use zeta_bft_net::v1::inspect_service_server::{InspectService, InspectServiceServer};
use zeta_bft_published::own_text::OwnTextReaders;
use zeta_bft_status::{self as inspect, ViewContext};

/// Time between two updates of a `Watch` stream.
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// A peer counts as live if its last heartbeat is at most this many heartbeat intervals old.
const LIVE_HEARTBEATS: u32 = 8;
const ONLY_WARDEN: &str = "receipts and timelines are available only from the warden, and this is an agent";

#[derive(Clone, Debug)]
pub(super) struct AgentInspector {
    pub(super) me: PersonaId,
    pub(super) roster: Arc<Roster>,
    pub(super) policy: Arc<Policy>,
    pub(super) has_isolated_users: bool,
    pub(super) readers: OwnTextReaders,
    pub(super) sender: EventSender,
    pub(super) probe_results: super::probes::ProbeResults,
}

pub(super) fn service(inspector: AgentInspector) -> InspectServiceServer<AgentInspector> {
    InspectServiceServer::new(inspector).max_decoding_message_size(MAX_MESSAGE)
}

impl AgentInspector {
    /// Looks up the subject that a request names, if it names one. An unknown name is an error.
    fn resolve_subject(&self, name: Option<&str>) -> Result<Option<SubjectName>, Status> {
        let Some(name) = name else { return Ok(None) };
        self.policy.named(name).map(Some).map_err(|error| Status::not_found(error.to_string()))
    }

    /// This agent's unverified view of `subject`, or of all subjects.
    pub(super) async fn quorum_view(&self, subject: Option<&SubjectName>) -> Result<v1::QuorumView, Status> {
        let view = self.sender.ask(LoopMessage::View).await?;
        let now = clock::now();
        let Self { roster, policy, has_isolated_users: isolation, .. } = self;
        let context = ViewContext { roster, policy, is_isolated: *isolation, has_disk_trouble: false, now };
        let mut quorum = inspect::quorum_view(&self.to_warden_view(&view, now), context, subject, |_| None);

        quorum.verified = false;
        quorum.notes.insert(0, "votes and receipts are not shown: only the warden has them".to_owned());
        if let Some(reason) = view.abstains {
            quorum.notes.insert(1, format!("the agent of {} is not voting: {}", self.me, reason.replace('_', " ")));
        }
        Ok(quorum)
    }

    /// Converts the agent's view to the warden's type, so that the same code can format both.
    fn to_warden_view(&self, view: &AgentView, now: Timestamp) -> WardenView {
        let personas: Vec<_> =
            self.roster.members().map(|member| self.persona_status(&member.persona, view, now)).collect();
        let live_vendors: BTreeSet<_> =
            personas.iter().filter(|p| p.live && !p.quarantined).map(|p| &p.vendor).collect();
        let newest_instance = view.episodes.iter().map(|episode| episode.id.instance()).max();
        WardenView {
            instance: newest_instance.unwrap_or_default(),
            subjects: self.policy.subjects.keys().map(|name| self.subject_status(name, view, &personas, now)).collect(),
            vendors_live: live_vendors.len(),
            holds: Vec::new(),
            journal_damage: None,
            frozen_until: None,
            personas,
        }
    }

    /// The status of the agent of `persona`, as this agent sees it. This agent is live while it has a session with the
    /// warden. A peer must also have sent a recent heartbeat.
    fn persona_status(&self, persona: &PersonaId, view: &AgentView, now: Timestamp) -> PersonaStatus {
        let member = self.roster.member(persona).expect("the roster's own member");
        let mut status = PersonaStatus {
            persona: persona.clone(),
            vendor: member.vendor.clone(),
            session: view.session,
            heartbeat_at: Some(now),
            live: view.session.is_some(),
            quarantined: false,
            health: view.health,
            policy_matches: Some(true),
        };
        if *persona != self.me {
            let peer = view.peers.iter().find(|peer| peer.persona == *persona);
            let is_recent =
                |at: &Timestamp| now.saturating_since(*at) <= self.policy.timing.heartbeat * LIVE_HEARTBEATS;
            status.session = peer.and_then(|peer| peer.session);
            status.heartbeat_at = peer.and_then(|peer| peer.heartbeat_at);
            status.live = status.session.is_some() && status.heartbeat_at.as_ref().is_some_and(is_recent);
            status.quarantined = peer.is_some_and(|peer| peer.guilty);
            status.health = peer.map_or(0, |peer| peer.health);
            status.policy_matches = peer.and_then(|peer| peer.policy_matches);
        }
        status
    }

    /// The status of `subject`, from the verdicts that this agent knows and the episode that the warden last published.
    /// Its `margin` is the number of vendors that can vote on the subject, minus the quorum size.
    fn subject_status(
        &self,
        subject: &SubjectName,
        view: &AgentView,
        personas: &[PersonaStatus],
        now: Timestamp,
    ) -> SubjectStatus {
        let episode = view.episodes.iter().find(|episode| episode.subject == *subject);

        let own_verdicts = view.attestations.iter().map(|attestation| (&self.me, attestation));
        let peer_verdicts = view.peers.iter().flat_map(|AgentPeer { persona, attestations, .. }| {
            attestations.iter().map(move |attestation| (persona, attestation))
        });
        let mut verdicts: Vec<_> = own_verdicts
            .chain(peer_verdicts)
            .filter(|(_, attestation)| attestation.subject == *subject)
            .map(|(persona, attestation)| (persona.clone(), attestation.clone()))
            .collect();
        verdicts.sort_by(|(a, _), (b, _)| a.cmp(b));

        let excluded_vendor = self.policy.subject(subject).and_then(|policy| policy.excluded_vendor());
        let voting_vendors: BTreeSet<_> = personas
            .iter()
            .filter(|p| p.live && !p.quarantined && Some(&p.vendor) != excluded_vendor)
            .map(|p| &p.vendor)
            .collect();
        let own_verdict = view.attestations.iter().find(|attestation| attestation.subject == *subject);
        let class = verdicts.iter().find_map(|(_, attestation)| attestation.repairable_fault());

        let incarnation = own_verdict.map_or(Incarnation::default(), |attestation| attestation.incarnation);
        let report = |(persona, verdict): &(PersonaId, Attestation)| {
            let voter = personas.iter().find(|voter| voter.persona == *persona)?;
            let counts = voter.live && !voter.quarantined && voter.policy_matches != Some(false);
            let report = HealthReport::new(&voter.vendor, self.policy.subject(subject)?, verdict, false);
            (counts && verdict.incarnation == incarnation).then_some(report)
        };
        let reports: Vec<_> = verdicts.iter().filter_map(report).collect();

        SubjectStatus {
            subject: subject.clone(),
            health: HealthAssessment::tally(&reports, self.roster.q()),
            state: episode.map_or(StateName::Healthy, |episode| episode.state),
            held_by: None,
            reason: if episode.is_none() { "the warden has published no state for it" } else { "" },
            episode: episode.map_or(EpisodeId::default(), |episode| episode.id),
            round: episode.map_or(Round::default(), |episode| episode.round),
            rung: episode.map_or(Rung::default(), |episode| episode.rung),
            // Show the unit's invocation ID as this agent last observed it. The ID in the episode comes from the
            // warden, so it is outdated while the warden is down.
            incarnation,
            pid: None,
            class,
            verdicts,
            votes: Vec::new(),
            budget: episode.map_or(0, |episode| episode.budget),
            deadline: None,
            margin: i32::try_from(voting_vendors.len()).unwrap_or(i32::MAX)
                - i32::try_from(self.roster.q()).unwrap_or(i32::MAX),
            since: now,
        }
    }
}

type ViewStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl InspectService for AgentInspector {
    async fn quorum(&self, request: Request<v1::QuorumRequest>) -> Result<Response<v1::QuorumView>, Status> {
        let subject = self.resolve_subject(request.get_ref().subject.as_deref())?;
        self.quorum_view(subject.as_ref()).await.map(Response::new)
    }

    type WatchStream = ViewStream<v1::QuorumView>;

    async fn watch(&self, request: Request<v1::QuorumRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let subject = self.resolve_subject(request.get_ref().subject.as_deref())?;
        let (sender, receiver) = mpsc::channel(1);
        let inspector = self.clone();
        tokio::spawn(async move {
            let send_views = async {
                while sender.send(inspector.quorum_view(subject.as_ref()).await).await.is_ok() {
                    tokio::time::sleep(WATCH_EVERY).await;
                }
            };
            // Stop waiting for a view when the client disconnects.
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = send_views => {}
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn subject(&self, request: Request<v1::SubjectRequest>) -> Result<Response<v1::SubjectView>, Status> {
        let subject = self.resolve_subject(Some(&request.get_ref().subject))?;
        let mut view = self.quorum_view(subject.as_ref()).await?;
        view.subjects.pop().map(Response::new).ok_or_else(|| Status::not_found("no state is known for this subject"))
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Result<Response<v1::Explanation>, Status> {
        let subject = self.resolve_subject(Some(&request.get_ref().about))?;
        let mut view = self.quorum_view(subject.as_ref()).await?;
        let caller = calling_process(&request).ok();
        let probed = subject.as_ref().map(|subject| {
            let may_read =
                caller.is_some_and(|caller| self.readers.may_read(caller.uid, &self.policy, subject.as_str()));
            self.probe_results.to_explanation(subject, &self.me, may_read)
        });
        Ok(Response::new(v1::Explanation {
            subject: view.subjects.pop(),
            summary: ONLY_WARDEN.to_owned(),
            timeline: Vec::new(),
            receipts: Vec::new(),
            ..probed.unwrap_or_default()
        }))
    }

    type HistoryStream = ViewStream<v1::HistoryEntry>;

    async fn history(&self, _: Request<v1::HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        Err(Status::unavailable(ONLY_WARDEN))
    }
}
