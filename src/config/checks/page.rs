//! Checks `[page]`.

use super::command;
use crate::config::ConfigError;
use crate::config::inputs::{At, Inputs};
use crate::config::page::{Address, Destination, PageSettings, SECRET, Url};
use crate::config::settings::CommandSettings;
use std::path::PathBuf;
use std::time::Duration;

const HTTP_LIMIT: Duration = Duration::from_secs(10);

pub(super) fn from_inputs(inputs: &Inputs) -> Result<PageSettings, ConfigError> {
    macro_rules! last {
        ($field:ident) => {
            inputs.last(|file| file.page.as_ref()?.get_ref().$field.as_ref())
        };
    }
    let Some(table) = inputs.last(|file| file.page.as_ref()) else { return Ok(PageSettings::default()) };
    // As released, a later `command` does not inherit an earlier file's `limit`.
    let command_file = last!(command).and_then(|argv| inputs.file_index(&argv.place));
    let written = last!(limit).filter(|limit| inputs.file_index(&limit.place) >= command_file);
    let (has_limit, limit) = (written.is_some(), command::limit(written)?);
    let argv = last!(command).map(|argv| command::of_root(&argv)).transpose()?;
    let command_resolved = match last!(command_resolved) {
        Some(at) if argv.is_none() => return Err(at.place.complain("`command_resolved` needs a `command`").into()),
        written => written.is_some_and(|at| *at.value),
    };
    let ca = match last!(ca) {
        Some(at) if !at.value.starts_with('/') => {
            return Err(at.place.complain("`ca` must be the absolute path of a PEM file").into());
        }
        written => written.map(|at| PathBuf::from(at.value)),
    };
    let settings = PageSettings {
        alertmanager: last!(alertmanager).map(|at| address(Destination::Alertmanager, &at)).transpose()?,
        webhook: last!(webhook).map(|at| address(Destination::Webhook, &at)).transpose()?,
        ca,
        http_limit: if has_limit { limit } else { HTTP_LIMIT },
        command: argv.map(|argv| CommandSettings { argv, limit }),
        command_resolved,
    };
    if settings.destinations().is_empty() {
        return Err(table.place.complain("[page] needs `alertmanager`, `webhook` or `command`").into());
    }
    Ok(settings)
}

/// The error does not quote the line, because errors are logged and a URL can be a secret.
fn address(destination: Destination, written: &At<'_, String>) -> Result<Address, ConfigError> {
    let problem = match Url::parse(written.value) {
        _ if written.value == SECRET => return Ok(Address::Secret),
        Ok(url) if url.login.is_none() => return Ok(Address::Public(url)),
        Ok(_) => format!(
            "contains a login, and every user can read this file: write {destination} = \"{SECRET}\" and put the URL in \
             keys/page-{destination}-url"
        ),
        Err(problem) => problem.to_owned(),
    };
    let source = &written.place.source;
    let line = source.text.bytes().take(written.place.span.start).filter(|byte| *byte == b'\n').count() + 1;
    Err(ConfigError::Whole {
        file: format!("{}:{line}", source.name),
        message: format!("the `{destination}` URL {problem}"),
    })
}
