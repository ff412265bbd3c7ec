//! How a CLI logs in, and where it keeps its login.

use serde_json::Value;

#[derive(Debug)]
pub struct Login {
    /// The arguments that log in on a node without a browser. `None` if the CLI needs a key.
    pub start: Option<&'static [&'static str]>,
    /// The arguments that print the state of the login.
    pub status: Option<&'static [&'static str]>,
    /// The files in its own directory with its login or its environment variables. They are watched for changes.
    pub files: &'static [&'static str],
    /// Whether it also loads `.env` from the working directory and the home.
    pub reads_dot_env: bool,
    /// A lock in its own directory that can block an OAuth refresh, although the error does not name it.
    pub lock: Option<&'static str>,
    pub end: Option<LoginEnd>,
}

/// How to tell when a stored login ends.
#[derive(Debug)]
pub struct LoginEnd {
    /// Reads the time from one of the login's files, in Unix milliseconds.
    pub at_ms: fn(&Value) -> Option<u64>,
    /// The variables with which the CLI does not use its stored login, in the environment or under `env` in its settings.
    pub overriding_variables: &'static [&'static str],
    /// The key in its settings that has the same effect.
    pub overriding_setting: &'static str,
    /// What the operator can do, besides logging in again.
    pub advice: &'static str,
}
