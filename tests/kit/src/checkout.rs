//! Finds the checkout, its build directory and the program under test.

use serde_json::Value;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// The environment variable that names the program under test.
pub const BINARY: &str = "ZETA_BFT_BINARY";
/// Cargo sets these for a test. Build scripts watch some of them, so a cargo that inherited them would rebuild.
const OF_THIS_PACKAGE: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// The root of the checkout.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tests/kit")
}

/// The absolute form of a path in the checkout, as an argument for a command.
pub fn in_repository(path: &str) -> String {
    repository().join(path).display().to_string()
}

/// `target/tmp`, for downloads, and for logs that outlast the test.
pub fn scratch() -> PathBuf {
    let directory = profile_directory().with_file_name("tmp");
    std::fs::create_dir_all(&directory).expect("the build directory is writable");
    directory
}

/// The path of `zeta-bft`, with `zeta-bft-root` beside it.
///
/// It is the one that [`BINARY`] names, or that cargo built for a test of the top package. Cargo builds no other
/// package's programs for a test, so otherwise the first call builds it.
pub fn program() -> &'static str {
    static PROGRAM: LazyLock<String> = LazyLock::new(|| {
        let given = env::var(BINARY).or_else(|_| env::var("CARGO_BIN_EXE_zeta-bft"));
        given.map_or_else(|_| build(), |path| in_repository(&path))
    });
    &PROGRAM
}

fn build() -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--locked", "--package=zeta-bft", "--message-format=json-render-diagnostics"]);
    cargo.args(["--profile", &profile()]).current_dir(repository()).stderr(Stdio::inherit());
    for (name, _) in env::vars_os() {
        if OF_THIS_PACKAGE.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }

    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "cannot build zeta-bft");

    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
    let mut programs = messages.filter_map(|message| Some(message["executable"].as_str()?.to_owned()));
    programs.find(|path| path.ends_with("/zeta-bft")).expect("cargo names the program that it built")
}

/// The profile of this test or benchmark. A debug build of the program is too slow to run many nodes at once.
fn profile() -> String {
    let directory = profile_directory();
    match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "checked".to_owned(),
        Some(name) => name.to_owned(),
    }
}

/// Such as `target/debug`.
fn profile_directory() -> PathBuf {
    let test = env::current_exe().expect("/proc is mounted");
    test.ancestors().nth(5).expect("cargo puts a test in PROFILE/build/PACKAGE/HASH/out").to_owned()
}
