//! Measures whether the daemons of a node grow with the number of repairs and pages.

use crate::table::Table;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

/// Each daemon's anonymous memory in KiB, by unit.
pub type Sizes = BTreeMap<String, i64>;

const WORKER: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n";
const TABLES: &str = "[policy]\nheartbeat = '250ms'\n[page]\ncommand = ['/bin/true']\n";
/// Kills the worker `$1` times. Pages about one subject are rate-limited, so a test page follows each repair.
const REPAIRS: &str = r#"
for _ in $(seq "$1"); do
    systemctl kill --signal=KILL worker.service
    sleep 0.6
    until systemctl is-active --quiet worker.service; do sleep 0.1; done
    zeta-bft test-page
    until zeta-bft quorum worker --json | grep -q '"state": *"healthy"'; do sleep 0.1; done
done"#;
const PARTS: usize = 10;

pub fn measure(stage: &'static Stage, table: &mut Table) -> Result<(), Unavailable> {
    let repairs = crate::trials("ZETA_BFT_REPAIRS", 1000);
    let config = Config::drilling().ticking_every("60s").service("worker", WORKER, "").with(TABLES);
    let node = Node::healthy_with(stage, &config)?;

    let mut samples = Vec::new();
    for _ in 0..PARTS {
        let script = ["sh", "-ec", REPAIRS, "sh", &(repairs / PARTS).to_string()];
        node.exec_within(Duration::from_hours(1), &script).expect_ok();

        let now = sizes(&node);
        println!("KiB after {} repairs: {now:?}", node.starts("worker.service") - 1);
        samples.push(now);
    }

    let what = format!("Growth in the second half of {repairs} repairs");
    table.plain(&what, &growth(&samples[PARTS / 2 - 1], &samples[PARTS - 1]), "");
    Ok(())
}

pub fn growth(before: &Sizes, after: &Sizes) -> String {
    let grown = after.iter().filter_map(|(unit, kib)| Some(format!("{unit} {:+} KiB", kib - before.get(unit)?)));
    grown.collect::<Vec<_>>().join(", ")
}

pub fn sizes(node: &Node) -> Sizes {
    let kib = |pid: u32| {
        let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        rollup.lines().find_map(|line| line.strip_prefix("Anonymous:")?.trim().strip_suffix(" kB")?.parse().ok())
    };
    daemons(node).into_iter().filter_map(|(unit, pid)| Some((unit, kib(pid)?))).collect()
}

/// The host's pid of each of zeta-bft's running services.
pub fn daemons(node: &Node) -> BTreeMap<String, u32> {
    let main_process = |(name, group): (String, PathBuf)| {
        let unit = name.rsplit('/').next().filter(|unit| unit.starts_with("zeta-"))?;
        let processes = fs::read_to_string(group.join("cgroup.procs")).ok()?;
        Some((unit.to_owned(), processes.lines().next()?.parse().ok()?))
    };
    control_groups(node).into_iter().filter_map(main_process).collect()
}

/// Each control group's path in the node's hierarchy, and the host's path to it.
pub fn control_groups(node: &Node) -> Vec<(String, PathBuf)> {
    let root = node.file("/sys/fs/cgroup");
    let mut pending = vec![root.clone()];
    let mut groups = Vec::new();

    while let Some(group) = pending.pop() {
        let entries = fs::read_dir(&group).into_iter().flatten().flatten();
        pending.extend(entries.map(|entry| entry.path()).filter(|path| path.is_dir()));
        groups.push((group.strip_prefix(&root).expect("it is below the root").display().to_string(), group));
    }
    groups
}
