//! Implements the commands for guard posts, the services that schedule ticks: `zeta-bft posts`, `hold` and `release`.

pub mod hold;
pub mod memory;

use crate::{diagnoses, status, view};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::output::{json_line, print};
use zeta_bft_cli::terminal::Terminal;
use zeta_bft_host::paths::Paths;

/// Prints the board of the `count` guard posts. The exit code is 1 if they are understaffed.
pub fn show(paths: &Paths, count: u32, json: bool) -> Result<ExitCode, Failure> {
    let mut board = status::read_board(paths, count).ok_or_else(|| {
        let hint = "start them with `zeta-bft up`, or see `systemctl status 'zeta-guard-post-*'`";
        Failure::new("no guard post is running").hint(hint).code(3)
    })?;
    diagnoses::fill_missing_diagnoses(paths, &mut board);

    print(&if json { json_line(&board)? } else { view::render_board(&board, Terminal::stdout()) })?;
    Ok(ExitCode::from(u8::from(board.summary.is_understaffed())))
}
