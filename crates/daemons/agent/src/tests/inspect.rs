//! Tests inspection clients that disconnect before they get an answer.

use super::super::inspect::AgentInspector;
use super::super::mailbox::{self, LoopMessage};
use super::*;
use v1::inspect_service_server::InspectService as _;
use zeta_bft_net::grpc::limits::QueryLimiter;

/// Lets all runnable tasks run.
async fn settle() {
    for _ in 0..500 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn disconnected_clients_cannot_fill_the_request_queue() {
    let node = Node::new();
    let (sender, mut receiver) = mailbox::event_channel();
    let inspector = AgentInspector {
        readers: Default::default(),
        me: persona("vera"),
        roster: Arc::clone(&node.roster),
        policy: Arc::clone(&node.settings.policy),
        has_isolated_users: false,
        sender,
        probe_results: Default::default(),
    };
    let request = || Request::new(v1::QuorumRequest::default());

    // Start three batches of clients. Each batch disconnects while its requests are pending.
    for _ in 0..3 {
        let mut crowd = Vec::new();
        for _ in 0..50 {
            crowd.push(inspector.watch(request()).await.unwrap());
        }
        settle().await;
        drop(crowd);
        settle().await;
    }

    let asking = tokio::spawn(async move { inspector.quorum(request()).await });
    let mut asked = 0;
    while !asking.is_finished() {
        match receiver.next(tokio::time::sleep(Duration::from_millis(10))).await {
            Some(LoopMessage::View(asker)) => drop(asker),
            Some(other) => panic!("{other:?}"),
            None => continue,
        }
        asked += 1;
        settle().await;
    }

    assert!(asked <= QueryLimiter::AT_ONCE + 1, "{asked} abandoned requests were queued first");
}
