//! Compiles the protos with protox, so that no system `protoc` is needed, and chooses linker options.

use std::path::PathBuf;
use std::process::Command;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let services = ["statement", "peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];
    let files: Vec<_> = services.iter().map(|name| format!("zeta/bft/v1/{name}.proto")).collect();
    let descriptors = protox::compile(&files, ["proto"])?;
    println!("cargo:rerun-if-changed=proto");

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;

    // Without the node there is nobody to call, and no tonic to call with.
    let node = std::env::var_os("CARGO_FEATURE_NODE").is_some();
    let mut config = tonic_prost_build::configure().build_transport(true).build_client(node).build_server(node);
    // The JSON contract is the proto: the views serialise as they are.
    for view in [
        "QuorumView",
        "PersonaView",
        "HoldView",
        "SubjectView",
        "VerdictView",
        "VoteView",
        "ActionView",
        "Explanation",
        "TimelineEntry",
        "LookView",
        "HistoryEntry",
        "PageResult",
    ] {
        config =
            config.type_attribute(format!(".zeta.bft.v1.{view}"), "#[derive(serde::Serialize, serde::Deserialize)]");
    }
    config.compile_fds(descriptors)?;

    if node {
        tonic_prost_build::configure()
            .build_server(false)
            .compile_fds(protox::compile(["etcd/etcd.proto"], ["proto"])?)?;
    }

    // Every process reads the whole relocation table as it starts. Packing it saves up to 1.5 MiB of memory.
    if target_glibc().is_some_and(|version| version >= (2, 36)) {
        println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    // Only the `dist` profile has this level. Other builds must also work with gold and mold, which cannot read the script.
    if std::env::var("OPT_LEVEL")? == "z" {
        println!("cargo:rerun-if-changed=deploy/code-layout.ld");
        println!("cargo:rustc-link-arg-bins=-T{}/deploy/code-layout.ld", std::env::var("CARGO_MANIFEST_DIR")?);
    }
    Ok(())
}

/// The version of glibc, if the program is built for this machine and uses it.
fn target_glibc() -> Option<(u32, u32)> {
    let target = std::env::var("TARGET").ok()?;
    if !target.ends_with("-linux-gnu") || std::env::var("HOST").ok()? != target {
        return None;
    }
    let output = String::from_utf8(Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout).ok()?;
    let mut numbers = output.trim().strip_prefix("glibc ")?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
