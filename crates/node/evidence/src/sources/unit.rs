//! A unit's state, limits and sandbox, as systemd reports them.

use crate::document::SourceLines;
use crate::limit::{self, SOURCE_LIMIT};
use zeta_bft_host::tools::{self, systemctl};

const STATE: &str =
    "LoadState,ActiveState,SubState,Result,NRestarts,ExecMainStatus,ActiveEnterTimestamp,NeedDaemonReload";
const USAGE: &str = "MemoryCurrent,MemoryHigh,MemoryMax,TasksCurrent,TasksMax,CPUQuotaPerSecUSec";
const LIMITS: &str = "LimitNOFILESoft,LimitFSIZE,LimitAS,TimeoutStartUSec,RuntimeMaxUSec,WatchdogUSec";
const START: &str = "Type,Restart,User,UID,WorkingDirectory,Requires,BindsTo";
const SANDBOX: &str = "ProtectSystem,ProtectHome,PrivateTmp,PrivateNetwork,ReadOnlyPaths,ReadWritePaths,\
                       InaccessiblePaths,IPAddressDeny,RestrictAddressFamilies,MemoryDenyWriteExecute";
/// The values of a property that is not in use.
const UNSET: [&str; 5] = ["", "no", "infinity", "[not set]", "~"];
const MAX_FAILED: usize = 6;

/// Lists the unit's properties that are in use, and the node's failed units. For a persona, the properties of its start
/// and sandbox are left out.
pub(crate) async fn read(unit: &str, is_persona: bool) -> SourceLines {
    let groups: &[&str] = if is_persona { &[STATE, USAGE, LIMITS] } else { &[STATE, USAGE, LIMITS, START, SANDBOX] };
    let show = async { systemctl::show(&[unit], &groups.join(","), SOURCE_LIMIT).await };
    let (properties, failed) = tokio::join!(show, failed_units_line());
    let properties = properties.map_err(|error| format!("systemctl {error}"))?;

    let find = |name: &str| {
        let value = properties.get(name).filter(|value| !UNSET.contains(value))?;
        Some(format!("{name}={value}"))
    };
    let lines = groups.iter().map(|group| group.split(',').filter_map(find).collect::<Vec<_>>().join(", "));
    Ok(lines.filter(|line| !line.is_empty()).chain(failed).collect())
}

async fn failed_units_line() -> Option<String> {
    let arguments = ["list-units", "--failed", "--plain", "--no-legend", "--full"];
    let lines =
        tools::capture_lines(tools::command("systemctl").args(arguments), limit::tool_limits(MAX_FAILED)).await.ok()?;
    let names: Vec<_> = lines.iter().filter_map(|line| line.split_whitespace().next()).collect();
    if names.is_empty() {
        return None;
    }
    Some(format!("failed units on this node: {}", names.join(", ")))
}
