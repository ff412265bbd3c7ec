//! Checks that resource starvation causes no wrong repair, and compares detection with serf under the same load.
//!
//! ```text
//! cargo bench --workspace --bench starvation                                   # 30 minutes; needs stress-ng and serf
//! ZETA_BFT_MINUTES=6 ZETA_BFT_SEED=7 cargo bench --workspace --bench starvation
//! ```
//!
//! A committee runs under `up --drill`, so that budgets do not end the run, next to three serf members. Each kind of
//! [`pressure`] is applied in turn. Meanwhile random events, one at a time, hit a zeta-bft process and a serf member
//! alike:
//!
//! | event | is a fault |
//! |---|---|
//! | kill a wrapper or an agent; suspend a wrapper for good | yes: it must be restarted |
//! | suspend an agent for seconds, then resume it | yes: it may be replaced |
//! | suspend a wrapper or an agent for at most 300 ms; give an agent the lowest priority for seconds; nothing at all | no |
//!
//! A *wrong action* is a repair of a process that had no fault. A *false suspicion* is an agent's DOWN verdict, or a
//! serf member's `Suspect` log line, about a process that had no fault. Detection time ends when a new process runs
//! (zeta-bft), or when both other members report the failure (serf, which repairs nothing).
//!
//! Writes `starvation.json`, `starvation.svg` and the committee's log to `target/starvation`, or to `ZETA_BFT_RECORD`.
//! Fails if any action was wrong.

mod deeds;
mod plot;
mod pressure;
mod record;
mod serf;

use deeds::Stage;
use pressure::{Pressure, Socket};
use record::Record;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use testkit::committee::{Config, PERSONAS, TestDir};
use testkit::rng::Rng;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

/// How many times each kind of pressure is applied.
const TURNS: u32 = 2;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--test") {
        println!("starvation: run it with `cargo bench --workspace --bench starvation`");
        return ExitCode::SUCCESS;
    }
    for (program, version) in [("stress-ng", "--version"), ("serf", "version")] {
        let ran = Command::new(program).arg(version).stdout(Stdio::null()).stderr(Stdio::null()).status();
        if !ran.is_ok_and(|status| status.success()) {
            println!("starvation: skipped: {program} is missing (apt-get install stress-ng serf)");
            return ExitCode::SUCCESS;
        }
    }
    let (record, log) = measure(Duration::from_secs(60 * number("ZETA_BFT_MINUTES", 30)), number("ZETA_BFT_SEED", 1));
    let directory = std::env::var_os("ZETA_BFT_RECORD")
        .map_or_else(|| testkit::repository().join("target/starvation"), PathBuf::from);
    std::fs::create_dir_all(&directory).expect("the output directory");
    std::fs::write(directory.join("starvation.json"), record.json()).expect("the record");
    std::fs::write(directory.join("committee.log"), log).expect("the committee's log");
    plot::draw(&record, &directory.join("starvation.svg")).expect("the plot");
    println!("{record}");
    println!("record: {}", directory.display());
    if record.wrong.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn number(name: &str, otherwise: u64) -> u64 {
    let value = |text: String| text.parse().unwrap_or_else(|_| panic!("{name}: {text} is not a number"));
    std::env::var(name).map_or(otherwise, value)
}

fn measure(time: Duration, seed: u64) -> (Record, String) {
    println!("seed {seed}, {} minutes", time.as_secs() / 60);
    let mut rng = Rng::new(seed);
    let node = pressure::with_few_files(|| TestDir::new().up(&Config::default(), &["--drill"]));
    let scratch = tempfile::tempdir().expect("a temporary directory for stress-ng");
    let sockets: Vec<Socket> = sockets(&node.paths).chain(serf::sockets()).collect();
    let mut stage = Stage::new(node, serf::Ring::start(), seed);
    let pressures = || Pressure::ALL.into_iter().cycle().take(Pressure::ALL.len() * TURNS as usize);
    let each = time / u32::try_from(pressures().count()).expect("few");
    for pressure in pressures() {
        let mut load = pressure.begin(scratch.path(), &sockets);
        let began = clock::now();
        stage.under(pressure);
        while clock::now().saturating_since(began) < each {
            stage.step(&mut rng);
            assert!(load.holds(), "stress-ng ended under {}", pressure.name());
        }
        drop(load);
        println!("{}", stage.line());
    }
    stage.end()
}

/// The sockets to flood with connections. Wrappers are excluded, because a wrapper that runs out of file descriptors
/// cannot start a tick, which is a real fault. The socket of `up` is excluded because it does not exist on a systemd
/// node.
fn sockets(paths: &Paths) -> impl Iterator<Item = Socket> {
    let of_agents = PERSONAS.map(|(persona, _)| paths.agent_socket(&PersonaId::new(persona).expect("a persona")));
    let of_warden = [paths.warden_socket(), paths.inspect_socket(), paths.operator_socket()];
    of_warden.into_iter().chain(of_agents).map(Socket::Unix)
}
