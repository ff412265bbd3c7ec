//! Who looks at an agent, and hangs up.

use super::super::inspect::Inspector;
use super::super::k3s::Findings;
use super::super::mailbox::{self, Message};
use super::*;
use crate::net::grpc::limits::Visitors;
use v1::inspect_service_server::InspectService as _;

/// Lets every task that can go on do so.
async fn settle() {
    for _ in 0..500 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn who_hangs_up_on_an_agent_waits_for_no_look_and_makes_no_room_for_more() {
    let node = Node::new();
    let (sender, mut receiver) = mailbox::open();
    let inspector = Inspector {
        me: persona("vera"),
        roster: Arc::clone(&node.roster),
        policy: Arc::clone(&node.settings.policy),
        isolation: false,
        sender,
        findings: Findings::default(),
        probe_results: Default::default(),
    };
    let request = || Request::new(v1::QuorumRequest::default());
    // Three crowds, one after the other: each would have the agent look for nobody.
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
            Some(Message::Look(asker)) => drop(asker),
            Some(other) => panic!("{other:?}"),
            None => continue,
        }
        asked += 1;
        settle().await;
    }
    assert!(asked <= Visitors::AT_ONCE + 1, "{asked} looks for nobody came first");
}
