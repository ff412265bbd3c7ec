//! Times each command that a running node answers, the scrapes and the status page, on a small node and on the largest,
//! after few and after many repairs and ticks.
//!
//! The repairs are real. They are made on the large node with short timings, and the defaults return before each measurement.
//! The ticks are constructed. The larger number nearly fills otto's log.

use crate::storm::MOST_SERVICES;
use crate::systemd::{DRIVER, install_driver};
use crate::table::{Table, median};
use std::fmt::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;
use zeta_bft_host::clock;

const COMMANDS: [&str; 28] = [
    "zeta-bft --version",
    "zeta-bft status",
    "zeta-bft status --json",
    "zeta-bft quorum",
    "zeta-bft explain s0",
    "zeta-bft explain otto",
    "zeta-bft doctor",
    "zeta-bft runbooks",
    "zeta-bft mode",
    "zeta-bft history",
    "zeta-bft history --json",
    "zeta-bft history --since 1s",
    "zeta-bft history --outages",
    "zeta-bft verify --roster /etc/zeta-bft/roster /var/lib/zeta-bft/warden",
    "zeta-bft ticks --since 7d",
    "zeta-bft ticks --since 7d --json",
    "zeta-bft ticks otto last",
    "zeta-bft pause otto --for 1h",
    "zeta-bft resume otto",
    "zeta-bft tick otto --say benchmark",
    "zeta-bft check-config",
    "zeta-bft targets",
    "zeta-bft apply",
    "zeta-bft test-page",
    "zeta-bft hold s0 --reason benchmark",
    "curl -sf http://127.0.0.1:9464/metrics",
    "curl -sf AGENT/metrics",
    "curl -sf AGENT/status.json",
];
const RUNS: usize = 7;

const WORKER: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n";
const QUICK: &str = "[policy]\nheartbeat = '250ms'\n[policy.drill]\nenabled = true\n";
/// Kills the services in turn, `$1` times in all. Each waits for the repair of the last.
const KILLS: &str = r#"
for ((n = 0; n < $1; n++)); do
    group=/sys/fs/cgroup/system.slice/s$((n % $2)).service/cgroup.procs
    read -r old <"$group"
    kill -KILL "$old"
    until read -r new 2>/dev/null <"$group" && [ "$new" != "$old" ]; do sleep 0.005; done
done"#;

pub fn measure(stage: &'static Stage, table: &mut Table) -> Result<(), Unavailable> {
    let config = Config::acting().ticking_every("60s").with("[page]\ncommand = ['/bin/true']\n");
    let node = Node::healthy_with(stage, &config)?;
    install_driver(&node)?;
    for n in 0..MOST_SERVICES {
        std::fs::write(node.file(&format!("/etc/systemd/system/s{n}.service")), WORKER)?;
    }
    node.sh(&format!("systemctl daemon-reload && systemctl start $(seq -f s%g 0 {})", MOST_SERVICES - 1)).expect_ok();

    let mut rows = COMMANDS.map(|command| format!("| `{command}` |"));
    let mut header = "| ms |".to_owned();
    let mut repairs = 0;
    for (wanted, ticks) in [(100, 3_000), (crate::trials("ZETA_BFT_REPAIRS", 10_000), 30_000)] {
        write_tick_log(&node, ticks)?;
        configure(&node, MOST_SERVICES, QUICK)?;
        let counts = [wanted - repairs, MOST_SERVICES].map(|count| count.to_string());
        node.exec_within(Duration::from_hours(1), &["bash", "-c", KILLS, "bash", &counts[0], &counts[1]]).expect_ok();
        repairs = wanted;

        for services in [MOST_SERVICES, 1] {
            configure(&node, services, "")?;
            let _ = write!(header, " {services} services, {} repairs, {ticks} ticks |", node.history().len());
            for (row, command) in rows.iter_mut().zip(COMMANDS) {
                let _ = write!(row, " {} |", time_on_node(&node, command));
            }
            node.ask(&["zeta-bft", "release", "s0", "--reason", "benchmark"]);
        }
    }

    println!("{header}\n|---|---|---|---|---|\n{}", rows.join("\n"));
    let peak = node.ask(&["bash", "-c", "exec 2>&1; ulimit -d 16384; zeta-bft doctor >/dev/null; echo $?"]);
    table.plain("Exit code of `doctor` with 16 MiB of data", peak.trim(), "0 or 1");
    Ok(())
}

/// Gives otto this many ticks within the last six days, in segments of 500.
fn write_tick_log(node: &Node, count: u64) -> std::io::Result<()> {
    let dir = "/var/lib/zeta/otto/.local/state/zeta-bft-last-ticks/otto/otto.list";
    let step_ms = 6 * 24 * 3_600_000 / count;
    let first_ms = clock::unix_ms() - count * step_ms;
    let line = |n: u64| {
        let answer = format!("Task {n} is done: the retry loop in src/sync.rs now backs off, and its 14 tests pass. ");
        let tick = serde_json::json!({
            "ended_ms": first_ms + n * step_ms, "duration_ms": 41_000, "reason": "tick_ok", "answer": answer.repeat(3),
            "tool_calls": 6, "failed_tool_calls": 0, "tokens": 48_210, "cache_read_tokens": 30_000, "cost_usd": 0.09,
        });
        format!("\n{tick}")
    };

    node.sh(&format!("rm {dir}/*")).expect_ok();
    for start in (0..count).step_by(500) {
        let segment = node.file(&format!("{dir}/{}.jsonl", first_ms + start * step_ms));
        std::fs::write(segment, (start..start + 500).map(line).collect::<String>())?;
    }
    node.sh(&format!("chown --reference {dir} {dir}/*")).expect_ok();
    Ok(())
}

/// Guards this many services, with these further tables.
fn configure(node: &Node, services: usize, tables: &str) -> std::io::Result<()> {
    let mut text = tables.to_owned();
    for n in 0..services {
        let _ = writeln!(text, "[subjects.s{n}]\nkind = 'unit'\nunit = 's{n}.service'");
    }
    std::fs::write(node.file("/etc/zeta-bft/conf.d/60-services.toml"), text)?;
    node.exec_within(Duration::from_mins(5), &["zeta-bft", "apply", "--force"]).expect_ok();
    node.await_until("every agent", || node.quorum().view["vendors_live"] == 3);
    Ok(())
}

fn time_on_node(node: &Node, command: &str) -> String {
    let targets: serde_json::Value = serde_json::from_str(&node.ask(&["zeta-bft", "targets"])).expect("JSON");
    let agent = targets.as_array().into_iter().flatten().find(|target| target["labels"]["daemon"] == "agent");
    let address = agent.and_then(|agent| agent["targets"][0].as_str()).expect("an agent has an address");

    let command = command.replace("AGENT", &format!("http://{address}"));
    let words: Vec<_> = [DRIVER, "time"].into_iter().chain(command.split(' ')).collect();
    node.exec_within(Duration::from_mins(10), &words).expect_ok().trim().to_owned()
}

/// Runs inside the node. Prints the command's median time in milliseconds.
pub fn time_command(command: &[&str]) {
    let run = |_| {
        // The status page's document is cached for a second.
        std::thread::sleep(Duration::from_millis(if command[0] == "curl" { 1100 } else { 0 }));
        let began = clock::now();
        let status = Command::new(command[0]).args(&command[1..]).stdout(Stdio::null()).status().expect("it runs");
        // `status`, `quorum` and `doctor` exit with 1 after a warning.
        assert!(matches!(status.code(), Some(0 | 1)), "{command:?}: {status}");
        clock::now().saturating_since(began).as_secs_f64() * 1000.0
    };
    println!("{:.0}", median((0..RUNS).map(run)));
}
