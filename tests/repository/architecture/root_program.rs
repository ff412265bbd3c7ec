//! Limits the dependencies of `zeta-bft-root`, the program that carries out repairs as root.

use crate::sources;
use crate::supply_chain::cargo;
use std::collections::BTreeSet;

const OWN_CRATES: [&str; 3] = ["host", "policy", "root"];

/// The third-party crates that the root program may link. Never add a crate for TLS, HTTP, gRPC, YAML, TOML or regular
/// expressions.
const ALLOWED: &str = "
    bitflags block-buffer bytes cfg-if const-oid cpufeatures crypto-common data-encoding digest endi errno
    futures-core futures-io futures-sink hex hybrid-array itoa jiff jiff-core lazy_static libc linux-raw-sys
    listenfd memchr mio nu-ansi-term once_cell ordered-stream pin-project-lite proc-macro2 quote rustix sd-notify
    serde serde_core serde_json sha2 sharded-slab signal-hook-registry socket2 syn thiserror thread_local tokio
    tokio-stream tokio-util tracing tracing-core tracing-subscriber typenum unicode-ident uuid uzers winnow zbus
    zbus_utils zcheapstr zmij zocket zruntime";

#[test]
fn the_root_program_links_only_the_listed_crates() {
    let tree = cargo(&["tree", "--locked", "--package=zeta-bft-root", "--edges=normal,no-proc-macro", "--prefix=none"]);
    let linked: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    let (own, foreign): (Vec<&str>, Vec<&str>) = linked.into_iter().partition(|name| name.starts_with("zeta-bft"));
    assert_eq!(own, OWN_CRATES.map(|name| format!("zeta-bft-{name}")));
    let unlisted: Vec<_> =
        foreign.into_iter().filter(|name| !ALLOWED.split_whitespace().any(|allowed| allowed == *name)).collect();
    assert!(unlisted.is_empty(), "not in ALLOWED: {unlisted:?}");
}

/// `zeta-bft-root` must call only the `zeta_bft_root` crate. Cargo cannot enforce this: the binary belongs to the
/// top-level package, so it could use any of that package's dependencies.
#[test]
fn the_root_binary_only_calls_the_root_crate() {
    let code: String = sources("src/bin/zeta-bft-root.rs")[0].code.split_whitespace().collect();
    let main = r#"fnmain()->std::process::ExitCode{zeta_bft_root::main(env!("ZETA_BFT_VERSION"))}"#;
    assert_eq!(code, format!("#![forbid(unsafe_code)]{main}"));
}
