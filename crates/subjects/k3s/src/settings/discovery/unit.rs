//! Reads `ExecStart=` and the environment of a service from its unit file and drop-ins (systemd.unit(5),
//! systemd.exec(5)).
//!
//! The collector cannot ask systemd for these, because its sandbox hides D-Bus. With D-Bus access, a root process could
//! control the host.

use super::{DiscoveryError, FileSystemRoot};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The unit search path, highest priority first.
const UNIT_DIRECTORIES: [&str; 8] = [
    "/run/systemd/transient",
    "/run/systemd/generator.early",
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// A service's command and environment. Not `Debug`, because the environment holds the cluster token.
pub(super) struct ServiceDefinition {
    exec_start: String,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) working_directory: PathBuf,
    /// The paths of the unit file, its drop-ins and its environment files.
    pub(super) files: Vec<String>,
}

/// How a service calls k3s. Not `Debug`, because an argument may be the cluster token.
#[derive(Default)]
pub(super) struct K3sCommand {
    /// True for `k3s server`, false for `k3s agent`.
    pub(super) is_server: bool,
    pub(super) arguments: Vec<String>,
}

impl ServiceDefinition {
    /// Reads the unit file of `unit`, its drop-ins and its environment files.
    pub(super) fn load(root: FileSystemRoot<'_>, unit: &str) -> Result<Self, DiscoveryError> {
        let (files, texts): (Vec<String>, Vec<String>) = read_unit_files(root, unit)?.into_iter().unzip();
        let mut service =
            Self { exec_start: String::new(), environment: BTreeMap::new(), working_directory: "/".into(), files };
        let mut environment_files = Vec::new();

        let stem = unit.strip_suffix(".service").unwrap_or(unit);
        let host = root.read_text("/proc/sys/kernel/hostname").ok().flatten().unwrap_or_default();
        for (key, value) in texts.iter().flat_map(|text| parse_service_section(text)) {
            let value = value.replace("%N", stem).replace("%n", unit).replace("%p", stem).replace("%H", host.trim());
            match key.as_str() {
                "ExecStart" => service.exec_start = value,
                "WorkingDirectory" => service.working_directory = value.trim_start_matches('-').into(),
                "Environment" if value.is_empty() => service.environment.clear(),
                "Environment" => {
                    service.environment.extend(split_words(&value).iter().filter_map(|word| parse_assignment(word)))
                }
                "EnvironmentFile" if value.is_empty() => environment_files.clear(),
                "EnvironmentFile" => environment_files.push(value),
                _ => {}
            }
        }

        for file in environment_files {
            let file = file.trim_start_matches('-');
            service.files.push(file.to_owned());
            let text = root.read_text(file)?.unwrap_or_default();
            let variables = logical_lines(&text).into_iter().filter_map(|line| parse_assignment(&line));
            service.environment.extend(variables.map(|(name, value)| {
                let quoted = value.starts_with(['"', '\'']);
                (name, if quoted { split_words(&value).join(" ") } else { value })
            }));
        }
        Ok(service)
    }

    /// Finds k3s's command in `ExecStart=`, also inside `env` and `sh -c`. `None` if the service does not run k3s.
    pub(super) fn k3s_command(&self) -> Option<K3sCommand> {
        let find = |command: Vec<String>| {
            let program = command.iter().position(|word| is_k3s_program(word))?;
            let arguments = command[program + 1..].to_vec();
            let role = arguments.iter().find(|word| matches!(word.as_str(), "server" | "agent"))?;
            let is_server = role == "server";
            Some(K3sCommand { is_server, arguments })
        };

        let command = self.expand_command(&self.exec_start);
        // The word after an option such as `-c` or `-ec` is a shell script.
        let script = command.iter().skip_while(|word| !(word.starts_with('-') && word.ends_with('c'))).nth(1).cloned();
        find(command).or_else(|| find(self.expand_command(&script?)))
    }

    /// The words of `ExecStart=`.
    pub(super) fn command(&self) -> Vec<String> {
        self.expand_command(&self.exec_start)
    }

    /// The k3s program in `ExecStart=`. If the command does not name k3s, returns its first word, such as a wrapper
    /// script.
    pub(super) fn program(&self) -> Option<String> {
        let command = self.expand_command(&self.exec_start);
        let k3s = command.iter().find(|word| is_k3s_program(word) && !word.contains([' ', '=']));
        let program = k3s.or(command.first())?;
        Some(program.trim_start_matches(['-', '@', '+', '!', ':']).to_owned())
    }

    /// Splits `command` into words and expands variables as systemd does: `$NAME` becomes any number of words, and
    /// `${NAME}` is replaced within a word.
    fn expand_command(&self, command: &str) -> Vec<String> {
        let value = |name: &str| self.environment.get(name).map_or("", String::as_str);
        let expand = |word: String| match word.strip_prefix('$') {
            Some(name) if !name.starts_with('{') => split_words(value(name)),
            _ => {
                let mut parts = word.split("${");
                let start = parts.next().unwrap_or_default().to_owned();
                let replaced = parts.filter_map(|part| part.split_once('}'));
                vec![replaced.fold(start, |text, (name, rest)| text + value(name) + rest)]
            }
        };
        split_words(command).into_iter().flat_map(expand).collect()
    }
}

fn is_k3s_program(word: &str) -> bool {
    word.rsplit('/').next().is_some_and(|name| name.starts_with("k3s"))
}

/// The path and text of the unit file, then of its drop-ins in the order of their names.
fn read_unit_files(root: FileSystemRoot<'_>, unit: &str) -> Result<Vec<(String, String)>, DiscoveryError> {
    let read = |path: String| root.read_text(&path).map(|text| text.map(|text| (path.clone(), text)));
    let mut main = None;
    let mut drop_ins = BTreeMap::new();
    for directory in UNIT_DIRECTORIES {
        if main.is_none() {
            main = read(format!("{directory}/{unit}"))?;
        }
        let directory = format!("{directory}/{unit}.d");
        for name in root.list_files(&directory)?.into_iter().filter(|name| name.ends_with(".conf")) {
            let path = format!("{directory}/{name}");
            drop_ins.entry(name).or_insert(path);
        }
    }

    let Some(main) = main.filter(|(_, text)| !text.is_empty()) else {
        return Err(DiscoveryError::NoUnit(unit.to_owned()));
    };
    let mut texts = vec![main];
    for path in drop_ins.into_values() {
        texts.extend(read(path)?);
    }
    Ok(texts)
}

/// The `KEY=VALUE` assignments in the `[Service]` section of a unit file, in order.
fn parse_service_section(text: &str) -> Vec<(String, String)> {
    let mut assignments = Vec::new();
    let mut is_in_section = false;
    for line in logical_lines(text) {
        if line.starts_with('[') {
            is_in_section = line == "[Service]";
        }
        if is_in_section {
            assignments.extend(parse_assignment(&line));
        }
    }
    assignments
}

/// Splits `text` into lines and drops comments. A line that ends in a backslash is joined to the next.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        let current = lines.last_mut().expect("the list starts with one line");
        current.push_str(line.strip_suffix('\\').unwrap_or(line));
        if line.ends_with('\\') {
            current.push(' ');
        } else {
            lines.push(String::new());
        }
    }
    lines
}

fn parse_assignment(text: &str) -> Option<(String, String)> {
    text.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
}

/// Splits at whitespace outside quotes, and removes quotes and backslashes.
fn split_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => word.get_or_insert_default().extend(chars.next()),
            c if quote == Some(c) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            c if c.is_whitespace() && quote.is_none() => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}
