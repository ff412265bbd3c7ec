//! Tests an etcd that lists its members and alarms only to its administrator, as 3.5.28 and 3.6.9 do. Debian has
//! neither version, so the server is constructed: it has no keys, and denies every call outside the KV service.

use axum::http::Uri;
use axum::response::{IntoResponse as _, Response};
use testkit::local::{Node, wait_until};
use tonic::service::Routes;

/// A gRPC frame that holds an empty message.
const EMPTY_MESSAGE: [u8; 5] = [0; 5];

async fn answer(uri: Uri, _request: axum::body::Bytes) -> Response {
    if uri.path().starts_with("/etcdserverpb.KV/") {
        ([("content-type", "application/grpc"), ("grpc-status", "0")], EMPTY_MESSAGE).into_response()
    } else {
        tonic::Status::permission_denied("etcdserver: permission denied").into_http()
    }
}

/// Starts the server and returns its URL.
fn serve() -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    let server = tonic::transport::Server::builder().add_routes(Routes::from(axum::Router::new().fallback(answer)));
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    std::thread::spawn(move || runtime.block_on(server.serve_with_incoming(incoming)));
    url
}

#[test]
fn an_etcd_that_hides_its_members_and_alarms_is_reported() {
    const WORDS: &str = "refuses to list its members or alarms";
    let mut node = Node::new("a", &format!("[fleet]\nendpoints = [\"{}\"]\n", serve()));
    node.start(&["fleet", "serve"]);

    wait_until("the fleet process logs it", || node.read("log").contains(WORDS));
    for command in ["fleet", "status", "doctor"] {
        wait_until(&format!("{command} reports it"), || node.run(&[command, "--json"]).text.contains(WORDS));
    }
}
