//! `zeta-bft release`

use super::ask::{Target, operator_client, send_order_and_print};
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::ReleaseRequest;
use zeta_bft_posts::commands::hold;

/// Resume repairs after a hold, or after a subject used up its repair steps or budget.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// The reason, recorded in the journal.
    #[arg(long, default_value = "released by the operator")]
    reason: String,
}

/// Ends the hold on a subject, or on all of them. With `[posts]`, also ends the cool-downs that concern it.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let (subject, plan) = super::names::resolve_hold_target(paths, args.target.into_wire())?;
    let request = ReleaseRequest { subject: subject.clone(), reason: args.reason, sudo_uid: sudo_uid() };
    let code = match hold::persona_without_wrapper(plan.as_ref(), subject.as_deref()) {
        Some(persona) => hold::release_persona(paths, persona)?,
        None => send_order_and_print(paths, async |channel| operator_client(channel).release(request).await)?,
    };
    if code == ExitCode::SUCCESS
        && let Some(plan) = plan
    {
        hold::end_cooldowns(paths, &plan, subject.as_deref());
    }
    Ok(code)
}
