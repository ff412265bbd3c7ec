//! A node's bundle: the directory of keys, certificates and configuration that `fleet init` writes and `fleet join`
//! installs.

use super::certificates::CertificateAuthority;
use super::plan::{self, FleetPlan};
use super::{SetupError, file_error, make_directory, read_file, write_if_changed};
use crate::enrolment::{EnrolledNode, Enrolment};
use crate::etcd::access::{ADMIN_USER, etcd_user_name};
use crate::identity::{CA_CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY, MEMBER_CERTIFICATE, SIGNED_LIST, STATUS_KEY};
use crate::list::NodeList;
use crate::paths::FleetPaths;
use crate::slot::SlotGroup;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use zeta_bft_host::clock;
use zeta_bft_net::keys;

pub(crate) const ETCD_UNIT: &str = "zeta-bft-etcd.service";
const ETCD_UNIT_TEXT: &str = include_str!("../../../../../deploy/fleet/zeta-bft-etcd.service");
/// The common name in every etcd member's certificate. Members accept peer traffic only from this name. It is not the
/// name of an etcd user, so the certificate grants no user's permissions.
const MEMBER_COMMON_NAME: &str = "zeta-bft-etcd";
/// The bundle file that names the node the bundle is for, as `CLUSTER/NODE`.
const OWNER_FILE: &str = "owner";
pub(super) const CONFIG_FILE: &str = "60-fleet.toml";
pub(crate) const ETCD_ENV: &str = "etcd.env";
/// The environment variable whose value etcd's unit appends to the data directory's path.
pub(super) const DATA_SUBDIRECTORY: &str = "ZETA_BFT_DATA_SUBDIRECTORY";

/// The directory of `node`'s bundle inside the fleet directory.
pub(crate) fn bundle_directory(directory: &Path, node: &str) -> PathBuf {
    directory.join("nodes").join(node)
}

/// Opens or makes the CA, and renews the certificate of etcd's administrator.
pub(super) fn open_authority(directory: &Path, plan: &FleetPlan) -> Result<CertificateAuthority, SetupError> {
    let authority_dir = plan::authority_directory(directory);
    make_directory(&authority_dir, 0o700)?;
    let authority = CertificateAuthority::open(&authority_dir, &plan.cluster)?;
    authority.issue(&authority_dir.join("admin"), ADMIN_USER, Vec::new())?;
    Ok(authority)
}

/// Builds the list of enrolled nodes from the status-signing keys in the bundles. A missing key is an error, except for
/// the node named by `leaving`.
pub(super) fn read_enrolment(
    directory: &Path,
    plan: &FleetPlan,
    leaving: Option<&str>,
) -> Result<Enrolment, SetupError> {
    let mut enrolment = Enrolment::default();
    for (node, group) in &plan.nodes {
        let file = bundle_directory(directory, node).join(STATUS_KEY);
        if file.exists() {
            let enrolled = EnrolledNode { key: keys::load(&file)?.public(), is_server: *group == SlotGroup::Server };
            enrolment.0.insert(node.clone(), enrolled);
        } else if leaving != Some(node) {
            let problem = format!("it is missing; restore it, or run `zeta-bft fleet init` and join {node} again");
            return Err(file_error(&file)(problem));
        }
    }
    Ok(enrolment)
}

/// Writes the `authority` directory, and for each node the bundle of files that it needs to join the fleet. Existing
/// keys are kept, certificates are renewed, and the node list gets a new serial number.
pub(crate) fn write_fleet_directory(directory: &Path, plan: &mut FleetPlan) -> Result<Enrolment, SetupError> {
    let authority = open_authority(directory, plan)?;
    for node in plan.nodes.keys() {
        let bundle = bundle_directory(directory, node);
        make_directory(&bundle, 0o700)?;
        let file = bundle.join(STATUS_KEY);
        if !file.exists() {
            keys::save(&file, &keys::generate())?;
        }
    }

    // The serial number of the signed node list must always rise. Base it on the clock, so that it rises even after
    // this directory is restored from a backup.
    plan.serial = plan.serial.saturating_add(1).max(clock::unix_ms());
    write_if_changed(
        &plan::plan_file(directory),
        &serde_json::to_string_pretty(plan).expect("a plan has a JSON form"),
        0o600,
    )?;

    let enrolment = read_enrolment(directory, plan, None)?;
    let list = NodeList {
        cluster: plan.cluster.clone(),
        serial: plan.serial,
        nodes: enrolment.to_string(),
        removed: plan.removed.clone(),
        endpoints: plan.client_urls().iter().map(ToString::to_string).collect(),
        removed_endpoints: plan.removed_hosts.iter().map(|host| plan.client_url(host).to_string()).collect(),
    };
    write_if_changed(&plan::authority_directory(directory).join(SIGNED_LIST), &authority.sign_list(&list)?, 0o600)?;

    let endpoints: Vec<String> = list.endpoints.iter().map(|url| format!("\"{url}\"")).collect();
    let config = format!("# Written by `zeta-bft fleet init`.\n[fleet]\nendpoints = [{}]\n", endpoints.join(", "));
    let nodes = list.to_enrolment_file();
    for node in plan.nodes.keys() {
        let bundle = bundle_directory(directory, node);
        let put = |name: &str, text: &str| write_if_changed(&bundle.join(name), text, 0o600);
        authority.issue(&bundle.join("client"), &etcd_user_name(node), Vec::new())?;
        put(OWNER_FILE, &format!("{}/{node}\n", plan.cluster))?;
        put(CA_CERTIFICATE, &authority.certificate)?;
        put("nodes", &nodes)?;
        put(CONFIG_FILE, &config)?;
        if let Some(host) = plan.members.get(node) {
            let mut hosts = vec![host.clone()];
            // If the member has a loopback address, also put 127.0.0.1 in its certificate, because its connections come
            // from 127.0.0.1 and etcd checks a peer's source address against the peer's certificate.
            if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
                hosts.push("127.0.0.1".to_owned());
            }
            authority.issue(&bundle.join("member"), MEMBER_COMMON_NAME, hosts)?;
            put(ETCD_ENV, &etcd_environment(plan, node, host))?;
            put(ETCD_UNIT, ETCD_UNIT_TEXT)?;
        } else {
            for name in [ETCD_ENV, ETCD_UNIT, MEMBER_CERTIFICATE, "member.key"] {
                zeta_bft_host::files::remove(&bundle.join(name)).map_err(file_error(&bundle))?;
            }
        }
    }
    Ok(enrolment)
}

/// The environment file of an etcd member. File paths are left out, because the unit passes them.
fn etcd_environment(plan: &FleetPlan, node: &str, host: &str) -> String {
    // If the host is a DNS name, listen on all addresses, because etcd can listen only on IP addresses.
    let listen = if host.parse::<IpAddr>().is_ok() { host } else { "0.0.0.0" };
    let peers: Vec<String> =
        plan.members.iter().map(|(name, host)| format!("{name}={}", plan.peer_url(host))).collect();

    // Set `INITIAL_CLUSTER_STATE` to "existing" only for a member that was added to the running etcd. The original
    // members keep "new", so that etcd refuses to start such a member if it has lost its data.
    let added_id = plan.added.get(node);
    let settings = [
        ("NAME", node.to_owned()),
        ("LISTEN_CLIENT_URLS", plan.client_url(listen).to_string()),
        ("ADVERTISE_CLIENT_URLS", plan.client_url(host).to_string()),
        ("LISTEN_PEER_URLS", plan.peer_url(listen).to_string()),
        ("INITIAL_ADVERTISE_PEER_URLS", plan.peer_url(host).to_string()),
        ("INITIAL_CLUSTER", peers.join(",")),
        ("INITIAL_CLUSTER_STATE", if added_id.is_some() { "existing" } else { "new" }.into()),
        ("INITIAL_CLUSTER_TOKEN", format!("zeta-bft-{}", plan.cluster)),
        ("CLIENT_CERT_AUTH", "true".into()),
        ("PEER_CLIENT_CERT_AUTH", "true".into()),
        ("PEER_CERT_ALLOWED_CN", MEMBER_COMMON_NAME.into()),
        ("ENABLE_GRPC_GATEWAY", "false".into()),
        ("AUTO_COMPACTION_RETENTION", "5m".into()),
        ("SNAPSHOT_COUNT", "10000".into()),
    ];

    let settings = settings.map(|(name, value)| format!("ETCD_{name}={value}\n")).concat();
    let subdirectory = added_id.map(|id| format!("/{id}")).unwrap_or_default();
    format!("{settings}{DATA_SUBDIRECTORY}={subdirectory}\n")
}

/// Checks that the directory `bundle` holds the fleet files of the node `owner`, given as `CLUSTER/NODE`.
pub(crate) fn check_owner(bundle: &Path, owner: &str) -> Result<(), SetupError> {
    let lacks_owner_file = bundle.join(OWNER_FILE).try_exists().is_ok_and(|exists| !exists);
    if lacks_owner_file || bundle.is_file() {
        let node = owner.rsplit('/').next().unwrap_or(owner);
        // The operator may have named the fleet directory or its `nodes` directory instead of the bundle in it.
        let nested_bundle =
            [bundle_directory(bundle, node), bundle.join(node)].into_iter().find(|dir| dir.join(OWNER_FILE).exists());
        return Err(file_error(bundle)(match nested_bundle {
            Some(inside) => format!("this is not a node's bundle; run `zeta-bft fleet join {}`", inside.display()),
            None => {
                format!("no fleet bundle here; name a copy of DIR/nodes/{node}, which `zeta-bft fleet init DIR` writes")
            }
        }));
    }

    let meant_for = read_file(&bundle.join(OWNER_FILE))?;
    if meant_for.trim() != owner {
        let problem = format!("this bundle is for {}, but this node is {owner} (cluster/node)", meant_for.trim());
        return Err(file_error(bundle)(problem));
    }
    Ok(())
}

/// Installs this node's fleet bundle: its keys, certificates and configuration. `unit_dir` is the directory for etcd's
/// unit file. Pass `None` on NixOS, which installs the configuration and the unit itself.
pub fn install(bundle: &Path, paths: &FleetPaths, unit_dir: Option<&Path>) -> Result<(), SetupError> {
    let public = paths.public_config_dir();
    let secrets = paths.secrets_dir();
    let member_secrets = paths.0.keys().join("fleet-etcd");

    let mut files = vec![
        (STATUS_KEY, secrets.clone(), 0o600),
        (CLIENT_KEY, secrets, 0o600),
        (CLIENT_CERTIFICATE, public.clone(), 0o644),
        (CA_CERTIFICATE, public.clone(), 0o644),
        ("nodes", public.clone(), 0o644),
    ];
    if bundle.join(ETCD_ENV).exists() {
        files.push(("member.key", member_secrets, 0o600));
        files.extend([MEMBER_CERTIFICATE, ETCD_ENV].map(|name| (name, public.clone(), 0o644)));
        if let Some(unit_dir) = unit_dir {
            files.push((ETCD_UNIT, unit_dir.to_owned(), 0o644));
        }
    }

    // Install the configuration last, because that file turns the fleet layer on.
    if unit_dir.is_some() {
        files.push((CONFIG_FILE, paths.0.conf_d(), 0o644));
    }

    // Everything is read first, so that an incomplete bundle changes nothing.
    let texts = files.iter().map(|(name, ..)| read_file(&bundle.join(name))).collect::<Result<Vec<_>, _>>()?;
    for ((name, directory, mode), text) in files.into_iter().zip(texts) {
        make_directory(&directory, if mode == 0o600 { 0o700 } else { 0o755 })?;
        write_if_changed(&directory.join(name), &text, mode)?;
    }
    Ok(())
}

/// Deletes a copy of a bundle, the keys and configuration with which a node joins the fleet. The directory is removed
/// if it is then empty. Returns false and deletes nothing if `bundle` is the original that `fleet init` wrote.
pub(crate) fn delete_copy(bundle: &Path) -> Result<bool, SetupError> {
    let is_original = plan::plan_file(&bundle.join("../..")).exists();
    if is_original {
        return Ok(false);
    }

    let node_files = [STATUS_KEY, CLIENT_KEY, CLIENT_CERTIFICATE, CA_CERTIFICATE, "nodes", CONFIG_FILE, OWNER_FILE];
    let member_files = ["member.key", MEMBER_CERTIFICATE, ETCD_ENV, ETCD_UNIT];
    for name in node_files.iter().chain(&member_files) {
        zeta_bft_host::files::remove(&bundle.join(name)).map_err(file_error(bundle))?;
    }
    let _ = std::fs::remove_dir(bundle);
    Ok(true)
}
