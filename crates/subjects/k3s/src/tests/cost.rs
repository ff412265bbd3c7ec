//! Tests that sampling uses at most 0.2 % of one CPU core, which is 10 ms per sample.

use super::super::Files;
use super::server::{Server, answer};
use super::*;
use zeta_bft_core::protocol::types::Timestamp;

/// CPU time of this thread.
fn spent() -> Timestamp {
    let t = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Timestamp::from_nanos(u64::try_from(t.tv_sec).unwrap() * 1_000_000_000 + u64::try_from(t.tv_nsec).unwrap())
}

/// Starts servers on their own thread, so that their CPU time is not counted. They stop when the sender is dropped.
fn servers() -> (Vec<SocketAddr>, std::sync::mpsc::Sender<()>) {
    let (told, addresses) = std::sync::mpsc::channel();
    let (end, ended) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let images = format!(r#"{{"names":["{}"],"sizeBytes":1}}"#, "x".repeat(200));
            let images = vec![images; 50].join(",");
            let node =
                format!(r#"{{"status":{{"conditions":[{{"type":"Ready","status":"True"}}],"images":[{images}]}}}}"#);
            let leaf = Authority::fixed().leaf(&["127.0.0.1"]);
            let api = Server::tls(&leaf, move |request| {
                if request.starts_with("GET /api") { answer(200, &node) } else { answer(200, "ok") }
            });
            let servers =
                [api.await, Server::plain(|_| answer(200, "ok")).await, Server::plain(|_| answer(200, "ok")).await];
            told.send(servers.iter().map(|server| server.address).collect()).unwrap();
            tokio::task::spawn_blocking(move || ended.recv()).await.unwrap().unwrap_err();
        });
    });
    (addresses.recv().unwrap(), end)
}

#[tokio::test]
async fn sampling_uses_less_than_10_ms_of_cpu_per_sample() {
    const LOOKS: u32 = 100;
    let (addresses, _end) = servers();
    let mut place = Place::of(Authority::fixed());
    place.settings.address = addresses[0];
    place.settings.kubelet = Some(addresses[1]);
    place.settings.kube_proxy = Some(addresses[2]);
    place.settings.node = Some("node-1".to_owned());

    let mut observer = place.observer();
    let sample = observer.sample(|| None).await;
    assert!(sample.readyz.is_ok() && sample.node_ready == Some(true), "{sample:?}");

    let begun = spent();
    for _ in 0..LOOKS {
        observer.sample(|| None).await;
    }
    let ports = spent().saturating_since(begun) / LOOKS;

    // Also measure the file reads, which the observer normally does on another thread.
    let mut files = Files::new(&place.settings);
    let mut pins = Pins::new(&place.settings);
    let begun = spent();
    for _ in 0..LOOKS {
        files.look();
        pins.refresh().ok().unwrap();
    }
    let disk = spent().saturating_since(begun) / LOOKS;

    println!("one sample: {ports:?} for the ports, {disk:?} for files");
    assert!(ports + disk < place.settings.interval / 500, "{ports:?} and {disk:?} a sample");
}
