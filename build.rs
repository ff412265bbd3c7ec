//! Embeds the git commit in the version string, and chooses linker options.

use std::path::Path;
use std::process::Command;

const PACKED: &str = "-Wl,-z,pack-relative-relocs";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let commit = commit().map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo:rustc-env=ZETA_BFT_VERSION={}{commit}", std::env::var("CARGO_PKG_VERSION")?);

    // Pack the relocation table, which every process reads in full as it starts. This saves up to 1.5 MiB of memory.
    if can_link_with(PACKED).unwrap_or(false) {
        println!("cargo:rustc-link-arg-bins={PACKED}");
    }
    Ok(())
}

/// The commit that is being built, if known. Only release builds ask git, so that a new commit does not trigger a debug
/// rebuild.
fn commit() -> Option<String> {
    println!("cargo:rerun-if-env-changed=ZETA_BFT_COMMIT");
    if let Ok(given) = std::env::var("ZETA_BFT_COMMIT") {
        return Some(given.trim().to_owned()).filter(|given| !given.is_empty());
    }
    // Require `.git` in this directory. Otherwise git could report the commit of an enclosing, unrelated repository.
    if std::env::var("PROFILE").ok()? != "release" || !Path::new(".git").exists() {
        return None;
    }
    // `.cargo-ok` marks a checkout made by `cargo install --git`. Cargo names its directory after the commit, so use
    // that name, because git may not be installed.
    if Path::new(".cargo-ok").exists() {
        return Some(std::env::current_dir().ok()?.file_name()?.to_str()?.to_owned());
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let moves_with_head = ["HEAD", "logs/HEAD"].into_iter().filter_map(|file| git(&["rev-parse", "--git-path", file]));
    for path in moves_with_head.chain(["src", "crates"].map(str::to_owned)).filter(|path| Path::new(path).exists()) {
        println!("cargo:rerun-if-changed={path}");
    }
    git(&["describe", "--always", "--dirty", "--exclude=*"])
}

/// Whether a test program links with the linker option `option` and then runs on this machine. This detects support for
/// packed relocations, which the gold linker and glibc before 2.36 lack.
fn can_link_with(option: &str) -> Option<bool> {
    let variable = |name| std::env::var(name).ok();
    let source = format!("{}/probe.rs", variable("OUT_DIR")?);
    let program = format!("{}/probe", variable("OUT_DIR")?);
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(variable("RUSTC")?);
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS")?.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(variable("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args([&source, "-o", &program, &format!("-Clink-arg={option}")]);
    let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    Some(variable("HOST") == variable("TARGET") && succeeds(&mut rustc) && succeeds(&mut Command::new(program)))
}
