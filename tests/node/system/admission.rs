//! Starts another test only while the host has CPU time to spare.
//!
//! Some nodes keep a core busy, and others mostly wait. A fixed number of tests at once would either leave the cores idle
//! or make probes time out. A sample of the load says nothing about a test's later phases, so there is also at most one
//! busy test for each core, and none beside a test of deadlines.

use std::num::NonZero;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The most tests that run at once.
pub const MAX_RUNNING: usize = 12;
/// This many tests run however busy the host is.
const MIN_RUNNING: usize = 3;
/// The share of all CPU time that must be spare.
const MIN_SPARE: f64 = 0.2;
/// Long enough for the boot of the previous test's node to show.
const SAMPLE: Duration = Duration::from_millis(1500);

static RUNNING: AtomicUsize = AtomicUsize::new(0);
static RESERVED_CORES: AtomicUsize = AtomicUsize::new(0);

/// How much CPU time a test needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// It checks deadlines, so no busy test may run beside it.
    Timed,
    /// It keeps a core busy for long periods. Its first seconds do not show that.
    Busy,
    MostlyWaits,
}

impl Demand {
    fn cores(self) -> usize {
        match self {
            Self::Timed => all_cores(),
            Self::Busy => 1,
            Self::MostlyWaits => 0,
        }
    }
}

/// A test counts as running until this is dropped.
pub struct Running(Demand);

/// Waits until the next test may start.
pub fn wait_for_turn(demand: Demand) -> Running {
    static QUEUE: Mutex<()> = Mutex::new(());

    if demand != Demand::MostlyWaits {
        reserve_cores(demand.cores());
    }

    let _first = QUEUE.lock().expect("the lock is not poisoned");
    // Each sample takes a while, so this loop does not spin.
    let is_crowded = || RUNNING.load(Ordering::SeqCst) >= MIN_RUNNING && sample_spare_cpu() < MIN_SPARE;
    while is_crowded() {}
    RUNNING.fetch_add(1, Ordering::SeqCst);
    Running(demand)
}

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::SeqCst);
        RESERVED_CORES.fetch_sub(self.0.cores(), Ordering::SeqCst);
    }
}

fn reserve_cores(count: usize) {
    static QUEUE: Mutex<()> = Mutex::new(());

    let _first = QUEUE.lock().expect("the lock is not poisoned");
    while RESERVED_CORES.load(Ordering::SeqCst) + count > all_cores() {
        std::thread::sleep(SAMPLE);
    }
    RESERVED_CORES.fetch_add(count, Ordering::SeqCst);
}

fn all_cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

fn sample_spare_cpu() -> f64 {
    let before = CpuTime::read();
    std::thread::sleep(SAMPLE);
    let after = CpuTime::read();
    (after.spare - before.spare) / (after.total - before.total)
}

/// Clock ticks since boot, summed over all CPUs: proc_stat(5).
struct CpuTime {
    /// Idle, or used by processes of low priority.
    spare: f64,
    total: f64,
}

impl CpuTime {
    fn read() -> Self {
        let text = std::fs::read_to_string("/proc/stat").expect("/proc is mounted");
        let ticks: Vec<f64> = text.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        let [_user, nice, _system, idle, ..] = ticks[..] else { panic!("unexpected /proc/stat: {text}") };
        Self { spare: nice + idle, total: ticks.iter().sum() }
    }
}
