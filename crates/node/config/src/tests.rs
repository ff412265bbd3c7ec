//! Shared fixtures for the configuration tests.

mod complaints;
mod defaults;
mod diagnosis;
mod files;
mod k3s;
mod limits;
mod never;
mod node_watch;
mod page;
mod patterns;
mod persona_steps;
mod policy;
mod posts;
mod presets;
mod probes;
mod reference;
mod runbooks;
mod tcp;
mod users;
mod wrapper;
mod written;

use super::parse;
use std::path::Path;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::{Account, Users};

const GOOD: &str = "\
cluster = \"home\"
node = \"n1\"
mode = \"act\"
[personas.otto]
vendor = \"anthropic\"
command = [\"claude\"]
[personas.lior]
vendor = \"google-gemini\"
command = [\"gemini\"]
[personas.vera]
vendor = \"openai\"
command = [\"codex\"]
";

fn paths() -> Paths {
    Paths::below(Path::new("/tmp/x"))
}

const NODE_USERS: &[&str] = &[
    "zeta-bft-warden",
    "zeta-bft-page",
    "zeta-lior",
    "zeta-bft-lior",
    "zeta-otto",
    "zeta-bft-otto",
    "zeta-vera",
    "zeta-bft-vera",
];

/// A fake user database with these names, with uids from 900 on.
fn users(names: &[&str]) -> Users {
    let account = |(name, id): (&&str, u32)| ((*name).to_owned(), Account { uid: id, gid: id });
    let root = ("root".to_owned(), Account { uid: 0, gid: 0 });
    Users::Only(names.iter().zip(900..).map(account).chain([root]).collect())
}

fn complaint(text: &str) -> String {
    parse(text, "node.toml", &paths()).expect_err("this configuration is bad").to_string()
}

fn with(more: &str) -> String {
    format!("{GOOD}{more}")
}
