//! Tests the warden with the released gRPC clients.

use crate::node::{Node, connected};
use zeta_bft::commands::ask;
use zeta_bft_net::v1::QuorumRequest;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;
use zeta_bft_status::overview::NodeOverview;

const HEADER: &str = "zeta-bft-problems";

#[tokio::test]
async fn the_list_is_a_field_on_request_and_a_note_for_an_older_client() {
    let node = Node::new();
    let _warden = node.start();
    node.booted().await;
    let (is_held, output) = node.run(&["hold", "otto", "--reason", "upgrade"]);
    assert!(is_held, "{output}");

    let socket = node.paths.inspect_socket();
    let mut client = InspectServiceClient::new(connected(&socket).await.channel);
    assert_eq!(client.quorum(QuorumRequest::default()).await.unwrap().into_inner().problem_list, None);

    let (headers, view, _) =
        client.quorum(NodeOverview::grpc_request(QuorumRequest::default())).await.unwrap().into_parts();
    assert!(!headers.contains_key(HEADER) && !view.notes.iter().any(|note| note.starts_with('[')), "{view:?}");
    let hold = view.problem_list.unwrap().problems.into_iter().find(|problem| problem.kind == "Hold").unwrap();

    let older_request = || {
        let mut request = tonic::Request::new(zeta_bft::wire::v1::QuorumRequest { subject: None });
        request.metadata_mut().insert(HEADER, 1_u32.into());
        request
    };
    let mut older = ask::Inspect::new(connected(&socket).await.channel);
    let queried = older.quorum(older_request()).await.unwrap();
    let watched = older.watch(older_request()).await.unwrap();
    assert!(queried.metadata().contains_key(HEADER) && watched.metadata().contains_key(HEADER));

    for view in [queried.into_inner(), watched.into_inner().message().await.unwrap().unwrap()] {
        let list: serde_json::Value = serde_json::from_str(view.notes.last().unwrap()).unwrap();
        let listed = list[0].as_array().unwrap().iter().find(|problem| problem["kind"] == "Hold").unwrap();
        assert_eq!(listed["text"], hold.text);
    }
}

#[tokio::test]
async fn the_released_query_and_order_functions_reach_the_warden() {
    use zeta_bft::wire::v1;

    let node = Node::new();
    let _warden = node.start();
    node.booted().await;

    let paths = node.paths.clone();
    let hold = v1::HoldRequest { subject: None, for_seconds: None, reason: "upgrade".into() };
    let order = move || ask::order(&paths, async |mut operator| operator.hold(hold).await).is_ok();
    assert!(tokio::task::spawn_blocking(order).await.unwrap());

    let question = async |mut client: ask::Inspect| client.quorum(v1::QuorumRequest { subject: None }).await;
    let view = ask::inspect(&node.paths.inspect_socket(), question).await.unwrap();
    assert_eq!(view.holds[0].reason, "upgrade");
}
