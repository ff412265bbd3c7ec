//! `zeta-bft hold`

use super::ask::{Target, ask_view, block_on, operator_client, replace_controls, send_order_and_print};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::markers::HoldOwner;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::HoldRequest;
use zeta_bft_posts::commands::hold::{self, HeldTicks};
use zeta_bft_settings::duration;

/// Suspend repairs of a subject, for example during maintenance.
///
/// The subject keeps running and its health is shown, but it does not page. End the hold with `zeta-bft release`.
///
/// With `[posts]`, holding a persona also ends its running tick and starts no other, on any vendor.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// End the hold after this time, such as `2h` or `30m`. Default: hold until released.
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse_argument)]
    duration: Option<Duration>,
    /// The reason, recorded in the journal and shown by `quorum`.
    #[arg(long)]
    reason: String,
}

/// Places the hold and says when it ends. For a persona at a guard post, also waits until its running tick has stopped.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let length = args.duration;
    // Round up, so that a hold is never shorter than requested.
    let for_seconds = length.map(|d| d.as_secs().saturating_add(u64::from(d.subsec_nanos() > 0)));
    if for_seconds == Some(0) {
        return Err(Failure::new("--for must be longer than 0 s").hint("omit --for to hold until released").code(2));
    }

    let (subject, plan) = super::names::resolve_hold_target(paths, args.target.into_wire())?;
    let release = format!("zeta-bft release {}", subject.as_deref().unwrap_or("--all"));
    let request = HoldRequest { subject: subject.clone(), for_seconds, reason: args.reason, sudo_uid: sudo_uid() };
    let ticks = plan.as_ref().and_then(|plan| HeldTicks::for_subject(plan, request.subject.as_deref()));
    let code = match hold::persona_without_wrapper(plan.as_ref(), request.subject.as_deref()) {
        Some(persona) => hold::hold_persona(paths, persona, for_seconds, &request.reason)?,
        None => {
            let code = send_order_and_print(paths, async |channel| operator_client(channel).hold(request).await)?;
            print_hold_end(paths, subject.as_deref(), &release);
            if let Some(ticks) = &ticks {
                say!("{}", ticks.notice_text());
            } else if let Some(name) = subject.as_deref().filter(|name| is_persona(paths, name)) {
                say!("Its ticks go on. To stop them, run `zeta-bft pause {name}`.");
            }
            code
        }
    };

    if let Some(ticks) = ticks {
        ticks.wait_until_stopped(paths, length);
    }
    Ok(code)
}

fn is_persona(paths: &Paths, name: &str) -> bool {
    zeta_bft_config::load(paths).is_ok_and(|settings| settings.personas.keys().any(|persona| persona.as_str() == name))
}

/// Prints when the hold ends. It asks the warden, because an earlier, longer hold may have stayed in place of the new
/// one.
fn print_hold_end(paths: &Paths, subject: Option<&str>, release_command: &str) {
    let Ok(Some(view)) = block_on(async { Ok(ask_view(paths).await.ok()) }) else { return };
    let mut holds = view.holds.into_iter();
    let Some(hold) =
        holds.find(|hold| hold.subject.as_deref() == subject && HoldOwner::decode(hold.uid) != HoldOwner::Fleet)
    else {
        return;
    };

    match hold.until {
        Some(until) => say!("The hold ends at {}.", replace_controls(&until)),
        None => say!("The hold lasts until you run `{release_command}`."),
    }
}
