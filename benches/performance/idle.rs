//! Measures the CPU and memory use of an idle committee.

use crate::local::{Committee, PATIENCE, Process, Usage, signal, usage};
use crate::table::Table;
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};

/// How long to wait for start-up work to finish.
pub const SETTLE: Duration = Duration::from_secs(20);
/// The length of a measurement: long enough to include the least frequent periodic task, the keep-alive ping.
pub const WINDOW: Duration = Duration::from_secs(60);

/// Three serf agents with default settings.
pub fn start_serf() -> Result<Vec<Process>, Unavailable> {
    let agent = |n: u16| {
        let mut serf = Command::new("serf");
        serf.args(["agent", &format!("-node=n{n}"), "-retry-join=127.0.0.1:17956", "-retry-interval=1s"]);
        Process::spawn(
            serf.arg(format!("-bind=127.0.0.1:{}", 17956 + n)).arg(format!("-rpc-addr=127.0.0.1:{}", 17383 + n)),
        )
    };
    let agents = (0..3).map(agent).collect::<Result<_, _>>()?;
    assert!(await_true(PATIENCE, || serf_members("alive") == 3), "the serf agents did not join");
    Ok(agents)
}

/// How many members the first serf agent sees with this status.
pub fn serf_members(status: &str) -> usize {
    let members = Command::new("serf").args(["members", "-status", status, "-rpc-addr=127.0.0.1:17383"]).output();
    // Without a match, it prints an empty line.
    members.map_or(0, |members| String::from_utf8_lossy(&members.stdout).matches(status).count())
}

/// Measures the CPU and memory use of a new committee. For comparison, also measures the processes whose pids are in
/// `peers`, over the same period.
fn watch(members: usize, peers: &[u32]) -> Result<[Usage; 2], Unavailable> {
    let committee = Committee::start(members, "")?;
    std::thread::sleep(SETTLE);
    let daemons = committee.daemons();
    let [ours, theirs] = usage([&daemons, peers], WINDOW);
    println!("{members} members, {} processes: {:.3} % of a core, {:.1} MiB", daemons.len(), ours.cpu, ours.memory);
    Ok([ours, theirs])
}

pub fn beside_serf(table: &mut Table) -> Result<(), Unavailable> {
    let agents = start_serf()?;
    let pids: Vec<u32> = agents.iter().map(Process::pid).collect();
    let [three, serf] = watch(3, &pids)?;
    let [seven, _] = watch(7, &pids)?;
    table.ratio("Idle CPU, 3 members", "%", three.cpu, ("3 serf agents", serf.cpu), Some(0.5));
    table.ratio("Idle memory (Pss), 3 members", "MiB", three.memory, ("3 serf agents", serf.memory), Some(0.9));
    table.ratio("Idle CPU, 7 members", "%", seven.cpu, ("3 members", three.cpu), None);
    Ok(())
}

/// Measures two committees simultaneously, so that other load on the machine affects both alike.
pub fn side_by_side(committees: [&Committee; 2]) -> [Usage; 2] {
    std::thread::sleep(SETTLE);
    let [first, second] = committees.map(Committee::daemons);
    usage([&first, &second], WINDOW)
}

/// Measures the committee's CPU use while a crashed wrapper stays dead, as it does in observe mode.
pub fn lasting_fault(table: &mut Table) -> Result<(), Unavailable> {
    let healthy = Committee::in_mode("observe", 3, "")?;
    let faulty = Committee::in_mode("observe", 3, "")?;
    signal(faulty.unit("p0").main_pid.expect("a healthy wrapper runs"), Signal::KILL);
    let [without, with] = side_by_side([&healthy, &faulty]);
    assert!(!faulty.unit("p0").is_running(), "the wrapper was restarted");
    table.ratio("CPU while one persona stays dead, observe mode", "%", with.cpu, ("healthy", without.cpu), Some(1.5));
    Ok(())
}

/// Measures the extra idle cost of guard posts and the fleet layer, excluding etcd.
pub fn extras(table: &mut Table) -> Result<(), Unavailable> {
    let plain = Committee::start(3, "")?;
    let mut add = |what: &str, extended: Committee, target| {
        let [without, with] = side_by_side([&plain, &extended]);
        table.cost(&format!("CPU added by {what}"), "%", with.cpu - without.cpu, target);
        table.cost(&format!("Memory added by {what}"), "MiB", with.memory - without.memory, None);
    };
    add("3 guard posts", Committee::start(3, "[posts]\ncount = 3\n")?, Some(0.3));

    let url = "http://127.0.0.1:17479";
    let data = tempfile::tempdir()?;
    let mut etcd = Command::new("etcd");
    etcd.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
    let _etcd =
        Process::spawn(etcd.args(["--listen-peer-urls", "http://127.0.0.1:17480", "--data-dir"]).arg(data.path()))?;
    let fleet = format!("[fleet]\nendpoints = ['{url}']\nmetrics = '127.0.0.1:0'\n");
    add("the fleet layer", Committee::start(3, &fleet)?, None);
    Ok(())
}
