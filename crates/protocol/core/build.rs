//! Generates the protobuf messages with protox, so that no system `protoc` is needed.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let services = ["statement", "peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];
    let files = services.map(|name| format!("zeta/bft/v1/{name}.proto")).into_iter();
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));
    let descriptors = protox::compile(files.chain(packages), ["../../../proto"])?;
    println!("cargo:rerun-if-changed=../../../proto");

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;

    let mut config = tonic_prost_build::configure().build_client(false).build_server(false);
    // Derive serde for the status messages, so that the .proto files also define the JSON output.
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
    Ok(())
}
