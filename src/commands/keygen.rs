//! `zeta-bft keygen`

use super::ask::print;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::keys;

/// Generate an Ed25519 key.
///
/// Writes the private key as PKCS#8 PEM, mode 0600, and prints the public key in hexadecimal.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// File for the private key. An existing file is never overwritten.
    file: PathBuf,
}

pub fn run(_paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let key = keys::generate();
    keys::save(&args.file, &key)?;
    print(&format!("{}\n", key.public()))?;
    Ok(ExitCode::SUCCESS)
}
