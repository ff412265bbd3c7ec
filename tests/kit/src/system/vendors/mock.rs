//! Runs the mock vendor API (`tests/fixtures/vendor/vendor.mjs`) on a node and points the CLIs at it.

use crate::system::lab::{Machine, Unavailable};
use crate::system::node::Node;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;

const SERVER: &str = include_str!("../../../../fixtures/vendor/vendor.mjs");
/// The CLI settings for the mock API. `record.mjs` reads the same file, so the recordings and these tests match.
const SETTINGS: &str = include_str!("../../../../fixtures/vendor/mock-settings.json");
/// The mock API's port. It must match the one in [`SETTINGS`].
const PORT: u16 = 8999;
const MODE_FILE: &str = "/run/vendor-mode";

/// One CLI's credentials, base URL and retry limits.
#[derive(serde::Deserialize)]
struct CliSettings {
    env: BTreeMap<String, String>,
    /// The CLI's configuration files (text or JSON), keyed by path relative to the home directory.
    files: BTreeMap<String, Value>,
}

/// Adds the mock's unit to a machine that has not booted yet.
pub fn install(machine: &Machine<'_>) -> Result<(), Unavailable> {
    machine.prepare("/usr/local/lib/vendor.mjs", SERVER)?;
    let unit = format!("[Service]\nExecStart=/usr/bin/node /usr/local/lib/vendor.mjs {PORT} {MODE_FILE}\n");
    machine.prepare("/etc/systemd/system/vendor.service", &unit)
}

/// Switches the mock API to `mode`, such as `ok` or `quota`, and starts the mock if necessary.
pub fn serve(node: &Node, mode: &str) {
    node.sh(&format!("echo {mode} >{MODE_FILE}.new && mv {MODE_FILE}.new {MODE_FILE}")).expect_ok();
    node.ask(&["systemctl", "start", "vendor.service"]);
    node.await_until("the mock API listens", || !node.ask(&["ss", "-Hltn", &format!("sport = {PORT}")]).is_empty());
}

/// Points a persona's CLI at the mock, from the next start of its unit.
pub fn configure_cli(node: &Node, persona: &str, cli: &str) {
    let all: BTreeMap<String, CliSettings> = serde_json::from_str(SETTINGS).expect("valid mock settings");
    let CliSettings { env, files } = &all[cli];
    let lines: Vec<_> = env.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let env_dir = node.file("/etc/zeta-bft/env");
    fs::create_dir_all(&env_dir).expect("a writable /etc");
    fs::write(env_dir.join(persona), lines.concat()).expect("a writable /etc");
    for (path, content) in files {
        let path = format!("/var/lib/zeta/{persona}/{path}");
        let text = content.as_str().map_or_else(|| content.to_string(), str::to_owned);
        let write = r#"mkdir -p "${1%/*}" && printf %s "$2" >"$1""#;
        node.exec_as(&format!("zeta-{persona}"), &["sh", "-c", write, "sh", &path, &text]).expect_ok();
    }
}
