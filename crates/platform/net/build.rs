//! Generates the gRPC clients and servers for the core's messages, and the list of their methods.

use protox::prost_reflect::prost_types::FileDescriptorSet;
use std::path::PathBuf;

const PROTO: &str = "../../../proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let services = ["peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];
    let files = services.map(|name| format!("zeta/bft/v1/{name}.proto"));
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));

    let descriptors = protox::compile(files.iter().chain(&packages), [PROTO])?;
    std::fs::write(out.join("methods.rs"), list_methods(&descriptors))?;
    let config = tonic_prost_build::configure().extern_path(".zeta.bft.v1", "::zeta_bft_core::wire::v1");
    Ok(config.compile_fds(descriptors)?)
}

/// The source of the enum `Method`, and of the table `METHODS`, which has each method's path.
fn list_methods(descriptors: &FileDescriptorSet) -> String {
    let mut variants = Vec::new();
    let mut rows = Vec::new();
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let variant = [service.name().trim_end_matches("Service"), method.name()].concat();
                rows.push(format!(
                    r#"("/{}.{}/{}", Method::{variant})"#,
                    file.package(),
                    service.name(),
                    method.name()
                ));
                variants.push(variant);
            }
        }
    }

    format!(
        "#[derive(Clone, Copy)]\nenum Method {{ {} }}\nconst METHODS: &[(&str, Method)] = &[{}];\n",
        variants.join(", "),
        rows.join(", ")
    )
}
