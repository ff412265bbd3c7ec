//! Checks `[page]`.

use super::CommandSettings;
use super::fragment::PageFragment;
use super::{DestinationAddress, PageSettings, SECRET};
use crate::destination::{Destination, MAX_ALERTMANAGERS};
use crate::url::Url;
use jiff::civil::Time;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_settings::merged::{ConfigError, Located, MergedTable, duration_in_range};
use zeta_bft_settings::toml_source::{SourceError, SourceLocation};

const COMMAND_LIMIT: Duration = Duration::from_secs(60);
const HTTP_LIMIT: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
const DIGEST_TIME: Time = Time::constant(8, 0, 0, 0);

/// Checks the merged `[page]` table, and builds its settings. `header` is the position of the table, and `severities`
/// is the value of `page_severities`.
pub fn from_table(
    table: &MergedTable<&PageFragment>,
    header: &SourceLocation,
    severities: bool,
) -> Result<PageSettings, ConfigError> {
    // A file that sets the page `command` also discards any timeout (`limit`) from earlier files.
    let command_file = table.get(|page| &page.command).and_then(|argv| table.file_index(&argv.location));
    let written_limit = table.get(|page| &page.limit).filter(|limit| table.file_index(&limit.location) >= command_file);
    let has_limit = written_limit.is_some();
    let limit = duration_in_range(written_limit, COMMAND_LIMIT, Duration::from_millis(10)..=Duration::from_hours(1))?;

    let argv = table.get(|page| &page.command).map(|argv| argv.to_absolute_argv()).transpose()?;
    let read_flag = |key: Option<Located<'_, bool>>, name: &str, needs: &str, is_met: bool| match key {
        Some(key) if *key.value && !is_met => key.refuse(format!("`{name}` needs a `{needs}`")),
        written => Ok(written.is_some_and(|key| *key.value)),
    };
    let has_command = argv.is_some();
    let command_resolved =
        read_flag(table.get(|page| &page.command_resolved), "command_resolved", "command", has_command)?;
    let command_digest = read_flag(table.get(|page| &page.command_digest), "command_digest", "command", has_command)?;
    let ca = match table.get(|page| &page.ca) {
        Some(key) if !key.value.starts_with('/') => return key.refuse("`ca` must be the absolute path of a PEM file"),
        written => written.map(|key| PathBuf::from(key.value)),
    };

    let addresses = parse_addresses(table)?;
    let has_webhook = addresses.contains_key(&Destination::Webhook);
    let webhook_digest = read_flag(table.get(|page| &page.webhook_digest), "webhook_digest", "webhook", has_webhook)?;
    let has_heartbeat = addresses.contains_key(&Destination::Heartbeat);
    let interval_key = || table.get(|page| &page.heartbeat_interval);
    let interval =
        duration_in_range(interval_key(), HEARTBEAT_INTERVAL, Duration::from_secs(1)..=Duration::from_hours(24))?;
    if !has_heartbeat
        && interval != HEARTBEAT_INTERVAL
        && let Some(key) = interval_key()
    {
        return key.refuse("`heartbeat_interval` needs a `heartbeat`");
    }
    if addresses.is_empty() && argv.is_none() {
        return header.refuse(format!("[page] needs a destination: {}", destination_keys()));
    }

    Ok(PageSettings {
        addresses,
        heartbeat_interval: has_heartbeat.then_some(interval),
        ca,
        http_timeout: if has_limit { limit } else { HTTP_LIMIT },
        command: argv.map(|argv| CommandSettings { argv, limit }),
        runs_command_when_resolved: command_resolved,
        has_severities: severities,
        digest_time: None,
        sends_digest_to_webhook: webhook_digest,
        sends_digest_to_command: command_digest,
    })
}

/// Parses the value of `page_digest`. `None` turns the digest off.
pub fn parse_digest_time(written: Option<Located<'_, String>>) -> Result<Option<Time>, ConfigError> {
    let Some(written) = written else { return Ok(Some(DIGEST_TIME)) };
    if written.value == "off" {
        return Ok(None);
    }

    let parsed = Time::strptime("%H:%M", written.value).map(Some);
    parsed.or_else(|_| written.refuse("`page_digest` must be a local time from \"00:00\" to \"23:59\", or \"off\""))
}

/// Lists the keys that configure a destination, for an error message: "`a`, `b` or `c`".
fn destination_keys() -> String {
    let mut keys: Vec<_> = Destination::all().map(|destination| format!("`{}`", destination.config_key())).collect();
    keys.dedup();

    let last = keys.pop().unwrap_or_default();
    format!("{} or {last}", keys.join(", "))
}

fn parse_addresses(
    table: &MergedTable<&PageFragment>,
) -> Result<BTreeMap<Destination, DestinationAddress>, ConfigError> {
    let mut addresses = match table.get(|page| &page.alertmanager) {
        Some(key) => parse_alertmanagers(key.value.as_slice(), &key.location)?,
        None => BTreeMap::new(),
    };

    for destination in Destination::all() {
        let address = match table.last_value(|page| page.url(destination)) {
            None => continue,
            Some(key) if key.value == SECRET => DestinationAddress::Secret { line: 0, lines: 1 },
            Some(key) => parse_public_address(destination, key.value, &key.location)?,
        };
        addresses.insert(destination, address);
    }
    Ok(addresses)
}

/// Parses the `alertmanager` list. The nth `"secret"` entry stands for the URL on the nth line of the secret file. The
/// number of secret URLs comes from this list, because the warden cannot read that file.
fn parse_alertmanagers(
    urls: &[String],
    place: &SourceLocation,
) -> Result<BTreeMap<Destination, DestinationAddress>, ConfigError> {
    if urls.is_empty() || urls.len() > MAX_ALERTMANAGERS.into() {
        return Err(error_without_excerpt(place, format!("`alertmanager` must list 1 to {MAX_ALERTMANAGERS} URLs")));
    }

    let count_secrets = |urls: &[String]| urls.iter().filter(|url| *url == SECRET).count();
    let mut by_destination = BTreeMap::new();
    for (position, url) in (0_u8..).zip(urls) {
        let destination = Destination::Alertmanager(position);
        let address = if url == SECRET {
            DestinationAddress::Secret {
                line: count_secrets(&urls[..usize::from(position)]),
                lines: count_secrets(urls),
            }
        } else {
            parse_public_address(destination, url, place)?
        };
        by_destination.insert(destination, address);
    }
    Ok(by_destination)
}

/// Parses a URL that is written in the configuration, which every user can read. Refuses one that holds a credential.
fn parse_public_address(
    destination: Destination,
    text: &str,
    place: &SourceLocation,
) -> Result<DestinationAddress, ConfigError> {
    let key = destination.config_key();
    let problem = match Url::parse(text) {
        Ok(url) if url.login.is_none() && !destination.has_secret_url() => return Ok(DestinationAddress::Public(url)),
        Ok(url) => format!(
            "contains a {}, and every user can read this file: write {key} = \"{SECRET}\" and put the URL in \
             keys/page-{key}-url",
            if url.login.is_some() { "login" } else { "token" }
        ),
        Err(problem) => problem.to_owned(),
    };
    Err(error_without_excerpt(place, format!("the `{destination}` URL {problem}")))
}

/// Builds an error with the file and line number but no excerpt, because errors are logged and the line may contain a
/// secret URL.
fn error_without_excerpt(place: &SourceLocation, message: String) -> ConfigError {
    let SourceError { file, line, .. } = place.error("");
    ConfigError::Whole { file: format!("{file}:{line}"), message }
}
