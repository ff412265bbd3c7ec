//! `zeta-bft ack`

use super::ask::{block_on, call_warden_as_operator, replace_controls};
use super::names::NameResolver;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::AckRequest;
use zeta_bft_net::v1::page_service_client::PageServiceClient;
use zeta_bft_paging::pager::ack::MAX_SECONDS;
use zeta_bft_settings::duration;

/// The longest NAME, in bytes.
const MAX_NAME: usize = 1024;

/// Stop the reminders of a page that is open now.
///
/// Repairs go on. News, a higher severity, a new outage and the resolved notice are still sent, and each ends the acknowledgement.
/// Alertmanager and PagerDuty are not affected.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// What the page names: a subject, a unit, a path, or its cause. Default: all open pages.
    #[arg(value_parser = parse_name)]
    name: Option<String>,
    /// End the acknowledgement after this time, such as `2h` or `30m`. At most 30 days.
    #[arg(long = "for", value_name = "TIME", default_value = "12h", value_parser = parse_seconds)]
    seconds: u64,
    /// The reason, shown by `status`.
    #[arg(long)]
    reason: Option<String>,
    /// End the acknowledgement now.
    #[arg(long, conflicts_with_all = ["seconds", "reason"])]
    undo: bool,
}

fn parse_name(text: &str) -> Result<String, String> {
    if (1..=MAX_NAME).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err(format!("expected 1 to {MAX_NAME} bytes"))
    }
}

fn parse_seconds(text: &str) -> Result<u64, String> {
    let length = duration::parse_argument(text).map_err(|error| error.to_string())?;
    if !(Duration::from_secs(1)..=Duration::from_secs(MAX_SECONDS)).contains(&length) {
        return Err("expected 1 s to 30 days".to_owned());
    }
    Ok(length.as_secs())
}

pub(super) fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let names = args.name.map(|typed| candidate_names(paths, &typed)).unwrap_or_default();
    let request =
        AckRequest { names, for_seconds: args.seconds, reason: args.reason, undo: args.undo, sudo_uid: sudo_uid() };
    let order = async |channel| PageServiceClient::new(channel).ack(request).await;
    let response =
        block_on(async { call_warden_as_operator(paths, order).await.map_err(|error| error.into_failure().code(1)) })?;

    match response.until_ms {
        Some(until_ms) => say!("Acknowledged until {}:", rfc3339_s(until_ms / 1000)),
        None => say!("No longer acknowledged:"),
    }
    for headline in &response.headlines {
        say!("  {}", replace_controls(headline));
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists the names that `typed` may stand for: a subject, or else a cause, a path or a unit.
fn candidate_names(paths: &Paths, typed: &str) -> Vec<String> {
    if let Ok(subject) = NameResolver::for_subjects(zeta_bft_config::load(paths).ok().as_ref()).resolve(typed, 1) {
        return vec![subject];
    }
    vec![typed.to_owned(), typed.trim_end_matches('/').to_owned(), format!("{typed}.service")]
}
