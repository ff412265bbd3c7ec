//! A peer that reconnects as fast as it can must not starve other peers.

use super::*;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use v1::peer_service_client::PeerServiceClient;

/// The number of connections that the flooding peer opens. Each carries the maximum number of streams.
const CONNECTIONS: usize = 24;
const STREAMS: usize = 32;
/// How long the flood lasts. An agent reports a peer as hung after a few hundred milliseconds without a heartbeat, so
/// this is long enough to show whether the flood crowds out heartbeats.
const FLOOD: Duration = Duration::from_secs(4);
/// The flood also lasts until it has asked for this many streams.
const REQUESTS: u64 = 1_000;

/// A malicious peer that opens streams in a loop under one persona's name. It runs on its own thread, to act like
/// another process.
struct Flood {
    stop: Arc<AtomicBool>,
    taken: Arc<AtomicU64>,
    thread: std::thread::JoinHandle<()>,
}

impl Flood {
    fn begin(path: PathBuf, name: &'static str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let taken = Arc::new(AtomicU64::new(0));
        let stopped = Arc::clone(&stop);
        let count = Arc::clone(&taken);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                for _ in 0..CONNECTIONS {
                    // Ignore a failed connection. The server limits the connections per user and closes the excess.
                    let Ok(connection) = connect(&path).await else { continue };
                    let client = PeerServiceClient::new(connection.channel);
                    for _ in 0..STREAMS {
                        tokio::spawn(dial_without_end(client.clone(), name, Arc::clone(&count)));
                    }
                }
                while !stopped.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            });
        });
        Self { stop, taken, thread }
    }

    fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Stops the flood and returns the number of streams requested.
    fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.taken.load(Ordering::Relaxed)
    }
}

async fn dial_without_end(mut client: PeerServiceClient<tonic::transport::Channel>, name: &str, count: Arc<AtomicU64>) {
    loop {
        let (say, said) = mpsc::channel(1);
        let hello = v1::peer_message::Message::Hello(v1::Hello { persona: name.into() });
        say.try_send(v1::PeerMessage { message: Some(hello) }).unwrap();
        count.fetch_add(1, Ordering::Relaxed);
        if let Ok(answer) = client.exchange(ReceiverStream::new(said)).await {
            let mut incoming = answer.into_inner();
            // Keep reading until the agent closes this stream, which it does when a newer one replaces it.
            while let Ok(Some(_)) = incoming.message().await {}
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_reconnect_flood_crowds_out_neither_other_peers_nor_challenges() {
    let mut node = Node::new();
    let mut policy = (*node.settings.policy).clone();
    policy.timing.start_grace = Duration::ZERO;
    node.settings.policy = Arc::new(policy);

    let (warden, mut receiver, ask) = node.play_asking_warden();
    let agents = [node.start("otto"), node.start("vera")];

    // Extracts vera's verdict on otto's agent.
    let vera = persona("vera");
    let otto = SubjectName::agent(&persona("otto"));
    let of_otto = |heard: &Heard| match heard {
        Heard::Heartbeat(author, said) if *author == vera => {
            said.attestations.iter().find(|said| said.subject == otto).cloned()
        }
        _ => None,
    };
    heard(&mut receiver, |heard| of_otto(&heard).filter(|said| said.verdict == Verdict::Up)).await;

    let flood = Flood::begin(node.settings.paths.agent_socket(&vera), "lior");
    let end = clock::now() + FLOOD;
    let mut said = Vec::new();

    for number in 1..u8::MAX {
        if clock::now() >= end && flood.taken() > REQUESTS {
            break;
        }

        let nonce = Nonce([number; 16]);
        ask.send_replace(nonce);
        for _ in &agents {
            heard(&mut receiver, |heard| {
                said.extend(of_otto(&heard));
                answer(heard).filter(|answered| *answered == nonce)
            })
            .await;
        }

        // Wait for the next heartbeat.
        said.push(heard(&mut receiver, |heard| of_otto(&heard)).await);
    }

    let asked = flood.end();
    let deaf: Vec<_> = said.iter().filter(|said| said.verdict == Verdict::Down).collect();

    assert!(deaf.is_empty(), "of {} heartbeats {}: {:?}", said.len(), deaf.len(), deaf.first());
    assert!(asked > REQUESTS, "no flood: {asked}");

    for agent in agents {
        agent.stop().await;
    }
    warden.stop().await;
}
