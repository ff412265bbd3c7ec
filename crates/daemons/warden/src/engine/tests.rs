use super::*;
use crate::journal_thread::DurableStorage;
use std::sync::Mutex;
use std::task::Poll;
use tokio::sync::watch;
use zeta_bft_core::fixture::{policy, receipt};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::record::OpenIntent;
use zeta_bft_core::protocol::roster::fixture::{key, roster};
use zeta_bft_core::protocol::statement::{Codec as _, ReceiptKind};
use zeta_bft_core::protocol::types::{BootId, Digest, Nonce, WardenInstance};
use zeta_bft_core::protocol::warden::{PeerUnit, PlacedHold, RecoveredJournal, WardenConfig};
use zeta_bft_net::exposition::ExpositionFormat;

/// A service manager that reports no units.
#[derive(Default)]
struct Silent(Mutex<Vec<mpsc::Sender<BackendEvent>>>);

impl Backend for Silent {
    fn watch(&self) -> mpsc::Receiver<BackendEvent> {
        let (events, watch) = mpsc::channel(1);
        self.0.lock().unwrap().push(events);
        watch
    }

    async fn read(&self, subject: &SubjectName) -> Result<UnitState, BackendError> {
        panic!("unexpected read of {subject}");
    }

    async fn unit_of(&self, _: u32) -> Result<Option<PeerUnit>, BackendError> {
        Ok(None)
    }

    async fn act(&self, permit: ActionPermit) -> Result<ActReport, BackendError> {
        panic!("unexpected action {permit:?}");
    }
}

/// A journal that accepts every record.
struct AcceptAll;

impl DurableStorage for AcceptAll {
    type Error = std::io::Error;

    fn append(&mut self, _: &PendingRecord) -> Result<(), Self::Error> {
        Ok(())
    }

    fn sync(&mut self) -> Result<JournalHead, Self::Error> {
        Ok(JournalHead::default())
    }
}

/// The sending ends of an engine's queues.
struct Ends {
    answers: mpsc::Sender<WardenInput>,
    calls: mpsc::Sender<EngineCall>,
    returns: mpsc::UnboundedSender<WardenInput>,
    _idle: mpsc::Sender<WardenInput>,
}

/// Creates an idle engine from `recovered`, with no journal attached. Its size limit is so low that one appended record
/// makes compaction due.
fn engine(recovered: RecoveredJournal) -> (Engine<Silent>, Inbox, Ends) {
    let policy = Arc::new(policy());
    let roster = Arc::new(roster());

    let returns = mpsc::unbounded_channel();
    let (answers, answers_in) = mpsc::channel(8);
    let (statements, statements_in) = mpsc::channel(1);
    let (calls, calls_in) = mpsc::channel(8);
    let inbox =
        Inbox { answers: answers_in, statements: statements_in, calls: calls_in, state_changed: watch::channel(()).0 };
    let ends = Ends { answers, calls, returns: returns.0.clone(), _idle: statements };

    let metrics = WardenMetrics::new(&policy, &[], false);
    let parts = EngineParts {
        committee: Committee {
            roster: Arc::clone(&roster),
            policy: Arc::clone(&policy),
            isolation: false,
            disk_trouble: false,
        },
        backend: Arc::new(Silent::default()),
        snapshots: watch::Sender::default(),
        journal: None,
        bytes_until_compaction: 1,
        receipts: Receipts::default(),
        synced_head: JournalHead::default(),
        metrics,
        health: DaemonHealth::starting(),
        task_results: returns,
        tracker: ProblemTracker::default(),
        refused_processes: zeta_bft_net::grpc::refusals::RefusedProcesses::default(),
        outages: OutageKeeper::new(Default::default(), Default::default()),
        forecasts: watch::channel(Forecasts::new()).1,
    };

    let boot = BootId::default();
    let config = WardenConfig {
        key: key("warden"),
        roster,
        policy,
        boot,
        codec: Proto,
        entropy: [7; 32],
        recovered,
        options: Default::default(),
    };
    let (core, initial_effects) = Warden::new(config, clock::now(), clock::unix_ms());
    (Engine::new(core, initial_effects, parts), inbox, ends)
}

/// A query that keeps requeueing itself, so that the engine always has one waiting. It stops when no hold is left or at
/// `until`, and sends on `released` whether the holds expired.
fn repeating_query(calls: mpsc::Sender<EngineCall>, released: oneshot::Sender<bool>, until: Timestamp) -> EngineCall {
    EngineCall::Query(Box::new(move |facts| {
        let over = facts.view.holds.is_empty();
        if over || facts.now >= until {
            released.send(over).unwrap();
        } else {
            let next = repeating_query(calls.clone(), released, until);
            assert!(calls.try_send(next).is_ok(), "the queue has space for one query");
        }
    }))
}

#[tokio::test]
async fn a_stream_of_queries_does_not_delay_a_deadline() {
    let until = clock::unix_ms() / 1000 + 1;
    let hold = PlacedHold { uid: 0, subject: None, until: Some(until), reason: "a second".into(), placed: until - 1 };
    let recovered = RecoveredJournal { holds: vec![hold], ..RecoveredJournal::default() };
    let (engine, inbox, ends) = engine(recovered);
    let (released, heard) = oneshot::channel();
    let query = repeating_query(ends.calls.clone(), released, clock::now() + Duration::from_secs(4));
    assert!(ends.calls.try_send(query).is_ok());
    let mut over = false;
    engine.run(inbox, async { over = heard.await.unwrap() }).await.unwrap();
    assert!(over, "the hold did not expire");
}

/// A future that completes on its second poll.
fn one_turn() -> impl Future<Output = ()> {
    let mut asked = false;
    std::future::poll_fn(move |_| if std::mem::replace(&mut asked, true) { Poll::Ready(()) } else { Poll::Pending })
}

#[tokio::test]
async fn a_queued_challenge_answer_is_processed_before_the_cpu_reading() {
    let (engine, inbox, ends) = engine(RecoveredJournal::default());
    let nonce = Nonce([1; 16]);
    ends.returns.send(WardenInput::CpuRead { nonce, reading: None }).unwrap();
    assert!(ends.answers.try_send(WardenInput::ChallengeAnswered { pid: 7, nonce }).is_ok());
    let metrics = engine.parts.metrics.exposition();
    engine.run(inbox, one_turn()).await.unwrap();
    let told = metrics.render(ExpositionFormat::Text);
    assert!(told.contains("zeta_bft_statements_rejected_total{reason=\"unasked_answer\"} 1"), "{told}");
}

/// The protocol core relies on a challenge being sent before it times out, and the simulator assumes the same order.
#[tokio::test]
async fn a_challenge_is_sent_before_it_times_out_even_if_the_warden_stalls() {
    let (mut engine, mut inbox, ends) = engine(RecoveredJournal::default());
    let pid = std::process::id();
    let nonce = Nonce([1; 16]);
    assert!(engine.apply_effect(WardenEffect::ReadCpu { pid, nonce, hear_out: true }).is_none());
    // Simulate a socket task that reports the challenge as sent only after several scheduler turns. Each turn blocks
    // the thread for twice the time that the engine sleeps while waiting for such reports.
    tokio::spawn(async move {
        for _ in 0..3 {
            std::thread::sleep(2 * DELIVERY_TURNS * MIN_SLEEP);
            tokio::task::yield_now().await;
        }
        assert!(ends.answers.try_send(WardenInput::ChallengeSent { pid, nonce }).is_ok());
    });
    let reading = engine.parts.task_results.1.recv().await.unwrap();
    let heard = take_answers_due_before(&reading, &mut inbox.answers);
    assert!(matches!(heard[..], [WardenInput::ChallengeSent { .. }]), "{heard:?}");
}

#[tokio::test]
async fn a_cpu_reading_waits_only_for_answers_already_queued() {
    let nonce = Nonce([1; 16]);
    let answer = |pid| WardenInput::ChallengeAnswered { pid, nonce };
    let (answers, mut heard) = mpsc::channel(8);
    (1..=2).for_each(|pid| answers.try_send(answer(pid)).unwrap());
    let reading = WardenInput::CpuRead { nonce, reading: None };
    let mut before = |back: &WardenInput| -> Vec<u32> {
        let pid =
            |input| if let WardenInput::ChallengeAnswered { pid, .. } = input { pid } else { panic!("{input:?}") };
        take_answers_due_before(back, &mut heard).into_iter().map(pid).collect()
    };
    assert!(before(&WardenInput::Synced(JournalHead::default())).is_empty(), "a sync waits for no answers");
    assert_eq!(before(&reading), [1, 2]);
    answers.try_send(answer(3)).unwrap();
    assert_eq!(before(&reading), [3]);
    assert!(before(&reading).is_empty());
}

#[tokio::test]
async fn a_warden_with_a_large_journal_exits_once_no_repair_is_running() {
    let grown = async |open_intents| {
        let (mut engine, inbox, ends) = engine(RecoveredJournal { open_intents, ..RecoveredJournal::default() });
        let journal =
            JournalThread::spawn(AcceptAll, crate::journal_thread::report_synced_to(ends.returns.clone()), |error| {
                panic!("{error}")
            })
            .unwrap();
        engine.parts.journal = Some(journal);
        let record = Record::Boot { instance: WardenInstance(1), boot: BootId::default(), at: Timestamp::ZERO };
        engine.queue_record(
            PendingRecord { seq: 1, previous: Digest::default(), encoded: Proto.encode(&record) },
            &record,
        );
        // The shutdown signal, `one_turn()`, completes on its second poll. Queue an input, so that the engine finishes
        // one loop iteration before that.
        ends.returns.send(WardenInput::Timer).unwrap();
        engine.run(inbox, one_turn()).await
    };
    let intent = OpenIntent { seq: 1, receipt: receipt(1, ReceiptKind::Intent, None) };
    assert!(grown(vec![intent]).await.is_ok(), "it keeps running during a repair");
    assert!(matches!(grown(Vec::new()).await, Err(EngineError::JournalGrown)));
}

#[tokio::test]
async fn a_warden_that_cannot_write_its_journal_is_not_ready() {
    let damage = Some("it was rolled back".to_owned());
    let (engine, _inbox, _ends) = engine(RecoveredJournal { damage, ..RecoveredJournal::default() });
    engine.update_readiness();
    assert!(engine.parts.health.readiness().unwrap_err().contains("rolled back"));
}
