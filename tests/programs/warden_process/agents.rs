//! Tests the warden's socket for agents. A stub service manager identifies the test process as an agent.

use crate::node::{Channel, LIMIT, Node, until};
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use zeta_bft_backend::{ActReport, Backend, BackendError, BackendEvent};
use zeta_bft_core::protocol::evidence::{Activity, UnitState};
use zeta_bft_core::protocol::signing::{SigningKey, VerifyingKey};
use zeta_bft_core::protocol::statement::{Envelope, Session, SessionRequest};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Nonce, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::{ActionPermit, PeerUnit};
use zeta_bft_core::wire::Proto;
use zeta_bft_host::clock;
use zeta_bft_net::v1::submit_request::Submission;
use zeta_bft_net::v1::warden_service_client::WardenServiceClient;
use zeta_bft_net::{keys, v1};
use zeta_bft_warden::OpenJournal;

const INVOCATION: InvocationId = InvocationId([7; 16]);

/// A stub service manager that maps every pid to one unit, and panics if asked to act.
struct StubManager {
    unit_of: fn(u32) -> PeerUnit,
    subjects: Vec<SubjectName>,
    watchers: Mutex<Vec<mpsc::Sender<BackendEvent>>>,
}

fn running() -> UnitState {
    let incarnation = Incarnation { boot: clock::boot_id().unwrap(), invocation: INVOCATION };
    UnitState {
        activity: Activity::Active,
        main_pid: Some(std::process::id()),
        active_since: Some(clock::now()),
        ..UnitState::never_started(incarnation)
    }
}

impl Backend for StubManager {
    fn watch(&self) -> mpsc::Receiver<BackendEvent> {
        let (events, watch) = mpsc::channel(64);
        for subject in &self.subjects {
            events.try_send(BackendEvent::Unit(subject.clone(), Some(running()))).unwrap();
        }
        self.watchers.lock().unwrap().push(events);
        watch
    }

    async fn read(&self, _: &SubjectName) -> Result<UnitState, BackendError> {
        Ok(running())
    }

    async fn unit_of(&self, pid: u32) -> Result<Option<PeerUnit>, BackendError> {
        Ok(Some((self.unit_of)(pid)))
    }

    async fn act(&self, permit: ActionPermit) -> Result<ActReport, BackendError> {
        panic!("nobody voted for {permit:?}");
    }
}

fn otto() -> PersonaId {
    PersonaId::new("otto").unwrap()
}

fn main_process_of_ottos_agent(pid: u32) -> PeerUnit {
    PeerUnit { subject: SubjectName::agent(&otto()), main_pid: pid, invocation: INVOCATION }
}

/// Runs `test` against an in-process warden, and then shuts the warden down.
async fn with_warden(test: impl AsyncFnOnce(&Node, WardenServiceClient<Channel>)) {
    with_warden_on(main_process_of_ottos_agent, None, test).await;
}

/// Like [`with_warden`], with a custom pid lookup and a custom uid for `otto/agent`.
async fn with_warden_on(
    unit_of: fn(u32) -> PeerUnit,
    uid: Option<u32>,
    test: impl AsyncFnOnce(&Node, WardenServiceClient<Channel>),
) {
    let node = Node::new();
    let mut settings = zeta_bft_config::load(&node.paths).unwrap();
    Arc::make_mut(&mut settings.policy).subjects.get_mut(&SubjectName::agent(&otto())).unwrap().uid = uid;
    let roster = zeta_bft_config::roster::load(&node.paths.roster(), &Proto).unwrap();
    let key = keys::load(&node.paths.warden_key()).unwrap();
    let journal = OpenJournal::open(&node.paths, &key).unwrap();
    let subjects = settings.policy.subjects.keys().cloned().collect();
    let backend = StubManager { unit_of, subjects, watchers: Mutex::default() };
    let (stop, stopped) = oneshot::channel::<()>();
    let settings = zeta_bft::commands::warden_settings(settings);
    let warden = zeta_bft_warden::run(settings, roster, key, journal, backend, async {
        let _ = stopped.await;
    });
    let testing = async {
        test(&node, node.agents().await).await;
        drop(stop);
    };
    let (ended, ()) = tokio::time::timeout(LIMIT, async { tokio::join!(warden, testing) }).await.expect("in time");
    ended.unwrap();
}

/// An invalid vote, padded to a realistic size because HTTP/2 closes a connection after a few hundred unread tiny
/// frames.
fn garbage_vote(n: u64) -> v1::SubmitRequest {
    let envelope = v1::Envelope {
        payload: n.to_be_bytes().repeat(64),
        signature: vec![1; 64],
        key_id: vec![2; 32],
        r#type: v1::StatementType::Vote.into(),
    };
    v1::SubmitRequest { submission: Some(Submission::Statement(envelope)) }
}

async fn until_rejected(node: &Node, reason: &str) {
    let series = format!("zeta_bft_statements_rejected_total{{reason=\"{reason}\"}} ");
    until(async || {
        let (_, metrics) = node.http("/metrics").await.unwrap();
        metrics.lines().filter_map(|line| line.strip_prefix(&series)).any(|count| count != "0")
    })
    .await;
}

#[tokio::test]
async fn an_agent_gets_a_session_and_every_subjects_episode() {
    with_warden(async |node, mut warden| {
        let roster = zeta_bft_config::roster::load(&node.paths.roster(), &Proto).unwrap();
        let settings = zeta_bft_config::load(&node.paths).unwrap();
        let persona_key = keys::load(&node.paths.persona_key(&otto())).unwrap();
        let session_key = SigningKey::from_seed(&[9; 32]);
        // Wait until the warden is ready, because it issues nonces only after its first journal record is on disk.
        node.ready().await;
        let nonce = warden.nonce(v1::NonceRequest {}).await.unwrap().into_inner().nonce;
        let wish = SessionRequest {
            cluster: roster.cluster().clone(),
            node: roster.node().clone(),
            persona: otto(),
            session_key: session_key.public(),
            nonce: Nonce::from_slice(&nonce).unwrap(),
            roster: roster.digest(),
            policy: settings.policy.digest,
        };
        let request = Envelope::seal(&wish, &persona_key, &Proto);
        let open = v1::OpenSessionRequest { request: Some((&request).into()) };
        let session = warden.open_session(open.clone()).await.unwrap().into_inner().session.unwrap();
        let key = VerifyingKey::new(roster.statement().warden).unwrap();
        let session = Envelope::try_from(session).unwrap().open::<Session>(&key, &Proto).unwrap();
        assert_eq!((session.persona.clone(), session.session_key), (otto(), session_key.public()));
        assert_eq!(session.uid, rustix::process::getuid().as_raw());

        let replayed = warden.open_session(open).await.unwrap_err();
        assert_eq!(replayed.code(), Code::FailedPrecondition, "{replayed}");

        let mut episodes = warden.watch_episodes(v1::WatchEpisodesRequest {}).await.unwrap().into_inner();
        let mut heard = std::collections::BTreeSet::new();
        while heard.len() < settings.policy.subjects.len() {
            let statement = episodes.message().await.unwrap().unwrap().statement.unwrap();
            let envelope = Envelope::try_from(statement).unwrap();
            let episode = envelope.open::<zeta_bft_core::protocol::statement::EpisodeStatement>(&key, &Proto).unwrap();
            heard.insert(episode.subject.clone());
        }
        assert!(heard.iter().eq(settings.policy.subjects.keys()));
    })
    .await;
}

/// Asserts that a caller that is not an agent cannot get a nonce, submit statements or watch episodes. Nonces are
/// restricted because the warden stores only a few, so such a caller could evict an agent's.
async fn assert_denied(mut stranger: WardenServiceClient<Channel>) {
    let number = stranger.nonce(v1::NonceRequest {}).await.unwrap_err();
    assert_eq!(number.code(), Code::PermissionDenied, "{number}");
    let submitted = stranger.submit(tokio_stream::pending()).await.unwrap_err();
    assert_eq!(submitted.code(), Code::PermissionDenied, "{submitted}");
    let watched = stranger.watch_episodes(v1::WatchEpisodesRequest {}).await.map(drop).unwrap_err();
    assert_eq!(watched.code(), Code::PermissionDenied, "{watched}");
}

#[tokio::test]
async fn only_an_agents_main_process_gets_a_nonce() {
    let child_of_the_agent = |pid| PeerUnit { main_pid: pid + 1, ..main_process_of_ottos_agent(pid) };
    let wrapper = |pid| PeerUnit { subject: SubjectName::wrapper(&otto()), ..main_process_of_ottos_agent(pid) };
    for unit_of in [child_of_the_agent as fn(u32) -> PeerUnit, wrapper] {
        with_warden_on(unit_of, None, async |node, stranger| {
            node.ready().await;
            assert_denied(stranger).await;
        })
        .await;
    }
}

#[tokio::test]
async fn a_process_with_an_agents_pid_but_another_uid_is_refused() {
    let other = rustix::process::getuid().as_raw() + 1;
    with_warden_on(main_process_of_ottos_agent, Some(other), async |node, stranger| {
        node.ready().await;
        assert_denied(stranger).await;
    })
    .await;
}

#[tokio::test]
async fn a_flood_of_votes_is_dropped_before_signature_checks_and_blocks_no_query() {
    with_warden(async |node, mut warden| {
        node.ready().await;
        let (flood, messages) = mpsc::channel(1);
        let mut flooded = warden.clone();
        let submit = tokio::spawn(async move { flooded.submit(ReceiverStream::new(messages)).await });
        let flooding = tokio::spawn(async move {
            let mut n = 0;
            while flood.send(garbage_vote(n)).await.is_ok() {
                n += 1;
            }
        });
        until_rejected(node, "rate_limited").await;
        // The flood has no end, so a call that waited for it would time out.
        warden.nonce(v1::NonceRequest {}).await.unwrap();
        flooding.abort();
        let _ = submit.await;
    })
    .await;
}

#[tokio::test]
async fn an_agents_new_stream_closes_its_old_one() {
    with_warden(async |node, warden| {
        node.ready().await;
        let (_held, silent) = mpsc::channel::<v1::SubmitRequest>(1);
        let mut first = warden.clone();
        let older = tokio::spawn(async move { first.submit(ReceiverStream::new(silent)).await });
        // A new stream closes the older one only if the warden has already registered that one. The spawned task may
        // not have got that far, so retry.
        let mut newer = warden;
        while !older.is_finished() {
            let (end, none) = mpsc::channel::<v1::SubmitRequest>(1);
            drop(end);
            newer.submit(ReceiverStream::new(none)).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert_eq!(older.await.unwrap().unwrap_err().code(), Code::Aborted);
    })
    .await;
}

#[tokio::test]
async fn an_open_stream_does_not_delay_shutdown() {
    let (held, open) = mpsc::channel(1);
    let submitting = Mutex::new(None);
    with_warden(async |node, mut warden| {
        node.ready().await;
        let mut submitter = warden.clone();
        let submit = tokio::spawn(async move { submitter.submit(ReceiverStream::new(open)).await });
        *submitting.lock().unwrap() = Some(submit);
        held.send(v1::SubmitRequest { submission: None }).await.unwrap();
        until_rejected(node, "malformed").await;
        let _episodes = warden.watch_episodes(v1::WatchEpisodesRequest {}).await.unwrap();
    })
    .await;
    // The shutdown message shows that the warden closed the stream cleanly. A stream cut off at the deadline gets no
    // message.
    let ended = submitting.into_inner().unwrap().expect("it submits").await.unwrap().unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Unavailable, "the warden is stopping"));
}

#[tokio::test]
async fn an_agents_rate_limit_applies_across_its_connections() {
    with_warden(async |node, mut first| {
        node.ready().await;
        let mut second = node.agents().await;
        let mut given = 0;
        let mut refused = 0;
        let begun = clock::now();
        while given + refused < 400 {
            for warden in [&mut first, &mut second] {
                match warden.nonce(v1::NonceRequest {}).await {
                    Ok(_) => given += 1_u64,
                    Err(status) if status.code() == Code::ResourceExhausted => refused += 1,
                    Err(status) => panic!("{status}"),
                }
            }
        }
        let seconds = clock::now().saturating_since(begun).as_secs() + 1;
        assert!((40..=40 + 2 * seconds).contains(&given), "{given} in {seconds} s, {refused} refused");
    })
    .await;
}
