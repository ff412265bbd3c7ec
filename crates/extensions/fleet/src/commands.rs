//! `zeta-bft fleet` and its subcommands. They talk to etcd directly, so they work while the local daemons are down.

pub mod changes;
pub mod join;
pub mod orders;
pub mod setup;

use crate::connection::{FleetConnection, etcd_failure};
use crate::etcd::PROBE_LIMIT;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::view::{FleetView, table};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::output::{json_line, print, print_if_open};
use zeta_bft_cli::terminal::Terminal;

/// How often `--watch` rereads the fleet's state.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// How often to poll etcd while waiting for the nodes to confirm a hold or a change.
const CONFIRM_PAUSE: Duration = Duration::from_millis(500);

/// Prints the fleet's state, once or, with `watch`, until the reader closes the output.
pub async fn show(paths: &FleetPaths, settings: FleetSettings, json: bool, watch: bool) -> Result<ExitCode, Failure> {
    let mut fleet = FleetConnection { probe_limit: PROBE_LIMIT, ..FleetConnection::open(paths, settings)? };
    let render = |view: &FleetView| if json { json_line(view) } else { Ok(table::render(view, Terminal::stdout())) };

    let mut view = FleetView::read(&mut fleet).await.map_err(etcd_failure)?;
    if !watch {
        print(&render(&view)?)?;
        return Ok(ExitCode::from(view.exit_code()));
    }

    // On a terminal, redraw the screen every time. Elsewhere, print only when the state has changed.
    let clear = if json { "" } else { Terminal::stdout().clear_screen_sequence() };
    let mut shown = None;
    loop {
        let summary = Some(view.without_ages());
        let should_print = summary != shown || !clear.is_empty();
        if should_print && !print_if_open(&format!("{clear}{}", render(&view)?))? {
            return Ok(ExitCode::SUCCESS);
        }
        shown = summary;

        // Retry until etcd answers. Taking `shown` reports an outage only once, and reprints the state after it.
        view = loop {
            tokio::time::sleep(WATCH_PAUSE).await;
            fleet.refresh(paths)?;
            match FleetView::read(&mut fleet).await {
                Ok(view) => break view,
                Err(error) if shown.take().is_some() => complain!("etcd is unreachable, trying again: {error}"),
                Err(_) => {}
            }
        };
    }
}
