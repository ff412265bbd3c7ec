//! Runs the baseline: three serf members on loopback with the `local` profile, under the same faults and load as
//! zeta-bft.

use super::pressure::{FILES, Socket};
use rustix::process::Signal;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_host::clock;

pub const MEMBERS: [&str; 3] = ["otto", "lior", "vera"];
const PORT: u16 = 17946;
const RPC: u16 = 17373;

/// A line that one serf member logged about another member.
#[derive(Clone, Debug)]
pub struct Said {
    /// Unix time.
    pub at: Duration,
    pub by: usize,
    pub of: usize,
    pub what: What,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// The other member did not answer a probe.
    Suspect,
    /// The other member was declared failed.
    Failed,
    Joined,
}

/// The members' gossip and RPC ports.
pub fn sockets() -> impl Iterator<Item = Socket> {
    let port = |port: u16| Socket::Tcp(([127, 0, 0, 1], port).into());
    (0..3).flat_map(move |member| [port(PORT + member), port(RPC + member)])
}

type Log = Arc<Mutex<Vec<Said>>>;

pub struct Ring {
    members: [Child; 3],
    log: Log,
}

impl Ring {
    /// Starts three members and waits until they have all joined.
    pub fn start() -> Self {
        let log = Log::default();
        let ring = Self { members: [0, 1, 2].map(|index| member(index, &log)), log };
        assert!(
            testkit::committee::comes_true(Duration::from_secs(60), &mut || ring
                .count(|said| said.what == What::Joined)
                >= 6),
            "serf's members never met"
        );
        ring
    }

    pub fn pid(&self, index: usize) -> u32 {
        self.members[index].id()
    }

    pub fn signal(&self, index: usize, signal: Signal) {
        testkit::process::kill(self.pid(index), signal);
    }

    /// When the second of the two other serf members reported member `index` as failed. Reports before `since` are
    /// ignored. `None` until both have reported it.
    pub fn failed(&self, index: usize, since: Duration) -> Option<Duration> {
        let said = self.said();
        let first = |by: usize| {
            let about =
                |said: &&Said| said.by == by && said.of == index && said.what == What::Failed && said.at >= since;
            said.iter().find(about).map(|said| said.at)
        };
        others(index).try_fold(Duration::ZERO, |latest, by| first(by).map(|at| latest.max(at)))
    }

    /// Whether both other serf members see member `index` as alive, meaning that neither has logged its failure since
    /// its last join. The join need not be recent, because a member that never noticed a failure logs no rejoin.
    pub fn is_known(&self, index: usize) -> bool {
        let said = self.said();
        let last =
            |by: usize| said.iter().rfind(|said| said.by == by && said.of == index && said.what != What::Suspect);
        others(index).all(|by| last(by).is_some_and(|said| said.what == What::Joined))
    }

    pub fn revive(&mut self, index: usize) {
        let _ = self.members[index].kill();
        let _ = self.members[index].wait();
        self.members[index] = member(index, &self.log);
    }

    pub fn said(&self) -> Vec<Said> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn count(&self, which: impl Fn(&Said) -> bool) -> usize {
        self.said().iter().filter(|said| said.by != said.of && which(said)).count()
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

fn others(index: usize) -> impl Iterator<Item = usize> {
    (0..MEMBERS.len()).filter(move |other| *other != index)
}

fn member(index: usize, log: &Log) -> Child {
    let place = |base: u16, index: usize| format!("127.0.0.1:{}", usize::from(base) + index);
    // Limit serf's open files with plain `ulimit -n`, which sets the hard limit too. A soft limit alone would not hold,
    // because Go programs raise it.
    let mut serf = Command::new("sh");
    serf.args(["-c", &format!("ulimit -n {FILES} && exec serf \"$@\""), "serf"]);
    serf.args(["agent", "-profile=local", "-log-level=info", "-node", MEMBERS[index], "-retry-interval=1s"]);
    serf.args(["-bind", &place(PORT, index), "-rpc-addr", &place(RPC, index)]);
    for other in others(index) {
        serf.args(["-retry-join", &place(PORT, other)]);
    }
    let mut child = serf.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("serf runs");
    let out = child.stdout.take().expect("a pipe");
    let log = Arc::clone(log);
    // The thread ends when the serf process closes its output.
    std::thread::spawn(move || {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            let Some((what, of)) = read(&line) else { continue };
            log.lock().unwrap_or_else(PoisonError::into_inner).push(Said {
                at: clock::since_unix_epoch(),
                by: index,
                of,
                what,
            });
        }
    });
    child
}

/// Parses a log line such as `… serf: EventMemberFailed: lior 127.0.0.1` or `… memberlist: Suspect lior has failed`.
fn read(line: &str) -> Option<(What, usize)> {
    let of = |rest: &str| MEMBERS.iter().position(|member| rest.split(' ').next() == Some(member));
    let marks = [
        (What::Failed, "EventMemberFailed: "),
        (What::Joined, "EventMemberJoin: "),
        (What::Suspect, "memberlist: Suspect "),
    ];
    marks.into_iter().find_map(|(what, mark)| Some((what, of(line.split_once(mark)?.1)?)))
}
