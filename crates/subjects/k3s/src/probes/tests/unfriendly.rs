//! Tests probes against servers that misbehave, with and without TLS.

use super::server::{Reply, Server, answer};
use super::*;
use crate::probes::sample::Sample;

async fn tls(script: impl Fn(&str) -> Reply + Send + Sync + 'static) -> (Server, Place) {
    let authority = Authority::fixed();
    (Server::tls(&authority.leaf(&["127.0.0.1"]), script).await, Place::of(authority))
}

#[tokio::test]
async fn a_probe_reuses_its_connection_after_any_http_status() {
    for code in [200, 401, 403, 404, 429, 500, 503] {
        let (server, place) = tls(move |_| answer(code, "as\u{1b}[1m it is\n")).await;
        let endpoint = endpoint(server.address);
        let identity = place.identity();
        for _ in 0..5 {
            assert_eq!(request::probe_https(&endpoint, &identity, "/livez", PATIENT).await, status(code, "as it is"));
        }
        assert_eq!(server.accepts(), 1, "{code}");
    }
}

#[tokio::test]
async fn a_closed_port_is_reported_as_refused() {
    let (server, place) = tls(|_| Reply::Silence).await;
    let address = server.address;
    drop(server);
    while tokio::net::TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert_eq!(livez(&endpoint(address), &place, PATIENT).await, Probe::Refused);
    assert_eq!(request::probe_http(Some(&endpoint(address)), "/healthz", PATIENT).await, Probe::Refused);
}

#[tokio::test]
async fn a_silent_server_times_out_before_and_after_the_handshake() {
    let (silent, place) = tls(|_| Reply::Silence).await;
    assert_eq!(livez(&endpoint(silent.address), &place, SHORT).await, Probe::TimedOut);
    // The kernel completes the connection but nothing accepts it, as with a stopped process.
    let stopped = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = stopped.local_addr().unwrap();
    assert_eq!(livez(&endpoint(address), &place, SHORT).await, Probe::TimedOut);
    assert_eq!(request::probe_http(Some(&endpoint(address)), "/healthz", SHORT).await, Probe::TimedOut);
    let another_uid = Endpoint::new(address, Some(ListenerLookup::expecting_uid(me() + 1)), SHORT);
    assert_eq!(livez(&another_uid, &place, SHORT).await, Probe::Stranger, "another user owns the socket");
}

#[tokio::test]
async fn a_port_without_tls_is_probed_only_if_the_expected_uid_owns_it() {
    let server = Server::plain(|_| answer(500, "not well")).await;
    let another_uid = Endpoint::new(server.address, Some(ListenerLookup::expecting_uid(me() + 1)), PATIENT);
    assert_eq!(request::probe_http(Some(&another_uid), "/healthz", PATIENT).await, Probe::Stranger);
    assert!(server.requests().is_empty());
    let expected = endpoint(server.address);
    for _ in 0..3 {
        assert_eq!(request::probe_http(Some(&expected), "/healthz", PATIENT).await, status(500, "not well"));
    }
    assert_eq!(server.accepts(), 2);
    assert!(server.requests()[0].starts_with("GET /healthz HTTP/1.1\r\n"));
}

#[tokio::test]
async fn a_probe_times_out_on_slow_headers_but_reports_the_http_status_if_only_the_body_is_slow() {
    let (server, place) = tls(|_| Reply::Drip(vec![], b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".into())).await;
    assert_eq!(livez(&endpoint(server.address), &place, SHORT).await, Probe::TimedOut);
    let head = b"HTTP/1.1 500 X\r\nContent-Length: 400\r\n\r\nfailed: ";
    let (server, place) = tls(|_| Reply::Drip(head.into(), vec![b'x'; 390])).await;
    let endpoint = endpoint(server.address);
    let probe = livez(&endpoint, &place, SHORT).await;
    assert!(matches!(&probe, Probe::Status { code: 500, said } if said.starts_with("failed: ")), "{probe:?}");
    assert!(livez(&endpoint, &place, SHORT).await.fails());
    assert_eq!(server.accepts(), 2, "a connection with an unread body is not reused");
}

#[tokio::test]
async fn an_endless_response_body_is_truncated() {
    let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    let chunk = format!("1000\r\n{}\r\n", "x".repeat(0x1000)).into_bytes();
    let (server, place) = tls(move |_| Reply::Endless(head.clone(), chunk.clone())).await;
    let probe = livez(&endpoint(server.address), &place, PATIENT).await;
    assert_eq!(probe, status(200, &"x".repeat(Sample::SAID_MAX)));
}

#[tokio::test]
async fn a_non_http_response_is_not_accepted_as_k3s() {
    for (first, then) in [
        (b"HTTP/1.1 200 OK\r\n".as_slice(), b"X-More: and more\r\n".as_slice()),
        (b"", b"\0\xff\r\n\r\n"),
        (b"HTTP/2.0 200 OK\r\n\r\n", b""),
        (b"HTTP/1.1 999999 OK\r\n\r\n", b""),
        (b"HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n", b""),
        (b"SSH-2.0-OpenSSH_9.2\r\n", b"\r\n"),
    ] {
        let reply = move |_: &str| {
            if then.is_empty() { Reply::Say(first.into()) } else { Reply::Endless(first.into(), then.into()) }
        };
        let (server, place) = tls(reply).await;
        let what = String::from_utf8_lossy(first);
        assert_eq!(livez(&endpoint(server.address), &place, PATIENT).await, Probe::Stranger, "{what}");
        let plain = Server::plain(reply).await;
        let probe = request::probe_http(Some(&endpoint(plain.address)), "/livez", PATIENT).await;
        assert_eq!(probe, Probe::Stranger, "{what}");
    }
}

#[tokio::test]
async fn a_server_without_tls_is_not_accepted_as_k3s() {
    let place = Place::of(Authority::fixed());
    for words in [
        None,
        Some(b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice()),
        Some(b"\x15\x03\x03\x00\x02\x02\x28"),
        Some(b"\x16\x03\x03\xff\xff"),
        Some(&[0; 70_000]),
    ] {
        let server = Server::shouting(words).await;
        // The five-byte reply is the header of an oversized TLS record whose body never comes. For that reply, the
        // probe may either time out or reject the server.
        let probe = livez(&endpoint(server.address), &place, SHORT).await;
        let cut = words.is_some_and(|words| words.len() == 5);
        assert!(probe == Probe::Stranger || (cut && probe == Probe::TimedOut), "{words:?}: {probe:?}");
    }
}

#[tokio::test]
async fn a_server_that_sends_only_http_102_responses_does_not_count_as_answering() {
    let again = b"HTTP/1.1 102 Processing\r\n\r\n".to_vec();
    let (server, place) = tls(move |_| Reply::Endless(vec![], again.clone())).await;
    let probe = livez(&endpoint(server.address), &place, SHORT).await;
    assert!(!probe.answers(), "{probe:?}");
}

#[tokio::test]
async fn a_closed_idle_connection_is_reopened_and_a_truncated_response_fails() {
    let ok = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok".to_vec();
    let (server, place) = tls(move |_| Reply::SayAndClose(ok.clone())).await;
    let identity = place.identity();
    let asked = endpoint(server.address);
    for _ in 0..3 {
        assert_eq!(request::probe_https(&asked, &identity, "/livez", PATIENT).await, status(200, "ok"));
    }
    assert_eq!(server.accepts(), 3);
    let (server, place) = tls(|_| Reply::SayAndClose(b"HTTP/1.1 2".to_vec())).await;
    assert_eq!(livez(&endpoint(server.address), &place, PATIENT).await, Probe::TimedOut);
}

#[tokio::test]
async fn a_hanging_ping_probe_does_not_block_the_livez_and_readyz_probes() {
    let (server, mut place) =
        tls(|request| if request.starts_with("GET /ping") { Reply::Silence } else { answer(200, "ok") }).await;
    place.settings.address = server.address;
    place.settings.limit = SHORT;
    let mut observer = place.observer();
    let sample = observer.take_sample(|| None).await;
    assert_eq!((sample.ping, sample.livez, sample.readyz), (Probe::TimedOut, status(200, "ok"), status(200, "ok")));
}
