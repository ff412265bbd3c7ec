//! Reads all of a service's settings, for the evidence document. The result holds secrets, so its types are not `Debug`.

use super::flags::{config_files, config_path};
use super::inputs::{REGISTRIES, inputs};
use super::unit::Service;
use super::yaml::{self, InvalidLine, Value};
use super::{DiscoveryError, Root};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub struct Setting {
    pub name: String,
    /// Lowest priority first.
    pub values: Vec<String>,
}

#[derive(Default)]
pub struct Effective {
    pub program: Option<String>,
    /// The command line's flags and, for k3s, the keys of `config.yaml` and its drop-ins.
    pub settings: Vec<Setting>,
    pub environment: Vec<Setting>,
    /// Every `key: value` line of k3s's YAML files, even if it is overridden or the file is invalid. Only for masking.
    pub raw_pairs: Vec<Setting>,
    /// The program and the files that configure it. Some may not exist.
    pub files: Vec<PathBuf>,
    pub errors: Vec<DiscoveryError>,
}

/// Reads as much as it can. `k3s_data` is the data directory if `unit` runs k3s.
pub fn read(root: &Path, unit: &str, k3s_data: Option<&Path>) -> Effective {
    let service = match Service::load(Root(root), unit) {
        Ok(service) => service,
        Err(error) => return Effective { errors: vec![error], ..Effective::default() },
    };
    let mut found = Effective { program: service.program(), ..Effective::default() };
    let mut settings = BTreeMap::new();
    let k3s_arguments = k3s_data.and_then(|_| service.k3s_arguments());
    let arguments = k3s_arguments.map_or_else(|| service.command(), |(_, arguments)| arguments);

    if let Some(data) = k3s_data {
        let files = config_path(&arguments, &service.environment).and_then(|path| config_files(Root(root), &path));
        for path in found.or_note(files) {
            let text = found.read_yaml(Root(root), &path);
            let invalid = |InvalidLine(line)| DiscoveryError::Yaml { path: path.into(), line };
            merge(&mut settings, found.or_note(yaml::parse(&text).map_err(invalid)));
        }
        found.read_yaml(Root(root), REGISTRIES);
        found.files.extend(inputs(root, unit, data).into_iter().flat_map(|it| [it.programs, it.files]).flatten());
    } else {
        let named = arguments.iter().filter_map(|word| word.rsplit('=').next()).filter(|word| word.starts_with('/'));
        found.files.extend(named.chain(service.files.iter().map(String::as_str)).map(PathBuf::from));
    }

    for (name, value) in flags(&arguments, k3s_data.is_some()) {
        settings.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    found.settings.extend(settings.into_iter().map(|(name, values)| Setting { name, values }));
    found
        .environment
        .extend(service.environment.into_iter().map(|(name, value)| Setting { name, values: vec![value] }));
    found
}

impl Effective {
    fn or_note<T: Default>(&mut self, result: Result<T, DiscoveryError>) -> T {
        result.map_err(|error| self.errors.push(error)).unwrap_or_default()
    }

    fn read_yaml(&mut self, root: Root<'_>, path: &str) -> String {
        let text = self.or_note(root.yaml_text(path));
        for (name, value) in text.lines().filter_map(|line| line.split_once([':', '='])) {
            let value = value.split(" #").next().unwrap_or_default().trim().trim_matches(['"', '\'']);
            self.raw_pairs.push(Setting { name: name.trim().to_owned(), values: vec![value.to_owned()] });
        }
        text
    }
}

/// A later file replaces a key's values, or appends to them if the key ends in `+`.
fn merge(settings: &mut BTreeMap<String, Vec<String>>, entries: Vec<(String, Value)>) {
    for (key, value) in entries {
        let kept = settings.entry(key.trim_end_matches('+').to_owned()).or_default();
        if !key.ends_with('+') {
            kept.clear();
        }
        kept.extend(value.into_scalars());
    }
}

/// The long flags and their values. Short ones are left out, because their value can follow without a separator.
fn flags(arguments: &[String], is_k3s: bool) -> Vec<(&str, &str)> {
    let mut flags = Vec::new();
    let mut words = arguments.iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        let word = match word {
            "-t" if is_k3s => "--token",
            "-l" if is_k3s => "--log",
            other => other,
        };
        let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) else { continue };
        let with_next_word = || (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or_default());
        flags.push(flag.split_once('=').unwrap_or_else(with_next_word));
    }
    flags
}
