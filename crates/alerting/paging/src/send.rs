//! Sends a notice (a page, or the news that one is resolved) to its destination. Only the pager runs this.
//!
//! Errors reach logs and `zeta-bft status`, so they never contain a token, a URL's path, a secret URL's host or a
//! response body.

mod client;
pub mod command;
mod secret;
mod services;
#[cfg(test)]
pub(crate) mod tests;

pub use secret::Secrets;
pub use services::{PageOrigin, alertmanager_body, fits_whole, pagerduty_event};

use crate::destination::Destination;
use crate::notice::{DeliveryError, Notice};
use crate::settings::{DestinationAddress, PageSettings};
use crate::url::Url;
use secret::SecretFile;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::paths::Paths;

/// Makes one attempt at delivering `notice`.
pub async fn deliver(
    paths: &Paths,
    settings: &PageSettings,
    secrets: &Secrets,
    origin: PageOrigin<'_>,
    notice: &Notice,
) -> Result<(), DeliveryError> {
    let missing = || format!("[page] has no `{}`", notice.destination);
    match notice.destination {
        to if notice.is_digest() && !settings.digest_destinations().contains(&to) => Err("it takes no digest".into()),
        // Skip a "resolved" notice if the operator has turned `command_resolved` off since it was queued.
        Destination::Program if notice.ended_ms.is_some() && !settings.runs_command_when_resolved => Ok(()),
        Destination::Program => {
            let token = secrets.bytes(&SecretFile::new(paths, Destination::Program, "token"))?;
            command::run(paths, settings.command.as_ref().ok_or_else(missing)?, token, origin, notice).await
        }
        other => {
            let address = settings.addresses.get(&other).ok_or_else(missing)?;
            deliver_over_http(paths, settings, secrets, origin, address, notice).await
        }
    }
}

/// Reads the destination's secret URL and token, if it has any, and sends `notice` within the HTTP time limit. An error
/// names a secret URL only by its file.
async fn deliver_over_http(
    paths: &Paths,
    settings: &PageSettings,
    secrets: &Secrets,
    origin: PageOrigin<'_>,
    address: &DestinationAddress,
    notice: &Notice,
) -> Result<(), DeliveryError> {
    let token_file = SecretFile::new(paths, notice.destination, "token");
    let (url, shown_url) = read_url(paths, secrets, notice.destination, address)?;

    let token = if notice.destination.takes_token() { secrets.lines(&token_file, 1)?.pop() } else { None };
    let request =
        services::build_request(origin, notice, url, token).map_err(|problem| format!("{shown_url} {problem}"))?;

    let timed_out = || format!("no response within {}", humantime::format_duration(settings.http_timeout)).into();
    let sent = tokio::time::timeout(settings.http_timeout, client::send(request, settings.ca.as_deref())).await;
    let sent = sent.unwrap_or_else(|_| Err(timed_out()));
    sent.map_err(|failure| DeliveryError { reason: format!("{shown_url}: {}", failure.reason), ..failure })
}

/// A destination's URL, and how an error may name it.
fn read_url(
    paths: &Paths,
    secrets: &Secrets,
    destination: Destination,
    address: &DestinationAddress,
) -> Result<(Url, String), DeliveryError> {
    match address {
        DestinationAddress::Public(url) => Ok((url.clone(), format!("{url:?}"))),
        DestinationAddress::Secret { line, lines } => {
            let file = SecretFile::new(paths, destination, "url");
            let shown_url = format!("the URL in {}", file.source.display());
            let urls = secrets.lines(&file, *lines)?;
            let text = urls.get(*line).ok_or_else(|| format!("{} is missing or empty", file.source.display()))?;
            Ok((Url::parse(text).map_err(|problem| format!("{shown_url} {problem}"))?, shown_url))
        }
    }
}

/// A digest of the URL of each page destination whose URL is known. A login in it does not count.
pub fn address_digests(paths: &Paths, settings: &PageSettings, secrets: &Secrets) -> Vec<(Destination, u64)> {
    let digest = |destination: Destination| {
        let (url, _) = read_url(paths, secrets, destination, settings.addresses.get(&destination)?).ok()?;
        let Digest(bytes) = Digest::sha256(format!("{}{}{}", url.authority, url.path, url.query).as_bytes());
        Some((destination, u64::from_be_bytes(*bytes.first_chunk()?)))
    };
    settings.destinations().into_iter().filter_map(digest).collect()
}
