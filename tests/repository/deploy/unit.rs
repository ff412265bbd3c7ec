//! A minimal parser for unit files.

use crate::shipped::{deploy, read};

pub struct Unit {
    pub name: String,
    /// Each setting of the unit file, as section, key and value.
    pub lines: Vec<(String, String, String)>,
}

impl Unit {
    pub fn read(name: &str) -> Self {
        let mut section = String::new();
        let mut lines = Vec::new();
        let text = read(&format!("systemd/{name}")).replace("\\\n", " ");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(begun) = line.strip_prefix('[') {
                section = begun.trim_end_matches(']').to_owned();
            } else {
                let (key, value) = line.split_once('=').unwrap_or_else(|| panic!("{name}: what is `{line}`?"));
                lines.push((section.clone(), key.to_owned(), value.to_owned()));
            }
        }
        Self { name: name.to_owned(), lines }
    }

    /// All shipped units, sorted by name.
    pub fn all() -> Vec<Self> {
        let entries = std::fs::read_dir(deploy("systemd")).unwrap().map(Result::unwrap);
        let names = entries.filter(|entry| entry.path().is_file()).map(|file| file.file_name());
        let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names.iter().map(|name| Self::read(name)).collect()
    }

    pub fn services() -> Vec<Self> {
        Self::all().into_iter().filter(|unit| unit.name.ends_with(".service")).collect()
    }

    /// All values of a key, in order, joined by a space.
    pub fn value(&self, key: &str) -> Option<String> {
        let values: Vec<_> = self.lines.iter().filter(|(_, k, _)| k == key).map(|(_, _, v)| v.as_str()).collect();
        (!values.is_empty()).then(|| values.join(" "))
    }

    /// Asserts that `OOMScoreAdjust=` is -900 or lower, so that the OOM killer prefers other processes.
    pub fn assert_oom_protected(&self) {
        let adjust = self.value("OOMScoreAdjust").and_then(|adjust| adjust.parse::<i32>().ok());
        assert!(adjust.is_some_and(|adjust| adjust <= -900), "{}: {adjust:?}", self.name);
    }

    /// Asserts that the key's values, joined by spaces, equal `value`.
    pub fn is(&self, key: &str, value: &str) {
        assert_eq!(self.value(key).as_deref(), Some(value), "{}: {key}=", self.name);
    }
}
