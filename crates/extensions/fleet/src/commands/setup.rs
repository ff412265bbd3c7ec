//! The commands that set up a fleet: `init` and `authorize`, or `key` and `enroll` when using an existing etcd.

use super::changes;
use crate::admin::plan::{FleetPlan, InitOptions};
use crate::admin::{bundle, change, lock_directory};
use crate::enrolment::EnrolledNode;
use crate::identity;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::slot::SlotGroup;
use std::path::Path;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::NodeId;
use zeta_bft_host::files;
use zeta_bft_settings::platform::current_platform;

/// Creates or updates the fleet directory, with a bundle for each node, and prints the next steps.
pub fn init(directory: &Path, changes: &InitOptions) -> Result<ExitCode, Failure> {
    let _lock = if directory.join("authority").exists() { lock_directory(directory)? } else { None };
    let mut plan = FleetPlan::for_init(directory, changes).map_err(|error| Failure::new(error).code(2))?;
    bundle::write_fleet_directory(directory, &mut plan)?;

    let shown = directory.display();
    let bundle = bundle::bundle_directory(directory, "NAME");
    say!("wrote {shown}: {} nodes, {} etcd members, certificates for one year", plan.nodes.len(), plan.members.len());
    say!("\nnext:");
    say!("  on the members: {}", current_platform().install_etcd_advice());
    say!("  copy {} to each node and run there: zeta-bft fleet join --delete NAME", bundle.display());
    say!("  (--delete removes that copy once the node has joined; keep the original)");
    say!("  then, here: zeta-bft fleet authorize {shown}");
    say!("  keep {shown} private: it holds every key of the fleet");
    Ok(ExitCode::SUCCESS)
}

/// Turns on etcd's access control, and gives access to exactly the nodes in the fleet directory.
pub async fn authorize(directory: &Path) -> Result<ExitCode, Failure> {
    let plan =
        FleetPlan::read(directory).map_err(|error| Failure::new(error).hint("name the directory of `fleet init`"))?;
    let removed = change::authorize(directory, &plan).await.map_err(changes::change_failure)?;
    say!("access control is on; {} nodes have access", plan.nodes.len());
    for node in &removed {
        say!("{} no longer has access", zeta_bft_untrusted::safe_line(node));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints this node's name and public status key, as the arguments for `fleet enroll` on the other nodes.
pub fn print_key(paths: &FleetPaths, settings: &FleetSettings) -> Result<ExitCode, Failure> {
    let key = identity::load_key(paths)?.ok_or_else(|| {
        Failure::new("this node has no status key yet").hint("the fleet process makes one at its first start")
    })?;
    let is_server = matches!(settings.k3s, Some((_, SlotGroup::Server)));
    say!("{} {}{}", settings.node, key.public(), if is_server { " --server" } else { "" });
    Ok(ExitCode::SUCCESS)
}

/// Adds `node` and its status key to this node's file of enrolled nodes.
pub fn enroll(
    paths: &FleetPaths,
    settings: Option<FleetSettings>,
    node: &NodeId,
    enrolled: EnrolledNode,
) -> Result<ExitCode, Failure> {
    let file = paths.enrolment_file();
    match identity::read_enrolment_file(paths)?.0.get(node.as_str()) {
        Some(known) if *known == enrolled => {}
        Some(_) => {
            return Err(Failure::new(format!("{node} is already enrolled with another key or role"))
                .hint(format!("remove its line from {} first", file.display())));
        }
        None => {
            // Append to the file, so that the operator's comments are kept.
            let old = match files::read_text(&file, files::SMALL_FILE) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
                read => read.map_err(|error| Failure::new(format!("cannot read {}: {error}", file.display())))?,
            };
            let separator = if old.is_empty() || old.ends_with('\n') { "" } else { "\n" };
            let line = crate::enrolment::Enrolment([(node.to_string(), enrolled)].into());
            std::fs::create_dir_all(paths.public_config_dir())
                .and_then(|()| files::replace(&file, format!("{old}{separator}{line}").as_bytes(), 0o644))
                .map_err(|error| Failure::new(format!("cannot write {}: {error}", file.display())))?;
        }
    }

    if let Some(settings) = settings
        && identity::read_enrolled_nodes(paths, &settings)?.0.get(node.as_str()) != Some(&enrolled)
    {
        return Err(Failure::new(format!("the fleet's signed node list overrides the line for {node}"))
            .hint("run `zeta-bft fleet add` where you ran `fleet init`"));
    }

    say!("{node} is enrolled");
    Ok(ExitCode::SUCCESS)
}
