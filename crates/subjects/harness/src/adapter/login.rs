//! How a CLI logs in, and where it keeps its login.

use serde_json::Value;

#[derive(Debug)]
pub struct LoginSpec {
    /// The arguments that log in on a node without a browser. `None` if the CLI needs a key.
    pub start_args: Option<&'static [&'static str]>,
    /// The arguments that print the state of the login.
    pub status_args: Option<&'static [&'static str]>,
    /// The files in its own directory with its login or its environment variables. They are watched for changes.
    pub files: &'static [&'static str],
    /// Whether it also loads `.env` from the working directory and the home.
    pub reads_dot_env: bool,
    /// A lock in its own directory that can block an OAuth refresh, although the error does not name it.
    pub refresh_lock: Option<&'static str>,
    pub expiry: Option<LoginExpiry>,
}

/// How to find out when a stored login expires.
#[derive(Debug)]
pub struct LoginExpiry {
    /// Reads the time from one of the login's files, in Unix milliseconds.
    pub read_expiry_ms: fn(&Value) -> Option<u64>,
    /// The CLI ignores its stored login if one of these variables is set in the environment, or under `env` in its
    /// settings.
    pub overriding_variables: &'static [&'static str],
    /// The key in its settings that has the same effect.
    pub overriding_setting: &'static str,
    /// What the operator can do, besides logging in again.
    pub advice: &'static str,
}
