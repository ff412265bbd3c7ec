//! Generates the gRPC clients and servers for the core's messages.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let services = ["peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];
    let files = services.map(|name| format!("zeta/bft/v1/{name}.proto")).into_iter();
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));
    let descriptors = protox::compile(files.chain(packages), ["../../proto"])?;
    println!("cargo:rerun-if-changed=../../proto");
    let config = tonic_prost_build::configure().extern_path(".zeta.bft.v1", "::zeta_bft_core::wire::v1");
    Ok(config.compile_fds(descriptors)?)
}
