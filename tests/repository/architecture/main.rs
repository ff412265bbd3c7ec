//! Rules about the sources that the compiler does not enforce.

mod cli_names;
mod documents;
mod imports;
mod k3s_stages;
mod root_program;
mod supply_chain;
mod wings;
mod wrapper_parts;

use std::path::PathBuf;

struct Source {
    name: String,
    code: String,
}

/// Every Rust file below `directory`, without comments.
fn sources(directory: &str) -> Vec<Source> {
    let root = testkit::repository();
    let mut found = Vec::new();
    let mut open = vec![root.join(directory)];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let name = path.strip_prefix(root).unwrap().display().to_string();
            found.push(Source { name, code: without_comments(&std::fs::read_to_string(&path).unwrap()) });
        }
    }
    assert!(!found.is_empty(), "no sources below {directory}");
    found.sort_by(|a, b| a.name.cmp(&b.name));
    found
}

fn without_comments(text: &str) -> String {
    text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// The sources at or below each of these paths.
fn all_sources(paths: &[&str]) -> Vec<Source> {
    paths.iter().flat_map(|path| sources(path)).collect()
}

/// Whether `code` mentions `path`, including in a group such as `std::{fs, io}`.
fn names(code: &str, path: &str) -> bool {
    let word = |text: &str, word: &str| {
        text.match_indices(word).any(|(at, _)| {
            let before = text[..at].chars().next_back();
            let after = text[at + word.len()..].chars().next();
            let part = |c: char| c.is_alphanumeric() || c == '_';
            !before.is_some_and(part) && !after.is_some_and(part)
        })
    };
    if word(code, path) {
        return true;
    }
    let Some((parent, leaf)) = path.rsplit_once("::") else { return false };
    code.match_indices(&format!("{parent}::{{")).any(|(at, _)| {
        let group = code[at..].split(';').next().unwrap_or_default();
        word(group, leaf)
    })
}

fn refuse(sources: &[Source], paths: &[&str]) {
    let found: Vec<_> = sources
        .iter()
        .flat_map(|source| paths.iter().map(move |path| (source, path)))
        .filter(|(source, path)| names(&source.code, path))
        .map(|(source, path)| format!("{} names {path}", source.name))
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_protocol_code_and_the_alerter_use_no_io_clock_or_randomness() {
    let everything_outside = [
        "tokio",
        "tonic",
        "prost",
        "rustix",
        "getrandom",
        "tracing",
        "std::net",
        "std::fs",
        "std::env",
        "std::process",
        "std::thread",
        "std::time::Instant",
        "std::time::SystemTime",
    ];
    let mut pure = all_sources(&[
        "crates/protocol/core/src/protocol",
        "crates/protocol/policy/src",
        "crates/alerting/alerter/src",
    ]);
    pure.retain(|source| !source.name.ends_with("tests.rs"));
    refuse(&pure, &everything_outside);
    refuse(&sources("crates/protocol/core/src"), &["tokio", "tonic"]);
    assert_eq!(wings::dependencies("core"), ["policy".to_owned()].into());

    let rules = ["breaker", "enrolment", "list", "members", "slot", "status", "survey", "switch"];
    let fleet: Vec<_> =
        rules.iter().flat_map(|part| sources(&format!("crates/extensions/fleet/src/{part}.rs"))).collect();
    refuse(&fleet, &everything_outside);
    refuse(&fleet, &["clock"]);
}

#[test]
fn the_guard_post_scheduler_uses_no_io_clock_or_randomness() {
    let parts = ["scheduler", "scheduler.rs", "plan.rs", "catalogue.rs", "facts.rs", "state.rs", "board.rs"];
    let mut scheduler: Vec<_> =
        parts.iter().flat_map(|part| sources(&format!("crates/extensions/posts/src/{part}"))).collect();
    // The scheduler may call `backoff::exponential_delay`, which does only arithmetic.
    scheduler
        .iter_mut()
        .for_each(|source| source.code = source.code.replace("zeta_bft_host::backoff::exponential_delay;", ""));
    refuse(&scheduler, &["tokio", "getrandom", "std::fs", "std::env", "std::thread", "clock", "files"]);
}

#[test]
fn the_program_signs_and_verifies_only_with_ed25519() {
    let sources = all_sources(&["src", "crates"]);
    let schemes: Vec<_> =
        sources.iter().flat_map(|source| source.code.lines().filter(|line| line.contains("Signatures for"))).collect();
    assert_eq!(schemes, ["impl Signatures for Proto {}"], "the core's own methods, and nothing instead of them");
    let signing = sources
        .iter()
        .find(|source| source.name == "crates/protocol/core/src/protocol/signing.rs")
        .expect("it is there");
    for needed in ["key.sign(domain, payload)", "key.verify(domain, payload, signature)", ".verify_strict("] {
        assert!(signing.code.contains(needed), "signing.rs lacks `{needed}`");
    }
}

#[test]
fn the_warden_opens_no_connection_and_starts_no_process() {
    let warden = all_sources(&[
        "crates/daemons/warden/src",
        "crates/alerting/published/src",
        "crates/alerting/status/src",
        "crates/alerting/diagnosis/src",
        "crates/alerting/paging/src/pager",
        "crates/alerting/paging/src/pager.rs",
        "src/commands/warden.rs",
    ]);
    refuse(&warden, &["hyper_util", "TcpStream", "UnixStream", "Command", "crate::send"]);
    let graph = import_graph();
    for client in [
        "net::grpc::client",
        "net::grpc::inspector",
        "host::process_group",
        "host::socket",
        "host::tools",
        "net::grpc::tls::client",
        "net::http_client",
        "paging::send",
    ] {
        assert!(graph.contains_key(client), "{client} has moved");
        refuse(&warden, &[&format!("zeta_bft_{client}")]);
    }
}

fn import_graph() -> imports::Graph {
    let sources = all_sources(&["src", "crates"]);
    let modules = sources.iter().filter(|source| source.name.contains("src/"));
    imports::graph(modules.map(|source| (source.name.as_str(), source.code.as_str())))
}

#[test]
fn there_are_no_import_cycles() {
    let graph = import_graph();
    assert_eq!(imports::cyclic_edges(&imports::between_siblings(&graph)), [""; 0]);
}

#[test]
fn an_import_cycle_is_found_through_groups_and_child_modules() {
    let files = [
        ("src/a/x.rs", "use super::{y::{self, Y}, Z};"),
        ("src/a/y.rs", ""),
        ("src/a/y/inner.rs", "fn f() { crate::a::x::g(); }"),
    ];
    let graph = imports::between_siblings(&imports::graph(files.into_iter()));
    assert_eq!(imports::cyclic_edges(&graph), ["top::a::x -> top::a::y", "top::a::y -> top::a::x"]);
}

#[test]
fn no_module_has_a_generic_name_like_utils() {
    let nameless = ["utils", "util", "helpers", "helper", "common", "manager", "misc"];
    for source in all_sources(&["src", "crates", "tests"]) {
        let path = PathBuf::from(&source.name).with_extension("");
        let parts = path.components().filter_map(|part| part.as_os_str().to_str());
        for part in parts {
            assert!(!nameless.contains(&part), "{} says nothing by its name", source.name);
        }
    }
}

#[test]
fn the_import_check_finds_a_path_in_plain_and_grouped_use_statements() {
    assert!(names("use std::time::Instant;", "std::time::Instant"));
    assert!(names("use std::time::{Duration, Instant};", "std::time::Instant"));
    assert!(!names("use std::time::{Duration};\nstruct Instant;", "std::time::Instant"));
    assert!(!names("let tokio_like = 1;", "tokio"));
    assert!(names("tokio::spawn(x)", "tokio"));
    assert!(!names(&without_comments("// tokio"), "tokio"));
}
