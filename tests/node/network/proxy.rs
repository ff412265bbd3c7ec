//! A TCP proxy between the agents that injects faults. It runs in the router's namespace.

use crate::net::{PERSONAS, enter, found, listens, persona_at};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Data from these personas is held back, while their connections stay open.
    pub held: BTreeSet<&'static str>,
    /// Delay added to each chunk.
    pub delay: Duration,
    /// Bandwidth limit per connection and direction.
    pub bytes_per_second: Option<u32>,
    /// Connections meant for the first persona go to the second.
    pub misled: Option<(&'static str, &'static str)>,
    /// Incrementing this resets every connection.
    pub resets: u32,
    stopped: bool,
}

const PIECE: usize = 4096;
/// The most chunks that the proxy queues per connection and direction.
const UNDER_WAY: usize = 64;

pub struct Proxy {
    rules: Arc<watch::Sender<Rules>>,
    passed: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts the proxy in the given network namespace.
    pub fn start(namespace: &str) -> Self {
        let rules = Arc::new(watch::Sender::new(Rules::default()));
        let passed = Arc::new(AtomicUsize::new(0));
        let namespace = namespace.to_owned();
        let all = Arc::clone(&rules);
        let count = Arc::clone(&passed);
        let (ready, started) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            enter(&namespace);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                for persona in PERSONAS {
                    let listener = TcpListener::bind(found(persona)).await.expect("the address is the router's");
                    tokio::spawn(accept(listener, persona, Arc::clone(&all), Arc::clone(&count)));
                }
                ready.send(()).expect("somebody waits");
                let _ = all.subscribe().wait_for(|rules| rules.stopped).await;
            });
        });
        started.recv_timeout(Duration::from_secs(10)).expect("the proxy starts");
        Self { rules, passed, thread: Some(thread) }
    }

    pub fn change(&self, change: impl FnOnce(&mut Rules)) {
        self.rules.send_modify(change);
    }

    pub fn reset(&self) {
        self.change(|rules| rules.resets += 1);
    }

    /// The number of bytes forwarded.
    pub fn passed(&self) -> usize {
        self.passed.load(Ordering::Relaxed)
    }

    pub fn heal(&self) {
        self.change(|rules| *rules = Rules { resets: rules.resets, ..Rules::default() });
    }

    pub fn stop(&mut self) {
        self.change(|rules| rules.stopped = true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn accept(
    listener: TcpListener,
    persona: &'static str,
    rules: Arc<watch::Sender<Rules>>,
    passed: Arc<AtomicUsize>,
) {
    loop {
        let Ok((near, from)) = listener.accept().await else { continue };
        let rules = rules.subscribe();
        let passed = Arc::clone(&passed);
        tokio::spawn(async move {
            let to = rules.borrow().misled.filter(|(wanted, _)| *wanted == persona).map_or(persona, |(_, given)| given);
            let dialled = tokio::time::timeout(Duration::from_secs(2), TcpStream::connect(listens(to)));
            let Ok(Ok(far)) = dialled.await else { return };
            join(near, persona_at(from), far, to, rules, passed).await;
        });
    }
}

async fn join(
    near: TcpStream,
    from: &'static str,
    far: TcpStream,
    to: &'static str,
    rules: watch::Receiver<Rules>,
    passed: Arc<AtomicUsize>,
) {
    let _ = near.set_nodelay(true);
    let _ = far.set_nodelay(true);
    let (near_reads, near_writes) = near.into_split();
    let (far_reads, far_writes) = far.into_split();
    tokio::join!(
        pass(near_reads, far_writes, from, rules.clone(), Arc::clone(&passed)),
        pass(far_reads, near_writes, to, rules, passed),
    );
}

/// Forwards one direction of a connection until EOF or a reset. EOF is forwarded too.
async fn pass(
    mut reads: OwnedReadHalf,
    mut writes: OwnedWriteHalf,
    from: &'static str,
    rules: watch::Receiver<Rules>,
    passed: Arc<AtomicUsize>,
) {
    let mut all = rules.clone();
    let resets = all.borrow_and_update().resets;
    let reset = async {
        let _ = all.wait_for(|rules| rules.resets != resets).await;
    };
    tokio::select! {
        () = flow(&mut reads, &mut writes, from, rules, &passed) => {
            let _ = writes.shutdown().await;
        }
        () = reset => {
            // Closing with zero linger sends a TCP reset.
            let _ = writes.as_ref().set_zero_linger();
            writes.forget();
        }
    }
}

/// Copies data from `reads` to `writes` under the proxy's rules. Reads ahead into a bounded queue, so that an injected
/// delay adds latency without reducing bandwidth.
async fn flow(
    reads: &mut OwnedReadHalf,
    writes: &mut OwnedWriteHalf,
    from: &'static str,
    mut rules: watch::Receiver<Rules>,
    passed: &AtomicUsize,
) {
    let (put, mut under_way) = mpsc::channel::<(Timestamp, Vec<u8>)>(UNDER_WAY);
    let delay = rules.clone();
    let reading = async move {
        loop {
            let mut piece = vec![0; PIECE];
            let Ok(read @ 1..) = reads.read(&mut piece).await else { return };
            piece.truncate(read);
            let due = clock::now() + delay.borrow().delay;
            if put.send((due, piece)).await.is_err() {
                return;
            }
        }
    };

    let writing = async {
        while let Some((due, piece)) = under_way.recv().await {
            tokio::time::sleep(due.saturating_since(clock::now())).await;
            // If the test is holding back this sender's data (`rules.held`), wait here. Later chunks queue up behind
            // this one.
            let held = rules.wait_for(|rules| !rules.held.contains(from)).await.map(|rules| rules.bytes_per_second);
            let Ok(rate) = held else { return };
            if let (Some(rate), Ok(size)) = (rate, u32::try_from(piece.len())) {
                tokio::time::sleep(Duration::from_secs_f64(f64::from(size) / f64::from(rate))).await;
            }

            if writes.write_all(&piece).await.is_err() {
                return;
            }
            passed.fetch_add(piece.len(), Ordering::Relaxed);
        }
    };

    tokio::join!(reading, writing);
}
