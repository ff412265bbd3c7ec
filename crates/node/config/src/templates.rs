//! The initial configurations. `zeta-bft init` writes one for a real node, and the first `zeta-bft up` writes one for
//! its state directory.

use std::fmt::Write as _;
use zeta_bft_core::protocol::types::{ClusterId, NodeId};

/// The settings of the shipped example, `deploy/node.toml`, without most of its comments.
const NODE_TOML: &str = include_str!("node.toml");

/// Each example persona with its vendor and its preset. The preset's name is also the name of the CLI program.
const PERSONAS: [(&str, &str, &str); 3] =
    [("otto", "anthropic", "claude"), ("lior", "google-gemini", "gemini"), ("vera", "openai", "codex")];

/// The configuration that the first `up` writes. Its three personas run a small shell command, or with `vendor_clis`
/// their vendors' CLIs.
pub fn default_up_toml(vendor_clis: bool) -> String {
    up_toml(|_| vendor_clis)
}

/// Like [`default_up_toml`], but a persona runs its vendor's CLI only if `uses_cli` is true for that CLI's name.
pub fn up_toml(uses_cli: impl Fn(&str) -> bool) -> String {
    let mut text = String::from(
        "# Written by `zeta-bft up`. After editing it, run `zeta-bft apply`.\n\n\
         cluster = \"local\"\nnode = \"local\"\n# act: make repairs. observe: only record them.\n\
         mode = \"act\"\n# f: faulty vendors to tolerate. q: vendors that must agree on a repair.\nf = 1\nq = 2\n",
    );
    for (persona, vendor, harness) in PERSONAS {
        let (command, interval) = if uses_cli(harness) {
            let note = if harness == "gemini" { GEMINI_LOGIN } else { "" };
            (format!("{note}harness = \"{harness}\"\n{OWN_CLI_LADDER}"), "60s")
        } else {
            (r#"command = ["/bin/sh", "-c", "date; cat /proc/loadavg"]"#.to_owned(), "5s")
        };
        write!(text, "\n[personas.{persona}]\nvendor = \"{vendor}\"\n{command}\ntick_interval = \"{interval}\"\n")
            .expect("writing to a text does not fail");
    }
    text.push_str(METRICS);
    text
}

const OWN_CLI_LADDER: &str = "# This CLI and its settings are your own, so they get no `rollback` step.\n\
                              ladder = [{ action = \"restart\" }, { action = \"reset-failed\" }, { action = \"page\" }]";

const GEMINI_LOGIN: &str =
    "# Gemini CLI has not served personal Google logins since 2026-06-18. Set GEMINI_API_KEY, or use the agy preset.\n";

const METRICS: &str = "\n[metrics]\n# Prometheus addresses of the warden, the first agent and the first wrapper; the \
                       others use the following ports.\nwarden = \"127.0.0.1:9464\"\nagents = \"127.0.0.1:9465\"\n\
                       wrappers = \"127.0.0.1:9475\"\n";

/// The configuration that `init` writes. The node starts in observe mode.
pub fn default_node_toml(cluster: &ClusterId, node: &NodeId) -> String {
    NODE_TOML
        .replace("cluster = \"zeta\"", &format!("cluster = \"{cluster}\""))
        .replace("node = \"node\"", &format!("node = \"{node}\""))
}
