//! Sends pages under `zeta-bft up` by running `zeta-bft page` as a child process. An installed node uses a systemd unit
//! instead.

use super::pid1::{CommandOutcome, UnitSupervisor};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use zeta_bft_host::output_tail::OutputTail;
use zeta_bft_paging::notice::Notice;

/// A fallback timeout for `zeta-bft page`, like that of the systemd page unit. Normally `zeta-bft page` enforces the
/// configured limit itself.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(65 * 60);

/// Delivers a page or resolved notice by running `zeta-bft page`, then kills any processes that it left behind. If
/// delivery fails, that command prints the reason.
pub(super) async fn deliver(supervisor: &UnitSupervisor, dir: &Path, notice: &Notice) -> Result<(), String> {
    let mut command = Command::new(supervisor.program());
    command.arg("--dir").arg(dir).args(["page", "0", "--notice", &notice.to_json()]);
    let (reader, writer) = std::io::pipe().map_err(|error| format!("cannot create a pipe: {error}"))?;
    let output = OutputTail::collect(reader).map_err(|error| format!("cannot read a pipe: {error}"))?;

    let started = supervisor.start_command(&command, writer.into(), Stdio::inherit());
    let outcome = started.map_err(|error| error.to_string())?.wait(DELIVERY_TIMEOUT).await;
    if let Err(error) = supervisor.kill_orphans().await {
        tracing::error!(error = %error, "cannot kill the page command's remaining processes");
    }

    let printed = output.finish().await;
    let generic_reason = match outcome {
        CommandOutcome::Succeeded => return Ok(()),
        CommandOutcome::Failed { how } => format!("`zeta-bft page` failed: {how}"),
        CommandOutcome::TimedOut | CommandOutcome::Interrupted => {
            "`zeta-bft page` was stopped before it finished".to_owned()
        }
    };
    Err(if printed.trim().is_empty() { generic_reason } else { printed.trim().to_owned() })
}
