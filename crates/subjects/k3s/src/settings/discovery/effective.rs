//! Reads all of a service's settings, for the evidence document. They hold secrets, so the types here are not `Debug`.

use super::flags::{config_files, config_path};
use super::inputs::{REGISTRIES_FILE, list_start_inputs};
use super::unit::ServiceDefinition;
use super::yaml::{self, InvalidLine, YamlValue};
use super::{DiscoveryError, FileSystemRoot};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// One flag, configuration key or environment variable of a service.
pub struct ServiceSetting {
    pub name: String,
    /// Lowest priority first.
    pub values: Vec<String>,
}

/// Everything that configures a service.
#[derive(Default)]
pub struct EffectiveSettings {
    pub program: Option<String>,
    /// The command line's flags and, for k3s, the keys of `config.yaml` and its drop-ins.
    pub settings: Vec<ServiceSetting>,
    pub environment: Vec<ServiceSetting>,
    /// Every `key: value` line of k3s's YAML files, even if it is overridden or the file is invalid. Only for masking.
    pub raw_pairs: Vec<ServiceSetting>,
    /// The program and the files that configure it. Some may not exist.
    pub files: Vec<PathBuf>,
    pub errors: Vec<DiscoveryError>,
}

/// Reads the flags, environment and configuration files of `unit`. After an error, it records the error and reads on.
/// `k3s_data_dir` is the data directory if `unit` runs k3s.
pub fn read_effective_settings(root: &Path, unit: &str, k3s_data_dir: Option<&Path>) -> EffectiveSettings {
    let service = match ServiceDefinition::load(FileSystemRoot(root), unit) {
        Ok(service) => service,
        Err(error) => return EffectiveSettings { errors: vec![error], ..EffectiveSettings::default() },
    };

    let mut effective = EffectiveSettings { program: service.program(), ..EffectiveSettings::default() };
    let mut settings = BTreeMap::new();
    let arguments = if k3s_data_dir.is_some()
        && let Some(command) = service.k3s_command()
    {
        command.arguments
    } else {
        service.command()
    };

    if let Some(data) = k3s_data_dir {
        let files =
            config_path(&arguments, &service.environment).and_then(|path| config_files(FileSystemRoot(root), &path));
        for path in effective.or_record_error(files) {
            let text = effective.read_yaml_and_record_pairs(FileSystemRoot(root), &path);
            let invalid = |InvalidLine(line)| DiscoveryError::Yaml { path: path.into(), line };
            merge_yaml_entries(&mut settings, effective.or_record_error(yaml::parse(&text).map_err(invalid)));
        }
        effective.read_yaml_and_record_pairs(FileSystemRoot(root), REGISTRIES_FILE);
        if let Some(start_inputs) = list_start_inputs(root, unit, data) {
            effective.files.extend(start_inputs.programs);
            effective.files.extend(start_inputs.files);
        }
    } else {
        let named_paths =
            arguments.iter().filter_map(|word| word.rsplit('=').next()).filter(|word| word.starts_with('/'));
        effective.files.extend(named_paths.chain(service.files.iter().map(String::as_str)).map(PathBuf::from));
    }

    for (name, value) in parse_long_flags(&arguments, k3s_data_dir.is_some()) {
        settings.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    effective.settings.extend(settings.into_iter().map(|(name, values)| ServiceSetting { name, values }));
    effective
        .environment
        .extend(service.environment.into_iter().map(|(name, value)| ServiceSetting { name, values: vec![value] }));
    effective
}

impl EffectiveSettings {
    /// Returns the value of `result`. If it is an error, adds that to `errors` and returns the default value.
    fn or_record_error<T: Default>(&mut self, result: Result<T, DiscoveryError>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => {
                self.errors.push(error);
                T::default()
            }
        }
    }

    /// Returns the text of a YAML file, and adds each of its `key: value` lines to `raw_pairs`.
    fn read_yaml_and_record_pairs(&mut self, root: FileSystemRoot<'_>, path: &str) -> String {
        let text = self.or_record_error(root.read_yaml_text(path));
        for (name, value) in text.lines().filter_map(|line| line.split_once([':', '='])) {
            let value = value.split(" #").next().unwrap_or_default().trim().trim_matches(['"', '\'']);
            self.raw_pairs.push(ServiceSetting { name: name.trim().to_owned(), values: vec![value.to_owned()] });
        }
        text
    }
}

/// Adds one file's `entries` to `settings`. Each replaces its key's values, or appends to them if the key ends in `+`.
fn merge_yaml_entries(settings: &mut BTreeMap<String, Vec<String>>, entries: Vec<(String, YamlValue)>) {
    for (key, value) in entries {
        let kept = settings.entry(key.trim_end_matches('+').to_owned()).or_default();
        if !key.ends_with('+') {
            kept.clear();
        }
        kept.extend(value.into_scalars());
    }
}

/// The long flags and their values. Short ones are left out, because their value can follow without a separator.
fn parse_long_flags(arguments: &[String], is_k3s: bool) -> Vec<(&str, &str)> {
    let mut flags = Vec::new();
    let mut words = arguments.iter().map(String::as_str).peekable();
    while let Some(word) = words.next() {
        let word = match word {
            "-t" if is_k3s => "--token",
            "-l" if is_k3s => "--log",
            other => other,
        };
        let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) else { continue };
        flags.push(match flag.split_once('=') {
            Some(name_and_value) => name_and_value,
            None => (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or_default()),
        });
    }
    flags
}
