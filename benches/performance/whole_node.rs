//! Measures all that a healthy, quiet node costs between two model runs, beside serf and monit.
//!
//! The node has the package, `init`'s configuration, a heartbeat and the real CLIs. Its CPU time is that of the whole
//! machine less the two mock servers, so it includes systemd, D-Bus, journald and every short-lived process. It is read
//! from outside, so that measuring adds nothing.

use crate::local::{Process, cpu_nanos, pss_mib};
use crate::memory::{self, Sizes};
use crate::table::Table;
use crate::{idle, trials};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Node, PERSONAS};
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};

/// With the start-up before it, this ends just before `init`'s `quiet_interval` of an hour.
const MINUTES: usize = 54;
/// How long the checks that follow a model run take to end.
const SETTLE: Duration = Duration::from_secs(150);
const MINUTE: Duration = Duration::from_secs(60);

/// The mock API needs gemini's model to be named.
const CONFIG: &str = "mode = 'act'
[personas.lior]
model = 'gemini-2.5-flash'
[page]
webhook = 'http://127.0.0.1:8998/page'
heartbeat = 'secret'
";
const MONITOR: &str = r#"[Service]
ExecStart=/usr/bin/node -e "require('http').createServer((request, reply) => \
    require('fs').appendFile('/run/requests', request.url + ' ', () => reply.end())).listen(8998, '127.0.0.1')"
"#;
const MOCKS: [&str; 2] = ["system.slice/vendor.service", "system.slice/monitor.service"];

pub fn measure(stage: &'static Stage, table: &mut Table) -> Result<(), Unavailable> {
    let minutes = trials("ZETA_BFT_MINUTES", MINUTES);
    let serf = idle::start_serf()?;
    let node = start(stage)?;
    let wrappers = PERSONAS.map(|persona| memory::daemons(&node)[&format!("zeta-{persona}.service")]);
    let monit_files = tempfile::tempdir()?;
    let monit = start_monit(monit_files.path(), &wrappers)?;
    let peers = [("3 serf agents", serf.iter().map(Process::pid).collect()), ("monit", vec![monit.pid()])];
    std::thread::sleep(SETTLE);

    node.sh("journalctl -n 1 --cursor-file=/run/cursor && : >/run/requests && touch /run/began").expect_ok();
    let cpu_before = cpu_by_group(&node);
    let peers_before = peers.each_ref().map(|(_, pids)| cpu_nanos(pids));
    let (cli_starts, halfway) = wait(&node, &wrappers, minutes);
    let cpu_after = cpu_by_group(&node);

    let percent = |nanos: f64| nanos / 1e7 / (minutes * 60) as f64;
    let share = |group: &str| percent(cpu_after[group] - cpu_before.get(group).unwrap_or(&0.0));
    for group in cpu_after.keys().filter(|group| group.ends_with(".service") || group.ends_with(".scope")) {
        println!("{group}: {:.3} % of a core", share(group));
    }
    let cpu = share("") - MOCKS.map(share).iter().sum::<f64>();
    let mib = pss_mib(&Vec::from_iter(memory::daemons(&node).into_values()));

    for (((name, pids), before), target) in peers.iter().zip(peers_before).zip([Some(0.5), None]) {
        table.ratio("CPU of a quiet node", "%", cpu, (name, percent(cpu_nanos(pids) - before)), target);
        table.ratio("Memory (Pss) of a quiet node", "MiB", mib, (name, pss_mib(pids)), None);
    }
    table.plain("Growth in the second half", &memory::growth(&halfway, &memory::sizes(&node)), "");
    table.plain(&format!("CLI starts in {minutes} minutes"), &cli_starts.to_string(), "");
    report_traces(&node, table);
    Ok(())
}

fn start(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    machine.prepare("/etc/zeta-bft/conf.d/50-bench.toml", CONFIG)?;
    machine.prepare("/etc/zeta-bft/keys/page-heartbeat-url", "http://127.0.0.1:8998/beat\n")?;
    machine.prepare("/etc/systemd/system/monitor.service", MONITOR)?;
    mock::install(&machine)?;
    machine.boot()?;

    let node = Node::on(machine);
    mock::serve(&node, "ok");
    for (persona, cli) in PERSONAS.into_iter().zip(["claude", "gemini", "codex"]) {
        mock::configure_cli(&node, persona, cli);
    }
    node.ask(&["systemctl", "start", "monitor.service", "zeta-bft.target"]);
    assert!(await_true(MINUTE * 5, || node.quorum().code == 0), "the node is not healthy");
    Ok(node)
}

/// monit watches the same three processes, at the interval of its example configuration.
fn start_monit(directory: &Path, watched: &[u32]) -> Result<Process, Unavailable> {
    let place = directory.display();
    let mut config =
        format!("set daemon 30\nset pidfile {place}/pid\nset idfile {place}/id\nset statefile {place}/state\n");
    for pid in watched {
        fs::write(directory.join(pid.to_string()), pid.to_string())?;
        let _ = writeln!(config, "check process p{pid} with pidfile {place}/{pid}");
    }

    let file = directory.join("monitrc");
    fs::write(&file, config)?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    Process::spawn(Command::new("monit").arg("-I").arg("-c").arg(file))
}

/// Returns how often a wrapper ran a process within a minute, and the daemons' sizes after half of the time.
fn wait(node: &Node, wrappers: &[u32], minutes: usize) -> (usize, Sizes) {
    let mut cli_starts = 0;
    let mut halfway = Sizes::new();

    for minute in 0..minutes {
        if minute == minutes / 2 {
            halfway = memory::sizes(node);
        }
        let before: Vec<_> = wrappers.iter().map(faults_of_children).collect();
        std::thread::sleep(MINUTE);
        cli_starts += wrappers.iter().zip(before).filter(|(pid, before)| faults_of_children(pid) != *before).count();
    }
    (cli_starts, halfway)
}

/// `cminflt` of proc_pid_stat(5), which grows with each child that ends.
fn faults_of_children(pid: &u32) -> String {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("the wrapper still runs");
    stat.split(' ').nth(10).expect("a complete line").to_owned()
}

/// The CPU time of each of the node's control groups, in nanoseconds. That of the whole machine has the name "".
fn cpu_by_group(node: &Node) -> BTreeMap<String, f64> {
    let nanos = |group: &Path| {
        let stat = fs::read_to_string(group.join("cpu.stat")).ok()?;
        Some(stat.lines().next()?.strip_prefix("usage_usec ")?.parse::<f64>().ok()? * 1000.0)
    };
    memory::control_groups(node).into_iter().filter_map(|(name, group)| Some((name, nanos(&group)?))).collect()
}

/// Adds what the node has logged, written to its disk and sent.
fn report_traces(node: &Node, table: &mut Table) {
    let log = node.ask(&["journalctl", "--quiet", "--cursor-file=/run/cursor"]);
    let written = node.ask(&["find", "/", "-xdev", "-cnewer", "/run/began", "-fstype", "overlay"]);
    let requests = node.ask(&["cat", "/run/requests"]);
    println!("{log}\n{written}");

    for (what, count) in [
        ("Log lines", log.lines().count()),
        ("Changed files and directories", written.lines().count()),
        ("Heartbeats", requests.matches("/beat").count()),
        ("Pages", requests.matches("/page").count()),
    ] {
        table.plain(what, &count.to_string(), "");
    }
}
