//! Reads files in `deploy/`, and runs the tools that check them.

use std::path::PathBuf;
use std::process::{Command, Output};

pub fn deploy(path: &str) -> PathBuf {
    testkit::repository().join("deploy").join(path)
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(deploy(path)).unwrap_or_else(|error| panic!("deploy/{path}: {error}"))
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub fn run(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Whether all tools are installed. A missing tool prints a note, or fails the test with `CI=true`.
pub fn are_installed(tools: &[&str]) -> bool {
    let missing = tools.iter().find(|tool| Command::new(tool).arg("--version").output().is_err());
    if let Some(tool) = missing {
        testkit::skip(&format!("{tool} is not installed"));
    }
    missing.is_none()
}
