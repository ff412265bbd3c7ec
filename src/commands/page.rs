//! `zeta-bft page`

mod standby;
mod warden;

use std::process::ExitCode;
use zeta_bft_backend::page::{read_page_bytes, write_failure};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::Paths;
use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::digest::ATTEMPT_LIMIT;
use zeta_bft_paging::notice::{DeliveryError, Notice};
use zeta_bft_paging::send;
use zeta_bft_paging::settings::PageSettings;
use zeta_bft_report::digest::DailyDigest;
use zeta_bft_report::page as page_text;
use zeta_bft_settings::platform::current_platform;

/// The instance of the page unit that `zeta-bft-warden-check.timer` starts.
const WARDEN_INSTANCE: &str = "warden";

/// Deliver one page as configured in `[page]` (started by `zeta-bft-page@.service`).
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of the queued page (the instance name of the unit), or `warden` to page if the warden stays down.
    #[arg(value_parser = parse_page_number)]
    number: String,
    /// The notice itself, from `up`. The reason for a failure goes to standard output.
    #[arg(long, hide = true, value_name = "JSON")]
    notice: Option<String>,
}

fn parse_page_number(text: &str) -> Result<String, String> {
    let is_number = (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number || text == WARDEN_INSTANCE {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 32 digits, or `warden`".into())
    }
}

/// Delivers one queued page, and leaves the reason for a failure where the warden reads it. The instance `warden`
/// checks the warden instead.
pub fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    if args.number == WARDEN_INSTANCE {
        return warden::run(paths);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let delivered = runtime.block_on(load_and_deliver(paths, args));
    // Do not wait for background tasks, because a DNS lookup that timed out may still be running.
    runtime.shutdown_background();
    match delivered {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(failure) if args.notice.is_some() => {
            say!("{}", failure.to_line());
            Ok(ExitCode::FAILURE)
        }
        Err(failure) => {
            // Save the failure for the warden to read. If saving fails, the warden refers the operator to this unit's
            // log.
            let _ = write_failure(paths, &args.number, &failure.to_line());
            Err(Failure::new(failure.reason))
        }
    }
}

async fn load_and_deliver(paths: &Paths, args: &Args) -> Result<(), DeliveryError> {
    // Do not report the parser's error: it could quote a line with a secret URL.
    let loaded = zeta_bft_config::load(paths);
    let settings = loaded.map_err(|_| "cannot load the configuration; run `zeta-bft check-config`")?;
    deliver(&settings, read_notice(paths, args, &settings.page)?).await
}

/// Reads the notice from the command line under `up`, and otherwise from the file that the warden has left.
fn read_notice(paths: &Paths, args: &Args, settings: &PageSettings) -> Result<Notice, String> {
    if let Some(json) = &args.notice {
        return serde_json::from_str(json).map_err(|error| format!("invalid notice: {error}"));
    }
    if settings.destinations().is_empty() && settings.heartbeat_interval.is_none() {
        return Err(format!(
            "no page destination is configured; add {}",
            current_platform().setting_name("a [page] table to node.toml", "page")
        ));
    }

    let file = paths.page(&args.number);
    let unreadable = |error: std::io::Error| format!("cannot read page {}: {error}", file.display());
    let bytes = read_page_bytes(&file).map_err(unreadable)?;
    serde_json::from_slice(&bytes).map_err(|error| unreadable(error.into()))
}

/// Writes the text of `notice`, unless it is a heartbeat, and sends the notice to its destination.
async fn deliver(node: &Settings, mut notice: Notice) -> Result<(), DeliveryError> {
    if notice.is_digest() {
        return match tokio::time::timeout(ATTEMPT_LIMIT, deliver_digest(node, notice)).await {
            Ok(result) => result,
            Err(_) => Err(format!("not delivered within {} s", ATTEMPT_LIMIT.as_secs()).into()),
        };
    }

    if notice.destination == Destination::Heartbeat {
        return send_notice(node, &notice).await;
    }

    notice.diagnosis = notice.diagnosis.as_deref().map(page_text::mask_joined_fields);
    let text = match notice.ended_ms {
        Some(ended_ms) => page_text::resolved_text(&notice, ended_ms, page_text::removal_reason(&notice, node)),
        None if notice.is_bare_update() => page_text::headline(&notice).as_str().into(),
        None => page_text::complete_page(&node.paths, &notice, super::ask::PATIENCE).await,
    };
    send_notice(node, &notice.with_final_text(node.node.as_str(), text)).await
}

/// Collects the daily digest, shortens it to what the notice's destination accepts, and sends it.
async fn deliver_digest(node: &Settings, notice: Notice) -> Result<(), DeliveryError> {
    let digest = DailyDigest::collect(node, notice.started_ms, super::ask::PATIENCE).await;
    let text = digest.render(|text| send::digest_fits(notice.destination, text));
    send_notice(node, &Notice { text, ..notice }).await
}

async fn send_notice(node: &Settings, notice: &Notice) -> Result<(), DeliveryError> {
    let origin = send::PageOrigin { cluster: node.cluster.as_str(), node: node.node.as_str() };
    send::deliver(&node.paths, &node.page, origin, notice).await
}
