use super::*;
use crate::mailbox::{EngineCall, Inbox};
use crate::timeline::Timelines;
use std::collections::BTreeMap;
use zeta_bft_core::fixture::receipt;
use zeta_bft_core::protocol::policy::{Mode, Timing};
use zeta_bft_core::protocol::roster::fixture::roster;
use zeta_bft_core::protocol::statement::ReceiptKind;
use zeta_bft_core::protocol::types::{Digest, Timestamp, WardenInstance};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_net::grpc::limits::QueryLimiter;
use zeta_bft_status::receipts::Receipts;

/// Long enough for every runnable task to run.
const SETTLE: Duration = Duration::from_millis(50);

fn socket() -> (InspectSocket, Inbox) {
    let policy = Policy {
        digest: Digest::default(),
        mode: Mode::Act,
        subjects: BTreeMap::new(),
        node_per_day: Some(30),
        drill: false,
        timing: Timing::default(),
    };
    let (mailbox, inbox) = Mailbox::open(Default::default());
    let roster = Arc::new(roster());
    let policy = Arc::new(policy);
    let committee = Committee { roster, policy, isolation: false, disk_trouble: false };
    (InspectSocket::new(committee, mailbox, OwnTextReaders::default()), inbox)
}

fn receipts(last: u64) -> Receipts {
    let mut receipts = Receipts::default();
    (1..=last).for_each(|seq| receipts.insert(receipt(seq, ReceiptKind::Abort, None)));
    receipts
}

/// Answers one query, as the engine would. A query for a snapshot is only taken from the queue.
async fn answer_query(inbox: &mut Inbox, receipts: &Receipts, durable: u64) {
    let query = match inbox.calls.recv().await {
        Some(EngineCall::Query(query)) => query,
        Some(EngineCall::Snapshot(_)) => return,
        _ => panic!("expected a query"),
    };
    let view = WardenView {
        instance: WardenInstance(1),
        subjects: Vec::new(),
        vendors_live: 0,
        holds: Vec::new(),
        journal_damage: None,
        frozen_until: None,
        personas: Vec::new(),
    };
    query(&WardenSnapshot { view, now: Timestamp::ZERO, receipts, durable, timelines: &Timelines::new([]) });
}

async fn history(socket: &InspectSocket) -> ReplyStream<v1::HistoryEntry> {
    socket.history(Request::new(v1::HistoryRequest::default())).await.unwrap().into_inner()
}

#[tokio::test]
async fn history_is_fetched_in_batches_as_the_client_reads() {
    let (socket, mut inbox) = socket();
    let receipts = receipts(30);
    let (mut entries, ()) = tokio::join!(history(&socket), answer_query(&mut inbox, &receipts, 30));
    let mut told = Vec::new();
    // The test, playing the warden's event loop, has supplied only the first batch. So this loop gets only the entries
    // that were already buffered for this reader.
    while let Ok(Some(entry)) = tokio::time::timeout(SETTLE, entries.next()).await {
        told.push(entry.unwrap().seq);
    }
    assert!((1..=8).contains(&told.len()), "{} entries were held for one reader", told.len());

    let reading = async {
        while let Some(entry) = entries.next().await {
            told.push(entry.unwrap().seq);
        }
    };
    // Answer all further queries while the client reads the remaining entries.
    let looking = async {
        loop {
            answer_query(&mut inbox, &receipts, 30).await;
        }
    };
    tokio::select! {
        () = reading => {}
        () = looking => {}
    }
    assert!(told.iter().copied().eq(1..=30), "{told:?}");
}

#[tokio::test]
async fn an_unread_history_stream_makes_no_further_queries() {
    let (socket, mut inbox) = socket();
    let receipts = receipts(30);
    let (_unread, ()) = tokio::join!(history(&socket), answer_query(&mut inbox, &receipts, 30));
    let more = tokio::time::timeout(SETTLE, inbox.calls.recv()).await;
    assert!(more.is_err(), "queried for a client that does not read");
}

#[tokio::test]
async fn a_history_stream_omits_records_synced_after_it_began() {
    let (socket, mut inbox) = socket();
    let receipts = receipts(30);
    let (entries, ()) = tokio::join!(history(&socket), answer_query(&mut inbox, &receipts, 10));
    let looking = async {
        loop {
            answer_query(&mut inbox, &receipts, 30).await;
        }
    };
    let told: Vec<_> = tokio::select! {
        told = entries.map(|entry| entry.unwrap().seq).collect() => told,
        () = looking => Vec::new(),
    };
    assert!(told.iter().copied().eq(1..=10), "{told:?}");
}

#[tokio::test]
async fn a_history_cut_short_by_shutdown_ends_with_an_error() {
    let (socket, mut inbox) = socket();
    let receipts = receipts(30);
    let (entries, ()) = tokio::join!(history(&socket), answer_query(&mut inbox, &receipts, 30));
    drop(inbox);
    let told: Vec<_> = entries.collect().await;
    assert_eq!(told.last().unwrap().as_ref().unwrap_err().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn a_waiting_query_is_dropped_when_its_client_disconnects() {
    let (socket, mut inbox) = socket();
    let mut calls: Vec<Box<dyn Send>> = Vec::new();
    for _ in 0..50 {
        calls.push(Box::new(socket.watch(Request::new(v1::QuorumRequest::default())).await.unwrap()));
        calls.push(Box::new(history(&socket).await));
    }
    tokio::time::sleep(SETTLE).await;
    drop(calls);
    tokio::time::sleep(SETTLE).await;
    let receipts = Receipts::default();
    let mut taken = 0;
    let looking = async {
        loop {
            answer_query(&mut inbox, &receipts, 0).await;
            taken += 1;
        }
    };
    tokio::select! {
        biased;
        answer = socket.mailbox.look(|_| ()) => assert!(answer.is_ok()),
        () = looking => {}
    }
    assert!(taken <= QueryLimiter::AT_ONCE + 1, "{taken} queries of disconnected clients came first");
}
