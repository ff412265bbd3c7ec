//! The commands that set up a fleet: `init` and `authorize`, or `key` and `enroll` when using an existing etcd.

use super::changes;
use crate::admin::plan::{Changes, Plan};
use crate::admin::{bundle, change, lock};
use crate::enrolment::Enrolled;
use crate::identity;
use crate::paths::FleetPaths;
use crate::settings::FleetSettings;
use crate::slot::Group;
use std::path::Path;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::types::NodeId;
use zeta_bft_host::files;
use zeta_bft_settings::platform::platform;

pub fn init(directory: &Path, changes: &Changes) -> Result<ExitCode, Failure> {
    let _lock = directory.join("authority").exists().then(|| lock(directory)).transpose()?;
    let mut plan = Plan::with(directory, changes).map_err(|error| Failure::new(error).code(2))?;
    bundle::write_all(directory, &mut plan)?;
    let shown = directory.display();
    let bundle = bundle::directory_of(directory, "NAME");
    say!("wrote {shown}: {} nodes, {} etcd members, certificates for one year", plan.nodes.len(), plan.members.len());
    say!("\nnext:");
    say!("  on the members: {}", platform().install_etcd());
    say!("  copy {} to each node and run there: zeta-bft fleet join --delete NAME", bundle.display());
    say!("  (--delete removes that copy once the node has joined; keep the original)");
    say!("  then, here: zeta-bft fleet authorize {shown}");
    say!("  keep {shown} private: it holds every key of the fleet");
    Ok(ExitCode::SUCCESS)
}

pub async fn authorize(directory: &Path) -> Result<ExitCode, Failure> {
    let plan = Plan::read(directory).map_err(|error| Failure::new(error).hint("name the directory of `fleet init`"))?;
    let removed = change::authorize(directory, &plan).await.map_err(changes::failed)?;
    say!("access control is on; {} nodes have access", plan.nodes.len());
    removed.iter().for_each(|node| say!("{} no longer has access", zeta_bft_untrusted::line(node)));
    Ok(ExitCode::SUCCESS)
}

pub fn print_key(paths: &FleetPaths, settings: &FleetSettings) -> Result<ExitCode, Failure> {
    let key = identity::load_key(paths)?.ok_or_else(|| {
        Failure::new("this node has no status key yet").hint("the fleet process makes one at its first start")
    })?;
    let is_server = matches!(settings.k3s, Some((_, Group::Server)));
    say!("{} {}{}", settings.node, key.public(), if is_server { " --server" } else { "" });
    Ok(ExitCode::SUCCESS)
}

pub fn enroll(
    paths: &FleetPaths,
    settings: Option<FleetSettings>,
    node: &NodeId,
    enrolled: Enrolled,
) -> Result<ExitCode, Failure> {
    let file = paths.enrolment();
    match identity::read_enrolment(paths)?.0.get(node.as_str()) {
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
            std::fs::create_dir_all(paths.public())
                .and_then(|()| files::replace(&file, format!("{old}{separator}{line}").as_bytes(), 0o644))
                .map_err(|error| Failure::new(format!("cannot write {}: {error}", file.display())))?;
        }
    }

    if let Some(settings) = settings
        && identity::listed(paths, &settings)?.0.get(node.as_str()) != Some(&enrolled)
    {
        return Err(Failure::new(format!("the fleet's signed node list overrides the line for {node}"))
            .hint("run `zeta-bft fleet add` where you ran `fleet init`"));
    }

    say!("{node} is enrolled");
    Ok(ExitCode::SUCCESS)
}
