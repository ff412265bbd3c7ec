//! A node's fleet identity: its status key, its etcd credential, and its list of enrolled nodes.

pub mod expiry;
pub(crate) mod trust;

use crate::enrolment::{EnrolledNode, Enrolment};
use crate::etcd::store::FleetStore;
use crate::etcd::{EtcdClient, EtcdCredential};
use crate::identity::trust::TrustAnchor;
use crate::list::{NodeList, parse_serial_comment};
use crate::paths::FleetPaths;
use crate::settings::{EtcdEndpoint, FleetSettings};
use encoding_rs::UTF_8;
use std::io::ErrorKind;
use std::path::PathBuf;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_settings::{merged::ConfigError, ownership::check_owned_by_root};

pub(crate) const STATUS_KEY: &str = "status.pem";
pub(crate) const CLIENT_KEY: &str = "client.key";
pub const CLIENT_CERTIFICATE: &str = "client.crt";
pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
pub(crate) const MEMBER_CERTIFICATE: &str = "member.crt";
pub const SIGNED_LIST: &str = "nodes.signed";

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error(transparent)]
    Insecure(#[from] ConfigError),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
}

/// Loads the key that signs this node's status reports. Prefers the key that `fleet join` installed to the one that the
/// fleet process generated at its first start.
pub fn load_key(paths: &FleetPaths) -> Result<Option<SigningKey>, IdentityError> {
    for file in [paths.secret_file(STATUS_KEY), paths.state_dir().join(STATUS_KEY)] {
        match keys::load(&file) {
            Err(KeyFileError::Missing { .. }) => {}
            loaded => return Ok(Some(loaded?)),
        }
    }
    Ok(None)
}

pub fn load_or_create_key(paths: &FleetPaths) -> Result<SigningKey, IdentityError> {
    let created = files::create_directories(paths.state_dir(), 0o700);
    created.map_err(|error| IdentityError::File { path: paths.state_dir(), problem: error.to_string() })?;

    if let Some(key) = load_key(paths)? {
        return Ok(key);
    }
    let key = keys::generate();
    keys::save(&paths.state_dir().join(STATUS_KEY), &key)?;
    Ok(key)
}

/// Reads the root-owned enrolment file, without applying any signed node list. A missing file gives an empty enrolment.
pub(crate) fn read_enrolment_file(paths: &FleetPaths) -> Result<Enrolment, IdentityError> {
    let file = paths.enrolment_file();
    let unusable = |problem: String| IdentityError::File { path: file.clone(), problem };
    let bytes = match files::read_regular(&file, files::SMALL_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Enrolment::default()),
        bytes => bytes.map_err(|error| unusable(error.to_string()))?,
    };
    if ServiceManager::for_paths(&paths.0) == ServiceManager::Systemd {
        check_owned_by_root(&paths.public_config_dir())?;
        check_owned_by_root(&file)?;
    }
    Enrolment::parse(&UTF_8.decode(&bytes).0).map_err(|error| unusable(error.to_string()))
}

pub(crate) fn read_trust_anchor(paths: &FleetPaths, settings: &FleetSettings) -> Option<TrustAnchor> {
    TrustAnchor::read(&paths.public_config_dir().join(CA_CERTIFICATE), settings.cluster.as_str())
}

/// The serial of the node list that `fleet join` installed; 0 if there is none.
fn installed_list_serial(paths: &FleetPaths) -> u64 {
    files::read_text(&paths.enrolment_file(), files::SMALL_FILE).map_or(0, |text| parse_serial_comment(&text))
}

/// The signed node list that the fleet process saved from etcd. `None` if it is missing, fails verification, or is
/// older than the list that `fleet join` installed.
pub(crate) fn read_signed_list(paths: &FleetPaths, settings: &FleetSettings) -> Option<NodeList> {
    let value = read_state_file(paths, SIGNED_LIST)?;
    read_trust_anchor(paths, settings)?.verify_list(&value).filter(|list| list.serial >= installed_list_serial(paths))
}

/// Reads a state file with a size limit and without following links, because the caller may be root and the
/// unprivileged fleet process can write these files.
fn read_state_file(paths: &FleetPaths, name: &str) -> Option<Vec<u8>> {
    files::open_no_follow(&paths.state_dir().join(name))
        .and_then(|file| files::read_limited(file, files::SMALL_FILE))
        .ok()
}

/// The serial of the newest node list that this node has; 0 if it has none.
pub(crate) fn newest_list_serial(paths: &FleetPaths, settings: &FleetSettings) -> u64 {
    read_signed_list(paths, settings).map_or_else(|| installed_list_serial(paths), |list| list.serial)
}

/// The fleet's enrolled nodes. Reads the root-owned enrolment file, then applies the signed node list if that is newer.
pub fn read_enrolled_nodes(paths: &FleetPaths, settings: &FleetSettings) -> Result<Enrolment, IdentityError> {
    let local = read_enrolment_file(paths)?;
    let Some(list) = read_signed_list(paths, settings).filter(|list| list.serial > installed_list_serial(paths)) else {
        return Ok(local);
    };
    list.apply_to_enrolment(local)
        .map_err(|error| IdentityError::File { path: paths.state_dir().join(SIGNED_LIST), problem: error.to_string() })
}

/// The enrolled nodes. If this node is not listed, it is added with `own_key`, so that it still trusts its own
/// status.
pub(crate) fn enrolment_with_self(
    paths: &FleetPaths,
    settings: &FleetSettings,
    own_key: Option<PublicKey>,
) -> Result<Enrolment, IdentityError> {
    let mut enrolment = read_enrolled_nodes(paths, settings)?;
    if let Some(key) = own_key {
        enrolment.0.entry(settings.node.to_string()).or_insert(EnrolledNode { key, is_server: false });
    }
    Ok(enrolment)
}

/// The certificate that `fleet join` installed, or the renewed one that the fleet process has saved.
pub(crate) fn client_certificate_path(paths: &FleetPaths, settings: &FleetSettings) -> PathBuf {
    let installed = paths.public_config_dir().join(CLIENT_CERTIFICATE);
    if let Some(new) = read_state_file(paths, CLIENT_CERTIFICATE)
        && let Ok(old) = files::read_regular(&installed, files::SMALL_FILE)
        && let Some(trust_anchor) = read_trust_anchor(paths, settings)
        && trust_anchor.is_renewal(&new, &old)
    {
        return paths.state_dir().join(CLIENT_CERTIFICATE);
    }
    installed
}

/// The configured etcd endpoints, updated with the members added or removed by the signed node list. Never empty.
fn current_endpoints(paths: &FleetPaths, settings: &FleetSettings) -> Vec<EtcdEndpoint> {
    let list = read_signed_list(paths, settings).unwrap_or_default();
    let mut endpoints = settings.endpoints.clone();
    endpoints.retain(|endpoint| !list.removed_endpoints.contains(&endpoint.to_string()));
    for endpoint in list.endpoints.iter().filter_map(|url| EtcdEndpoint::parse(url).ok()) {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    if endpoints.is_empty() { settings.endpoints.clone() } else { endpoints }
}

/// A client for the fleet's etcd, with this node's credential. It connects on first use.
pub fn open_store(paths: &FleetPaths, settings: &FleetSettings) -> FleetStore {
    let credential = EtcdCredential {
        ca: paths.public_config_dir().join(CA_CERTIFICATE),
        certificate: client_certificate_path(paths, settings),
        key: paths.secret_file(CLIENT_KEY),
    };
    FleetStore::new(EtcdClient::new(current_endpoints(paths, settings), credential), settings.cluster.as_str())
}
