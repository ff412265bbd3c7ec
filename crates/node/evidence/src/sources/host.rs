//! Versions, memory, load and the clock.

use super::files::{self, format_size};
use crate::document::SourceLines;
use crate::limit;
use std::path::Path;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::tools;
use zeta_bft_settings::duration::human_duration;

/// Kernel limits that a Kubernetes node often reaches.
const KERNEL_LIMITS: [&str; 4] = [
    "fs/inotify/max_user_instances",
    "fs/inotify/max_user_watches",
    "net/netfilter/nf_conntrack_count",
    "net/netfilter/nf_conntrack_max",
];

pub(crate) fn read_versions(root: &Path) -> SourceLines {
    let kernel = files::read_trimmed(root.join("proc/sys/kernel/osrelease"))?;
    let release = files::read_trimmed(root.join("etc/os-release")).unwrap_or_default();
    let system = value_after(&release, "PRETTY_NAME=").unwrap_or("unknown system").trim_matches('"');
    let controllers = match files::read_trimmed(root.join("sys/fs/cgroup/cgroup.controllers")) {
        Ok(names) => format!("cgroup v2 controllers: [{names}]"),
        Err(_) => "no cgroup v2".to_owned(),
    };

    Ok(vec![
        format!("{system}, kernel {kernel} on {}, zeta-bft {}", std::env::consts::ARCH, env!("CARGO_PKG_VERSION")),
        controllers,
    ])
}

pub(crate) fn read_memory_and_load(root: &Path) -> SourceLines {
    let read = |name: &str| files::read_trimmed(root.join("proc").join(name));
    let meminfo = read("meminfo")?;
    let amount = |key: &str| {
        let kibibytes = value_after(&meminfo, key).and_then(|text| text.trim_end_matches(" kB").parse::<u64>().ok());
        kibibytes.map_or_else(|| "?".to_owned(), |count| format_size(count.saturating_mul(1024)))
    };
    let mut lines = vec![
        format!("memory: {} available of {}", amount("MemAvailable:"), amount("MemTotal:")),
        format!("swap: {} free of {}", amount("SwapFree:"), amount("SwapTotal:")),
    ];

    let vmstat = read("vmstat").unwrap_or_default();
    lines.extend(value_after(&vmstat, "oom_kill ").map(|count| format!("OOM kills since boot: {count}")));
    let cpus = read("stat").unwrap_or_default().matches("\ncpu").count();
    lines.extend(read("loadavg").map(|load| format!("loadavg on {cpus} CPUs: {load}")));

    for resource in ["cpu", "memory", "io"] {
        let pressure = read(&format!("pressure/{resource}")).unwrap_or_default();
        let stalled = pressure.split(' ').find_map(|word| word.strip_prefix("avg60="));
        lines.extend(stalled.map(|percent| format!("{resource} pressure in the last minute: {percent}%")));
    }
    for name in KERNEL_LIMITS {
        lines.extend(read(&format!("sys/{name}")).map(|value| format!("{}={value}", name.replace('/', "."))));
    }
    Ok(lines)
}

/// Describes the current time and the uptime and, under systemd, the time zone and whether the clock is synchronised.
pub(crate) async fn read_clock(on_systemd: bool) -> Vec<String> {
    let uptime = human_duration(clock::now().saturating_since(Timestamp::ZERO));
    let mut lines = vec![format!("now {}, booted {uptime} ago", rfc3339_s(clock::since_unix_epoch().as_secs()))];

    if on_systemd {
        let arguments = ["show", "--property=NTPSynchronized", "--property=Timezone"];
        let status =
            tools::capture_lines(tools::command("timedatectl").args(arguments), limit::tool_limits(arguments.len()))
                .await;
        lines.push(match status {
            Ok(properties) => properties.join(", "),
            Err(why) => format!("cannot be read: timedatectl {why}"),
        });
    }
    lines
}

/// The rest of the first line that starts with `key`.
pub(super) fn value_after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(key)).map(str::trim)
}
