//! Generates the protobuf messages with protox, so that no system `protoc` is needed.

use std::error::Error;
use std::path::{Path, PathBuf};
use tonic_prost_build::Builder;

const PROTO: &str = "../../../proto";
const FROZEN: &str = "../../../proto/compat";
const FILES: [&str; 9] = ["statement", "peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];

/// The status messages derive serde, so that the .proto files also define the JSON output.
const VIEWS: [&str; 12] = [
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
];
/// The enums that older peers exchange as JSON.
const JSON_ENUMS: [&str; 3] = ["Severity", "Attention", "Finding"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let files = FILES.map(|name| format!("zeta/bft/v1/{name}.proto"));

    generate_current(&files, &out)?;
    generate_released(&files, &out.join("compat"))
}

fn generate_current(files: &[String], out: &Path) -> Result<(), Box<dyn Error>> {
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));
    let descriptors = protox::compile(files.iter().chain(&packages), [PROTO])?;
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;

    let config = messages_with_serde(VIEWS.into_iter().chain(JSON_ENUMS));
    let config = config.field_attribute(".zeta.bft.v1.QuorumView.problem_list", "#[serde(skip)]");
    Ok(config.compile_fds(descriptors)?)
}

/// Generates the unsigned messages from their frozen copy. The signed ones have no copy, and keep their one Rust type.
fn generate_released(files: &[String], out: &Path) -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(files, [FROZEN, PROTO])?;
    std::fs::create_dir_all(out)?;

    let mut config = messages_with_serde(VIEWS).out_dir(out);
    for signed in descriptors.file.iter().filter(|file| file.name().ends_with("/statement.proto")) {
        let messages = signed.message_type.iter().map(|message| message.name());
        for name in messages.chain(signed.enum_type.iter().map(|enumeration| enumeration.name())) {
            config = config.extern_path(format!(".zeta.bft.v1.{name}"), format!("crate::wire::v1::{name}"));
        }
    }
    Ok(config.compile_fds(descriptors)?)
}

fn messages_with_serde(types: impl IntoIterator<Item = &'static str>) -> Builder {
    let config = tonic_prost_build::configure().build_client(false).build_server(false);
    types.into_iter().fold(config, |config, name| {
        config.type_attribute(format!(".zeta.bft.v1.{name}"), "#[derive(serde::Serialize, serde::Deserialize)]")
    })
}
