//! A node's fleet identity: its status key, its etcd credential, and its list of enrolled nodes.

pub mod expiry;
pub(crate) mod trust;

use crate::enrolment::{Enrolled, Enrolment};
use crate::etcd::store::Store;
use crate::etcd::{Client, Credential};
use crate::identity::trust::Anchor;
use crate::list::{NodeList, serial_of_file};
use crate::paths::FleetPaths;
use crate::settings::{Endpoint, FleetSettings};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_host::files;
use zeta_bft_host::paths::Manager;
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_settings::{merged::ConfigError, ownership::owned_by_root};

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
    for file in [paths.secret(STATUS_KEY), paths.state().join(STATUS_KEY)] {
        match keys::load(&file) {
            Err(KeyFileError::Missing { .. }) => {}
            loaded => return Ok(Some(loaded?)),
        }
    }
    Ok(None)
}

pub fn load_or_create_key(paths: &FleetPaths) -> Result<SigningKey, IdentityError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(paths.state());
    made.map_err(|error| IdentityError::File { path: paths.state(), problem: error.to_string() })?;
    if let Some(key) = load_key(paths)? {
        return Ok(key);
    }
    let key = keys::generate();
    keys::save(&paths.state().join(STATUS_KEY), &key)?;
    Ok(key)
}

/// Reads the root-owned enrolment file, without applying any signed node list. A missing file gives an empty enrolment.
pub(crate) fn read_enrolment(paths: &FleetPaths) -> Result<Enrolment, IdentityError> {
    let file = paths.enrolment();
    let unusable = |problem: String| IdentityError::File { path: file.clone(), problem };
    let text = match files::read_text(&file, files::SMALL_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Enrolment::default()),
        text => text.map_err(|error| unusable(error.to_string()))?,
    };
    if Manager::of(&paths.0) == Manager::Systemd {
        owned_by_root(&paths.public()).and_then(|()| owned_by_root(&file))?;
    }
    Enrolment::parse(&text).map_err(|error| unusable(error.to_string()))
}

pub(crate) fn anchor(paths: &FleetPaths, settings: &FleetSettings) -> Option<Anchor> {
    Anchor::read(&paths.public().join(CA_CERTIFICATE), settings.cluster.as_str())
}

fn installed_serial(paths: &FleetPaths) -> u64 {
    files::read_text(&paths.enrolment(), files::SMALL_FILE).map_or(0, |text| serial_of_file(&text))
}

/// The signed node list that the fleet process saved from etcd. `None` if it is missing, fails verification, or is
/// older than the list that `fleet join` installed.
pub(crate) fn signed_list(paths: &FleetPaths, settings: &FleetSettings) -> Option<NodeList> {
    let value = read_state(paths, SIGNED_LIST)?;
    anchor(paths, settings)?.list(&value).filter(|list| list.serial >= installed_serial(paths))
}

/// Reads a state file with a size limit and without following links, because the caller may be root and the
/// unprivileged fleet process can write these files.
fn read_state(paths: &FleetPaths, name: &str) -> Option<Vec<u8>> {
    files::open_plain(&paths.state().join(name)).and_then(|file| files::read_limited(file, files::SMALL_FILE)).ok()
}

/// The serial of the newest node list that this node has; 0 if it has none.
pub(crate) fn list_serial(paths: &FleetPaths, settings: &FleetSettings) -> u64 {
    signed_list(paths, settings).map_or_else(|| installed_serial(paths), |list| list.serial)
}

/// The fleet's enrolled nodes. Reads the root-owned enrolment file, then applies the signed node list if that is newer.
pub fn listed(paths: &FleetPaths, settings: &FleetSettings) -> Result<Enrolment, IdentityError> {
    let local = read_enrolment(paths)?;
    let Some(list) = signed_list(paths, settings).filter(|list| list.serial > installed_serial(paths)) else {
        return Ok(local);
    };
    list.applied_to(local)
        .map_err(|error| IdentityError::File { path: paths.state().join(SIGNED_LIST), problem: error.to_string() })
}

/// The enrolled nodes. If this node is not listed, it is added with the key `own`, so that it still trusts its own
/// status.
pub fn enrolment(
    paths: &FleetPaths,
    settings: &FleetSettings,
    own: Option<PublicKey>,
) -> Result<Enrolment, IdentityError> {
    let mut enrolment = listed(paths, settings)?;
    if let Some(key) = own {
        enrolment.0.entry(settings.node.to_string()).or_insert(Enrolled { key, server: false });
    }
    Ok(enrolment)
}

/// The certificate that `fleet join` installed, or the renewed one that the fleet process has saved.
pub(crate) fn client_certificate(paths: &FleetPaths, settings: &FleetSettings) -> PathBuf {
    let installed = paths.public().join(CLIENT_CERTIFICATE);
    let is_renewed = || {
        let new = read_state(paths, CLIENT_CERTIFICATE)?;
        let old = files::read_regular(&installed, files::SMALL_FILE);
        Some(anchor(paths, settings)?.renews(&new, &old.ok()?))
    };
    if is_renewed() == Some(true) { paths.state().join(CLIENT_CERTIFICATE) } else { installed }
}

/// The configured etcd endpoints, updated with the members added or removed by the signed node list. Never empty.
fn endpoints(paths: &FleetPaths, settings: &FleetSettings) -> Vec<Endpoint> {
    let list = signed_list(paths, settings).unwrap_or_default();
    let mut endpoints = settings.endpoints.clone();
    endpoints.retain(|endpoint| !list.removed_endpoints.contains(&endpoint.to_string()));
    for endpoint in list.endpoints.iter().filter_map(|url| Endpoint::parse(url).ok()) {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    if endpoints.is_empty() { settings.endpoints.clone() } else { endpoints }
}

/// A client for the fleet's etcd, with this node's credential. It connects on first use.
pub fn store(paths: &FleetPaths, settings: &FleetSettings) -> Store {
    let credential = Credential {
        ca: paths.public().join(CA_CERTIFICATE),
        certificate: client_certificate(paths, settings),
        key: paths.secret(CLIENT_KEY),
    };
    Store::new(Client::new(endpoints(paths, settings), credential), settings.cluster.as_str())
}
