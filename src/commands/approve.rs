//! `zeta-bft approve`

use super::ask::{operator_client, send_order_and_print};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::EpisodeId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::ApproveRequest;

/// Approve a repair step that is waiting for the operator.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The episode number shown by `quorum` and `explain`, such as `3.17`.
    #[arg(value_name = "EPISODE")]
    episode: EpisodeId,
    /// The reason, recorded in the journal.
    #[arg(long, default_value = "approved by the operator")]
    reason: String,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let request = ApproveRequest { episode: args.episode.to_string(), reason: args.reason, sudo_uid: sudo_uid() };
    send_order_and_print(paths, async |channel| operator_client(channel).approve(request).await)
}
