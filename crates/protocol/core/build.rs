//! Generates the protobuf messages with protox, so that no system `protoc` is needed.

use protox::prost_reflect::prost_types::FileDescriptorSet;
use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use std::error::Error;
use std::path::PathBuf;
use tonic_prost_build::Config;

const PROTO: &str = "../../../proto";
const FILES: [&str; 9] = ["statement", "peer", "warden", "operator", "wrapper", "inspect", "fleet", "host", "page"];

/// The status messages derive serde, so that the .proto files also define the JSON output.
const VIEWS: [&str; 14] = [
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
    "PageBacklog",
    "UndeliveredPages",
];
/// The fields of [`VIEWS`] that the JSON output leaves out, or shows in another form.
const NOT_IN_JSON: [&str; 6] = [
    "SubjectView.health_vendors",
    "SubjectView.first_tick",
    "QuorumView.problem_list",
    "HoldView.unit",
    "Explanation.changes",
    "Explanation.facts",
];
/// The string fields that are an `OpenEnum` in Rust: message, field, and the enum's path in `protocol`.
const OPEN_ENUMS: [(&str, &str, &str); 19] = [
    ("QuorumView", "status", "view::OverallStatus"),
    ("QuorumView", "mode", "policy::Mode"),
    ("SubjectView", "kind", "policy::KindName"),
    ("SubjectView", "state", "statement::StateName"),
    ("SubjectView", "fault_class", "evidence::FaultClass"),
    ("SubjectView", "held_by", "view::HeldBy"),
    ("SubjectView", "health", "health::Health"),
    ("SubjectView", "health_reason", "evidence::Reason"),
    ("SubjectView", "first_tick", "health::FirstTick"),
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
    let packages = ["runbook", "diagnosis"].map(|name| format!("zeta/bft/{name}/v1/{name}.proto"));
    let mut descriptors = protox::compile(files.iter().chain(&packages), [PROTO])?;
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;

    let mut config = tonic_prost_build::configure().build_client(false).build_server(false);
    for name in VIEWS {
        config =
            config.type_attribute(format!(".zeta.bft.v1.{name}"), "#[derive(serde::Serialize, serde::Deserialize)]");
    }
    // The warden sends it to the pager as part of a problem.
    config =
        config.type_attribute(".zeta.bft.v1.Prospect.instruction", "#[derive(serde::Serialize, serde::Deserialize)]");
    for field in NOT_IN_JSON {
        config = config.field_attribute(format!(".zeta.bft.v1.{field}"), "#[serde(skip)]");
    }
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
