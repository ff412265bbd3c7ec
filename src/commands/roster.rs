//! `zeta-bft roster`

use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config as config;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_setup::succession::{SuccessionError, sign_next};

/// Manage the roster: the signed list of personas and keys that may vote.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: RosterCommand,
}

#[derive(Debug, clap::Subcommand)]
enum RosterCommand {
    /// Sign a new roster from the personas, f and q in node.toml and the current key files.
    ///
    /// The previous roster is kept as roster.EPOCH.
    Sign(SignArgs),
}

#[derive(Debug, clap::Args)]
struct SignArgs {
    /// The operator's private key [default: keys/operator.pem in the configuration directory].
    #[arg(long, value_name = "FILE")]
    operator_key: Option<PathBuf>,
    /// Accept a different operator key, because the previous one is lost.
    #[arg(long)]
    new_operator: bool,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    // Every daemon's user must be able to read the roster, whatever the shell's umask.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let RosterCommand::Sign(args) = args.command;
    let settings = config::load(paths).map_err(super::config_failure)?;
    let _lock = zeta_bft_change::lock_for_change(paths)?;

    let file = args.operator_key.unwrap_or_else(|| paths.operator_key());
    let operator = keys::load(&file).map_err(|error| match error {
        KeyFileError::Missing { .. } => Failure::new(error).hint(
            "pass it with `--operator-key FILE`. If it is lost, run `zeta-bft rotate-key operator --new-key FILE`",
        ),
        _ => Failure::new(error),
    })?;

    let succession = sign_next(&settings, &operator, args.new_operator).map_err(with_hint)?;
    for difference in succession.differences() {
        say!("{difference}");
    }
    say!("kept roster {} as {}", succession.before.epoch(), succession.kept.display());
    say!("wrote roster {} to {}", succession.after.epoch(), paths.roster().display());
    say!("\nnext: run `zeta-bft apply` to restart the warden and the agents with this roster");
    Ok(ExitCode::SUCCESS)
}

fn with_hint(error: SuccessionError) -> Failure {
    let hint = match &error {
        SuccessionError::NotTheOperator { .. } => {
            "pass the right key with `--operator-key FILE`. If it is lost, add `--new-operator`".to_owned()
        }
        SuccessionError::Key(KeyFileError::Missing { path }) => {
            format!("create it with `zeta-bft keygen {}`", path.display())
        }
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}
