//! Finds mistakes in the configuration files of a running k3s, which reads them only when it starts.

use super::flags::{Flags, config_files, config_path, top_level};
use super::inputs::REGISTRIES;
use super::{Root, unit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use yaml_rust2::parser::{Event, Parser};
use zeta_bft_status::warnings::Warning;

/// Every user can read this, so it holds no value from the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Mistake {
    Invalid { file: String, line: usize },
    UnknownKey { file: String, key: String, on_server: bool },
}

impl Mistake {
    pub(crate) fn warning(&self) -> Warning {
        match self {
            Self::Invalid { file, line } => Warning {
                key: file.clone(),
                text: format!("{file} no longer parses (line {line}), so the next start of k3s is likely to fail")
                    .into(),
                next_step: "Correct the file before k3s restarts or the node reboots.".to_owned(),
                page: true,
                ..Warning::default()
            },
            Self::UnknownKey { file, key, on_server } => Warning {
                key: format!("{file}:{key}"),
                text: format!("k3s ignores the unknown key `{key}` in {file}").into(),
                next_step: "Correct the key and restart k3s, or remove the key.".to_owned(),
                // A worker may share its servers' file, and then skips their keys.
                page: *on_server,
                ..Warning::default()
            },
        }
    }
}

/// Checks the files of the k3s in `unit`, which has logged that it skips the keys in `skipped`. `None` if k3s is not
/// running, or a file cannot be read.
pub(crate) fn mistakes(root: &Path, unit: &str, skipped: &BTreeSet<String>) -> Option<Vec<Mistake>> {
    let root = Root(root);
    let start = root.join(format!("/run/systemd/units/invocation:{unit}")).symlink_metadata().ok()?;
    // Only an edited file can be invalid: k3s has accepted the others, and its parser is more lenient than ours.
    let is_edited = |file: &str| {
        let found = root.join(file).metadata();
        found.is_ok_and(|found| (found.ctime(), found.ctime_nsec()) >= (start.mtime(), start.mtime_nsec()))
    };

    let service = unit::Service::load(root, unit).ok()?;
    let (on_server, arguments) = service.k3s_arguments().unwrap_or_default();
    let config = config_files(root, &config_path(&arguments, &service.environment).ok()?).ok()?;
    let flags = Flags::load(root, &arguments, &service.environment).unwrap_or_default();
    let registries = flags.last("private-registry").unwrap_or(REGISTRIES);

    let mut mistakes = Vec::new();
    for file in config.iter().map(String::as_str).chain([registries]).filter(|file| is_edited(file)) {
        let text = root.read(file).ok()?.unwrap_or_default();
        mistakes.extend(invalid_line(&text).map(|line| Mistake::Invalid { file: file.to_owned(), line }));
    }

    for file in config.iter().filter(|_| !skipped.is_empty()) {
        let entries = top_level(&root.read(file).ok()?.unwrap_or_default()).unwrap_or_default();
        let present = skipped.iter().filter(|key| entries.iter().any(|(name, _)| name.trim_end_matches('+') == *key));
        mistakes.extend(present.map(|key| Mistake::UnknownKey { file: file.clone(), key: key.clone(), on_server }));
    }
    Some(mistakes)
}

/// The first line at which `text` is not YAML, is not a mapping, or gives a mirror's `endpoint` without a list.
fn invalid_line(text: &str) -> Option<usize> {
    // The parser would take a zero byte for the end of the text.
    if let Some((before, _)) = text.split_once('\0') {
        return Some(before.matches('\n').count() + 1);
    }

    // k3s accepts a tab after a colon, and this parser does not.
    let text = text.replace(":\t", ": ");
    let mut parser = Parser::new_from_str(&text);
    let mut depth = 0;
    let mut follows_endpoint = false;

    loop {
        let (event, position) = match parser.next_token() {
            Ok(next) => next,
            Err(error) => return Some(error.marker().line()),
        };
        let needs_collection = std::mem::take(&mut follows_endpoint) || depth == 0;

        match event {
            Event::DocumentEnd | Event::StreamEnd => return None,
            Event::SequenceStart(..) if depth == 0 => return Some(position.line()),
            Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
            Event::MappingEnd | Event::SequenceEnd => depth -= 1,
            Event::Scalar(value, ..) if needs_collection && !matches!(&*value, "" | "~" | "null") => {
                return Some(position.line());
            }
            Event::Scalar(value, ..) => follows_endpoint = depth == 3 && value == "endpoint",
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_invalid_line_is_found() {
        for (text, line) in [
            ("", None),
            ("---\n# only a comment\n", None),
            ("debug:\ttrue\r\ndebug: false\r\n", None),
            ("mirrors:\n  a:\n    endpoint:\n  b:\n    endpoint: [x]\n", None),
            ("mirrors:\n  a:\n    endpoint: x\n", Some(3)),
            ("debug: true\n  token: x\n", Some(2)),
            ("token:x\n", Some(1)),
            ("- debug\n", Some(1)),
            ("debug: true\n\0\0", Some(2)),
        ] {
            assert_eq!(invalid_line(text), line, "{text:?}");
        }
    }
}
