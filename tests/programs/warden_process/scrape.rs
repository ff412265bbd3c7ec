//! Tests the metrics port over a real socket.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::exposition::Exposition;
use zeta_bft_net::http;
use zeta_bft_net::http::{DaemonHealth, HttpError, HttpServer, IfPortBusy};
use zeta_bft_wrapper::WrapperMetrics;

const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

fn metrics() -> Exposition {
    WrapperMetrics::new(&PersonaId::new("otto").unwrap()).exposition()
}

fn request(addr: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(addr).expect("connects");
    stream.write_all(text.as_bytes()).expect("writes");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("reads");
    answer
}

async fn get(addr: SocketAddr, path: &'static str, accept: &'static str) -> String {
    let text = format!("GET {path} HTTP/1.1\r\nHost: x\r\nAccept: {accept}\r\nConnection: close\r\n\r\n");
    tokio::task::spawn_blocking(move || request(addr, &text)).await.expect("no panic")
}

async fn serve(announce: PathBuf, health: &DaemonHealth) -> (HttpServer, tokio::sync::oneshot::Sender<()>) {
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let shutdown = async move {
        let _ = stopped.await;
    };
    let bound =
        http::serve(LOOPBACK, IfPortBusy::Fail, announce, http::routes(metrics(), health.clone()), shutdown).await;
    (bound.expect("a free port"), stop)
}

#[tokio::test]
async fn a_scraper_gets_the_format_it_asks_for() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, _stop) = serve(dir.path().join("run/x.metrics"), &DaemonHealth::starting()).await;
    let text = get(bound.addr, "/metrics", "*/*").await;
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    assert!(text.contains("content-type: text/plain; version=0.0.4; charset=utf-8\r\n"), "{text}");
    assert!(text.contains("# TYPE zeta_bft_ticks_total counter\n"), "{text}");
    assert!(!text.contains("# EOF"), "{text}");
    let open = get(bound.addr, "/metrics", "application/openmetrics-text").await;
    assert!(open.contains("content-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n"), "{open}");
    assert!(open.ends_with("# EOF\n"), "{open}");
}

#[tokio::test]
async fn livez_and_readyz_answer_503_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let health = DaemonHealth::starting();
    let (bound, _stop) = serve(dir.path().join("x.metrics"), &health).await;
    assert!(get(bound.addr, "/livez", "*/*").await.starts_with("HTTP/1.1 200"));
    let answer = get(bound.addr, "/readyz", "*/*").await;
    assert!(answer.starts_with("HTTP/1.1 503") && answer.ends_with("starting\n"), "{answer}");
    health.ready();
    assert!(get(bound.addr, "/readyz", "*/*").await.starts_with("HTTP/1.1 200"));
    health.not_ready("no session with the warden");
    assert!(get(bound.addr, "/readyz", "*/*").await.ends_with("no session with the warden\n"));
    health.dead("the journal failed");
    assert!(get(bound.addr, "/livez", "*/*").await.ends_with("the journal failed\n"));
    assert!(get(bound.addr, "/nothing", "*/*").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn the_bound_address_is_written_to_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let announce = dir.path().join("warden.metrics");
    let (bound, _stop) = serve(announce.clone(), &DaemonHealth::starting()).await;
    assert_ne!(bound.addr.port(), 0);
    assert_eq!(std::fs::read_to_string(announce).unwrap().trim().parse::<SocketAddr>().unwrap(), bound.addr);
}

#[tokio::test]
async fn an_unwritable_address_file_does_not_stop_the_server() {
    let dir = tempfile::tempdir().unwrap();
    // A directory in place of the temporary file makes the write fail, as a full disk would.
    std::fs::create_dir(dir.path().join("x.metrics.new")).unwrap();
    std::fs::write(dir.path().join("x.metrics"), "127.0.0.1:1\n").unwrap();
    for announce in [dir.path().join("x.metrics"), PathBuf::from("/proc/nowhere/x.metrics")] {
        let (bound, _stop) = serve(announce.clone(), &DaemonHealth::starting()).await;
        assert!(get(bound.addr, "/livez", "*/*").await.starts_with("HTTP/1.1 200"));
        assert!(!announce.exists(), "an earlier address would mislead");
    }
}

#[tokio::test]
async fn an_address_in_use_is_an_error_that_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, _stop) = serve(dir.path().join("x.metrics"), &DaemonHealth::starting()).await;
    let again = http::serve(
        bound.addr,
        IfPortBusy::Fail,
        dir.path().join("y"),
        http::routes(metrics(), DaemonHealth::starting()),
        std::future::pending(),
    );
    let error = again.await.expect_err("the port is taken");
    assert!(matches!(error, HttpError::Bind { addr, .. } if addr == bound.addr));
    assert!(error.to_string().contains(&bound.addr.to_string()), "{error}");
    assert!(!dir.path().join("y").exists());
}

#[tokio::test]
async fn a_taken_port_is_bound_in_the_background_once_it_is_free() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, stop) = serve(dir.path().join("x.metrics"), &DaemonHealth::starting()).await;
    let announce = dir.path().join("y.metrics");
    let metrics = metrics();
    let health = DaemonHealth::starting();
    let (stop_waiting, stopped) = tokio::sync::oneshot::channel::<()>();
    let shutdown = async move {
        let _ = stopped.await;
    };
    let waiting = http::serve(bound.addr, IfPortBusy::Retry, announce.clone(), http::routes(metrics, health), shutdown)
        .await
        .expect("waits");
    assert!(!announce.exists());
    drop(stop);
    bound.task.await.expect("no panic");
    while !announce.exists() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert!(get(waiting.addr, "/livez", "*/*").await.starts_with("HTTP/1.1 200"));
    drop(stop_waiting);
    waiting.task.await.expect("drains");
}

#[tokio::test]
async fn an_unfinished_request_does_not_delay_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, stop) = serve(dir.path().join("x.metrics"), &DaemonHealth::starting()).await;
    let mut slow = TcpStream::connect(bound.addr).unwrap();
    slow.write_all(b"GET /metrics HTTP/1.1\r\nHost:").unwrap();
    assert!(get(bound.addr, "/livez", "*/*").await.starts_with("HTTP/1.1 200"));
    drop(stop);
    tokio::time::timeout(std::time::Duration::from_secs(10), bound.task).await.expect("drains").expect("no panic");
}

#[tokio::test]
async fn idle_connections_do_not_block_a_scrape() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, _stop) = serve(dir.path().join("x.metrics"), &DaemonHealth::starting()).await;
    let idle: Vec<_> = (0..100).map(|_| TcpStream::connect(bound.addr).unwrap()).collect();
    let answer = tokio::time::timeout(std::time::Duration::from_secs(30), get(bound.addr, "/livez", "*/*")).await;
    assert!(answer.expect("nobody waits for the life of a connection").starts_with("HTTP/1.1 200"));
    drop(idle);
}

#[tokio::test]
async fn an_http_2_client_is_disconnected_even_if_its_preface_is_split() {
    let dir = tempfile::tempdir().unwrap();
    let (bound, _stop) = serve(dir.path().join("x.metrics"), &DaemonHealth::starting()).await;
    let addr = bound.addr;

    let said = |parts: &'static [&'static [u8]]| async move {
        let talk = move || {
            let mut stream = TcpStream::connect(addr).expect("connects");
            stream.set_nodelay(true).expect("sets");
            stream.set_read_timeout(Some(std::time::Duration::from_secs(10))).expect("sets");
            for part in parts {
                // Ignore write errors, because the server may have closed the connection already.
                let _ = stream.write_all(part);
                std::thread::yield_now();
            }

            let mut said = Vec::new();
            match stream.read_to_end(&mut said) {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
                Err(error) => panic!("it neither answers nor hangs up: {error}"),
            }
            said
        };
        tokio::task::spawn_blocking(talk).await.expect("no panic")
    };

    // Send the HTTP/2 preface and an empty SETTINGS frame, first in one piece and then split up.
    let whole: &'static [&'static [u8]] = &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &[0, 0, 0, 4, 0, 0, 0, 0, 0]];
    let slow: &'static [&'static [u8]] =
        &[b"P", b"R", b"I", b" * HTTP/2.0\r\n\r\n", b"SM\r\n\r\n", &[0, 0, 0, 4, 0, 0, 0, 0, 0]];
    for parts in [whole, slow] {
        let said = said(parts).await;
        assert!(said.is_empty() || said.starts_with(b"HTTP/1.1 4"), "{said:?}");
    }

    assert!(get(addr, "/livez", "*/*").await.starts_with("HTTP/1.1 200"), "everybody else is served");
}
