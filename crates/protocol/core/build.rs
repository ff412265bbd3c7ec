//! Generates the protobuf messages with protox, so that no system `protoc` is needed.

use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use std::error::Error;
use std::path::{Path, PathBuf};
use tonic_prost_build::{Builder, Config};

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
/// The string fields that are an `OpenEnum` in Rust: message, field, and the enum's path in `protocol`.
const OPEN_ENUMS: [(&str, &str, &str); 16] = [
    ("QuorumView", "status", "view::OverallStatus"),
    ("QuorumView", "mode", "policy::Mode"),
    ("SubjectView", "kind", "policy::KindName"),
    ("SubjectView", "state", "statement::StateName"),
    ("SubjectView", "fault_class", "evidence::FaultClass"),
    ("SubjectView", "held_by", "view::HeldBy"),
    ("VerdictView", "verdict", "evidence::Verdict"),
    ("VerdictView", "fault_class", "evidence::FaultClass"),
    ("VerdictView", "evidence", "evidence::EvidenceStrength"),
    ("VerdictView", "reason", "evidence::Reason"),
    ("VoteView", "fault_class", "evidence::FaultClass"),
    ("ActionView", "outcome", "statement::ActionOutcome"),
    ("LookView", "fault_class", "evidence::FaultClass"),
    ("HistoryEntry", "kind", "statement::ReceiptKind"),
    ("HistoryEntry", "fault_class", "evidence::FaultClass"),
    ("HistoryEntry", "outcome", "statement::ActionOutcome"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let files = FILES.map(|name| format!("zeta/bft/v1/{name}.proto"));

    generate_current(&files, &out)?;
    generate_released(&files, &out.join("compat"))
}

fn generate_current(files: &[String], out: &Path) -> Result<(), Box<dyn Error>> {
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));
    let mut descriptors = protox::compile(files.iter().chain(&packages), [PROTO])?;
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;

    let config = messages_with_serde(VIEWS.into_iter().chain(JSON_ENUMS));
    let config = config.field_attribute(".zeta.bft.v1.QuorumView.problem_list", "#[serde(skip)]");
    let config = config.field_attribute(".zeta.bft.v1.HoldView.unit", "#[serde(skip)]");
    let open_enums = declare_open_enums(&mut descriptors);
    Ok(config.compile_fds_with_config(descriptors, open_enums)?)
}

/// Gives the fields of [`OPEN_ENUMS`] their Rust types. `wire/open_enum.rs` says how they still encode as strings.
fn declare_open_enums(descriptors: &mut FileDescriptorSet) -> Config {
    let mut config = Config::new();
    config.prost_path("crate::wire::open_enum::runtime");

    for (message, name, path) in OPEN_ENUMS {
        let messages = descriptors.file.iter_mut().flat_map(|file| &mut file.message_type);
        let mut fields = messages.filter(|it| it.name() == message).flat_map(|it| &mut it.field);
        let field = fields.find(|field| field.name() == name).expect("OPEN_ENUMS lists only declared fields");
        field.set_type(Type::Group);
        field.type_name = Some(format!(".open_enum.{message}.{name}"));
        if !field.proto3_optional() {
            field.set_label(Label::Required);
        }
        config.extern_path(field.type_name(), format!("crate::wire::OpenEnum<crate::protocol::{path}>"));
    }
    config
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
