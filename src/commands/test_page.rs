//! `zeta-bft test-page`

use super::ask::{PATIENCE, Silence, block_on, json_line, print, replace_controls, response_body, with_timeout};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::{DAY, millis};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::connect_with_keep_alive;
use zeta_bft_net::v1::page_service_client::PageServiceClient;
use zeta_bft_net::v1::{PageResult, TestPageRequest};
use zeta_bft_report::digest::DailyDigest;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

/// Time allowed for the pager to read its secrets. It is added to the longest delivery timeout in `[page]`.
const START_LIMIT: Duration = Duration::from_secs(45);
/// How long to wait for the warden to answer a keep-alive ping. It is longer than usual, because a busy warden may
/// answer late while it starts sending the test page to every destination.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Send a test page to every destination in `[page]`, and show each result.
///
/// The page takes the path of a real one, through the running pager. Undelivered pages are retried at once for each destination
/// that accepts it. On a node, run it as root.
///
/// Exit code: 0 all delivered, 1 a delivery failed or none is configured, 3 the warden could not be asked.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Send the digest of the last 24 hours instead, and print it. The daily one is still sent.
    #[arg(long)]
    digest: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Has the warden send a test page, or the digest, to every destination, and prints the result of each delivery.
pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let settings = zeta_bft_config::load(paths).map_err(super::config_failure)?;
    if let Some(fault) = zeta_bft_config::fallback::find_fault(paths) {
        complain!("warning: {fault}. {}", fault.next_step());
    }

    let page = &settings.page;
    let digest = if args.digest { Some(digest_text(&settings)?) } else { None };
    if !args.json
        && let Some(text) = &digest
    {
        print(&format!("{text}\n\n"))?;
    }

    if args.digest && page.digest_destinations().is_empty() {
        let hint = format!(
            "it goes to ntfy, Slack, Discord and Telegram, or with `webhook_digest` or `command_digest`; see {}",
            manual::page_path("paging.md")
        );
        return Err(Failure::new("no destination takes the digest").hint(hint));
    }
    if args.digest && page.digest_time.is_none() {
        let setting = current_platform().setting_name("`page_digest` at the top of node.toml", "page.digest");
        complain!("warning: no digest is sent daily; set a time in {setting}");
    }
    if page.destinations().is_empty() && page.heartbeat_interval.is_none() {
        let table = format!("[page] in {}", paths.node_toml().display());
        let hint = format!(
            "add a destination under {}; see {}",
            current_platform().setting_name(&table, "page"),
            manual::page_path("paging.md")
        );
        return Err(Failure::new("no page destination is configured").hint(hint));
    }

    let command_limit = page.command.as_ref().map_or(Duration::ZERO, |command| command.limit);
    let limit = command_limit.max(page.http_timeout) + START_LIMIT;
    let results = block_on(async {
        with_timeout(limit, request_test_page(paths, args.digest)).await.map_err(|silence| match &silence {
            Silence::Refused(status) if status.code() == tonic::Code::Unimplemented => {
                Failure::new("the running warden is too old for this test").hint("restart it").code(3)
            }
            _ => silence.into_failure(),
        })
    })?;

    let line = |result: &PageResult| match &result.error {
        None => format!("{}: delivered\n", result.destination),
        Some(error) => format!("{}: failed: {}\n", result.destination, replace_controls(error)),
    };
    let output = if args.json {
        let mut json = serde_json::json!({ "results": results });
        if let Some(text) = digest {
            json["digest"] = text.into();
        }
        json_line(&json)?
    } else {
        results.iter().map(line).collect()
    };
    print(&output)?;

    let delivered = !results.is_empty() && results.iter().all(|result| result.delivered);
    Ok(if delivered { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn digest_text(settings: &Settings) -> Result<String, Failure> {
    let from_ms = clock::unix_ms().saturating_sub(millis(DAY));
    block_on(async { Ok(DailyDigest::collect(settings, from_ms, PATIENCE).await.render(|_| true)) })
}

async fn request_test_page(paths: &Paths, is_digest: bool) -> Result<Vec<PageResult>, Silence> {
    let mut client =
        PageServiceClient::new(connect_with_keep_alive(&paths.operator_socket(), KEEP_ALIVE).await?.channel);
    let request = TestPageRequest {};
    let response = if is_digest { client.test_digest(request).await } else { client.test(request).await };
    Ok(response_body(response)?.results)
}
