//! `zeta-bft runbooks`

mod list;
mod order;

use super::ask::{Silence, ask_view, block_on};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::QuorumView;

/// List the runbooks and which of them apply now, or run or undo one.
///
/// A runbook is a repair with a precondition and an undo, for a fault that a restart does not fix.
///
/// Exit code: 0 success, 1 the order was refused, expired or failed, 3 the warden is unreachable.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Print the list as one JSON object.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<RunbooksCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum RunbooksCommand {
    /// Run a runbook if its precondition holds, and wait until its command has ended.
    ///
    /// The warden then verifies the step, and undoes it if the subject does not recover.
    Run(order::Args),
    /// Undo a runbook, and wait until its undo command has ended.
    ///
    /// The runbook then does not start by itself until you run it again.
    Undo(order::Args),
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    if args.json && args.command.is_some() {
        return Err(Failure::new("--json is only for the list")
            .hint("`zeta-bft history --json` has the results")
            .code(2));
    }
    block_on(async {
        // Check that the warden answers before reading its status file, because a stopped warden leaves a stale file
        // behind.
        let view = ask_view(paths).await.map_err(Silence::into_failure)?;
        let node =
            WardenSnapshot { paths, view, status: zeta_bft_published::runbooks::read(paths).unwrap_or_default() };
        match &args.command {
            None => list::print(&node, args.json),
            Some(RunbooksCommand::Run(order)) => order::run_order(&node, order, OrderAction::Run).await,
            Some(RunbooksCommand::Undo(order)) => order::run_order(&node, order, OrderAction::Undo).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

/// What the operator orders to be done with a runbook.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OrderAction {
    Run,
    Undo,
}

/// The warden's state when the command began.
struct WardenSnapshot<'a> {
    paths: &'a Paths,
    view: QuorumView,
    status: RunbookOverview,
}
