//! A node's bundle: written by `fleet init`, installed by `fleet join`.

use super::certificates::Authority;
use super::plan::{self, Plan};
use super::{SetupError, at, make_directory, read, write};
use crate::config::fleet::FleetPaths;
use crate::daemon::fleet::identity::{CA_CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY, STATUS_KEY};
use crate::fleet::enrolment::{Enrolled, Enrolment};
use crate::fleet::slot::Group;
use crate::net::etcd::access::{ADMIN, user_of};
use crate::sys::keys;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub(crate) const ETCD_UNIT: &str = "zeta-bft-etcd.service";
const ETCD_UNIT_TEXT: &str = include_str!("../../../deploy/fleet/zeta-bft-etcd.service");
/// The common name of every member. Only it may join the members' own traffic, and no etcd user has it.
const MEMBER: &str = "zeta-bft-etcd";
/// Holds `CLUSTER/NODE`.
const OWNER: &str = "owner";
const CONFIG: &str = "60-fleet.toml";
const ETCD_ENV: &str = "etcd.env";

pub(crate) fn directory_of(directory: &Path, node: &str) -> PathBuf {
    directory.join("nodes").join(node)
}

/// Writes the authority and every bundle. Keys are kept and certificates are renewed.
pub(crate) fn write_all(directory: &Path, plan: &Plan) -> Result<(), SetupError> {
    let home = plan::authority(directory);
    make_directory(&home, 0o700)?;
    let authority = Authority::open(&home, &plan.cluster)?;
    authority.issue(&home.join("admin"), ADMIN, Vec::new())?;
    write(&plan::file(directory), &serde_json::to_string_pretty(plan).expect("a plan has a JSON form"), 0o600)?;

    let mut enrolment = Enrolment::default();
    for (node, group) in &plan.nodes {
        let bundle = directory_of(directory, node);
        make_directory(&bundle, 0o700)?;
        let file = bundle.join(STATUS_KEY);
        if !file.exists() {
            keys::save(&file, &keys::generate())?;
        }
        enrolment
            .0
            .insert(node.clone(), Enrolled { key: keys::load(&file)?.public(), server: *group == Group::Server });
    }
    let endpoints: Vec<String> = plan.endpoints().iter().map(|url| format!("\"{url}\"")).collect();
    let config = format!("# Written by `zeta-bft fleet init`.\n[fleet]\nendpoints = [{}]\n", endpoints.join(", "));
    let enrolment = enrolment.to_string();
    for node in plan.nodes.keys() {
        let bundle = directory_of(directory, node);
        let put = |name: &str, text: &str| write(&bundle.join(name), text, 0o600);
        authority.issue(&bundle.join("client"), &user_of(node), Vec::new())?;
        put(OWNER, &format!("{}/{node}\n", plan.cluster))?;
        put(CA_CERTIFICATE, &authority.certificate)?;
        put("nodes", &enrolment)?;
        put(CONFIG, &config)?;
        if let Some(host) = plan.members.get(node) {
            // etcd checks a peer's source address against its certificate, and on loopback that is 127.0.0.1.
            let source = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()).then(|| "127.0.0.1".to_owned());
            authority.issue(&bundle.join("member"), MEMBER, [host.clone()].into_iter().chain(source).collect())?;
            put(ETCD_ENV, &etcd_environment(plan, node, host))?;
            put(ETCD_UNIT, ETCD_UNIT_TEXT)?;
        }
    }
    Ok(())
}

/// All of a member's settings but its file paths, which the unit passes.
fn etcd_environment(plan: &Plan, node: &str, host: &str) -> String {
    // etcd listens only on addresses, not on names.
    let listen = if host.parse::<IpAddr>().is_ok() { host } else { "0.0.0.0" };
    let peers: Vec<String> =
        plan.members.iter().map(|(name, host)| format!("{name}={}", plan.peer_url(host))).collect();
    let settings = [
        ("NAME", node.to_owned()),
        ("LISTEN_CLIENT_URLS", plan.client_url(listen).to_string()),
        ("ADVERTISE_CLIENT_URLS", plan.client_url(host).to_string()),
        ("LISTEN_PEER_URLS", plan.peer_url(listen).to_string()),
        ("INITIAL_ADVERTISE_PEER_URLS", plan.peer_url(host).to_string()),
        ("INITIAL_CLUSTER", peers.join(",")),
        ("INITIAL_CLUSTER_TOKEN", format!("zeta-bft-{}", plan.cluster)),
        ("CLIENT_CERT_AUTH", "true".into()),
        ("PEER_CLIENT_CERT_AUTH", "true".into()),
        ("PEER_CERT_ALLOWED_CN", MEMBER.into()),
        ("ENABLE_GRPC_GATEWAY", "false".into()),
        ("AUTO_COMPACTION_RETENTION", "5m".into()),
        ("SNAPSHOT_COUNT", "10000".into()),
    ];
    settings.map(|(name, value)| format!("ETCD_{name}={value}\n")).concat()
}

/// Installs a bundle on the node `CLUSTER/NODE`. `units` is the directory for etcd's unit; with `None`, the configuration and the unit
/// are left to NixOS. Returns whether the node is an etcd member.
pub(crate) fn install(
    bundle: &Path,
    paths: &FleetPaths,
    owner: &str,
    units: Option<&Path>,
) -> Result<bool, SetupError> {
    if bundle.join(OWNER).try_exists().is_ok_and(|exists| !exists) || bundle.is_file() {
        let node = owner.rsplit('/').next().unwrap_or(owner);
        let inside = [directory_of(bundle, node), bundle.join(node)].into_iter().find(|dir| dir.join(OWNER).exists());
        return Err(at(bundle)(match inside {
            Some(inside) => format!("this is not a node's bundle; run `zeta-bft fleet join {}`", inside.display()),
            None => {
                format!("no fleet bundle here; name a copy of DIR/nodes/{node}, which `zeta-bft fleet init DIR` writes")
            }
        }));
    }
    let meant_for = read(&bundle.join(OWNER))?;
    if meant_for.trim() != owner {
        let problem = format!("this bundle is for {}, but this node is {owner} (cluster/node)", meant_for.trim());
        return Err(at(bundle)(problem));
    }
    let is_member = bundle.join(ETCD_ENV).exists();
    let (public, secrets, member_secrets) = (paths.public(), paths.secrets(), paths.0.keys().join("fleet-etcd"));
    let mut files = vec![
        (STATUS_KEY, secrets.clone(), 0o600),
        (CLIENT_KEY, secrets, 0o600),
        (CLIENT_CERTIFICATE, public.clone(), 0o644),
        (CA_CERTIFICATE, public.clone(), 0o644),
        ("nodes", public.clone(), 0o644),
    ];
    if is_member {
        files.push(("member.key", member_secrets, 0o600));
        files.extend(["member.crt", ETCD_ENV].map(|name| (name, public.clone(), 0o644)));
        files.extend(units.map(|units| (ETCD_UNIT, units.to_owned(), 0o644)));
    }
    // The configuration comes last: it turns the fleet layer on.
    files.extend(units.map(|_| (CONFIG, paths.0.conf_d(), 0o644)));
    // Everything is read first, so that an incomplete bundle changes nothing.
    let texts = files.iter().map(|(name, ..)| read(&bundle.join(name))).collect::<Result<Vec<_>, _>>()?;
    for ((name, directory, mode), text) in files.into_iter().zip(texts) {
        make_directory(&directory, if mode == 0o600 { 0o700 } else { 0o755 })?;
        write(&directory.join(name), &text, mode)?;
    }
    Ok(is_member)
}
