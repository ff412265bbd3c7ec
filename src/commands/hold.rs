//! `zeta-bft hold`

use super::ask::{Target, operator, send_order};
use crate::commands::error::Failure;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::HoldRequest;
use zeta_bft_posts::commands::hold::{self, HeldTicks};

/// Pause repairs of a subject, for example during maintenance.
///
/// The subject keeps running and its health is still shown. End the hold with `zeta-bft release`.
///
/// With [posts], holding a persona also ends its running tick and starts no other, on any vendor.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// End the hold after this time, such as `2h` or `30m`. Default: hold until released.
    #[arg(long = "for", value_name = "TIME", value_parser = zeta_bft_settings::duration::parse)]
    duration: Option<Duration>,
    /// The reason, recorded in the journal and shown by `quorum`.
    #[arg(long)]
    reason: String,
}

pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    // Round up, so that a hold is never shorter than requested.
    let for_seconds = args.duration.map(|d| d.as_secs().saturating_add(u64::from(d.subsec_nanos() > 0)));
    if for_seconds == Some(0) {
        return Err(Failure::new("--for must be longer than 0 s").hint("omit --for to hold until released").code(2));
    }
    let (subject, plan) = super::names::hold_target(paths, args.target.into_wire())?;
    let request = HoldRequest { subject, for_seconds, reason: args.reason };
    let ticks = plan.as_ref().and_then(|plan| HeldTicks::of(plan, request.subject.as_deref()));
    let code = match hold::without_member(plan.as_ref(), request.subject.as_deref()) {
        Some(persona) => hold::place(paths, persona, for_seconds, &request.reason)?,
        None => {
            let code = send_order(paths, async |channel| operator(channel).hold(request).await)?;
            if let Some(ticks) = &ticks {
                say!("{}", ticks.note());
            }
            code
        }
    };
    if let Some(ticks) = ticks {
        ticks.wait_until_stopped(paths, args.duration);
    }
    Ok(code)
}
