//! `zeta-bft readmit`

use super::ask::{operator_client, send_order_and_print};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::ReadmitRequest;

/// Let a quarantined persona vote again.
///
/// A persona is quarantined when its agent signs two conflicting statements. Find the cause before you readmit it.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The quarantined persona.
    #[arg(value_name = "PERSONA")]
    persona: String,
    /// The reason, recorded in the journal.
    #[arg(long, default_value = "readmitted by the operator")]
    reason: String,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let persona = super::names::resolve_persona(paths, &args.persona)?;
    let request = ReadmitRequest { persona: persona.to_string(), reason: args.reason, sudo_uid: sudo_uid() };
    send_order_and_print(paths, async |channel| operator_client(channel).readmit(request).await)
}
