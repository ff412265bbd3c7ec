//! What a node brings to the fleet: its status key, its etcd credential, and its list of enrolled nodes.

use crate::config::fleet::{FleetPaths, FleetSettings};
use crate::config::{ConfigError, owned_by_root};
use crate::fleet::enrolment::{Enrolled, Enrolment};
use crate::net::etcd::store::Store;
use crate::net::etcd::{Client, Credential};
use crate::protocol::signing::SigningKey;
use crate::protocol::types::PublicKey;
use crate::sys::files;
use crate::sys::keys::{self, KeyFileError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

pub(crate) const STATUS_KEY: &str = "status.pem";
pub(crate) const CLIENT_KEY: &str = "client.key";
pub(crate) const CLIENT_CERTIFICATE: &str = "client.crt";
pub(crate) const CA_CERTIFICATE: &str = "ca.crt";

#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error(transparent)]
    Key(#[from] KeyFileError),
    #[error(transparent)]
    Insecure(#[from] ConfigError),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
}

/// The key that `fleet join` installed, or else the one that the fleet process made at its first start.
pub(crate) fn load_key(paths: &FleetPaths) -> Result<Option<SigningKey>, IdentityError> {
    for file in [paths.secret(STATUS_KEY), paths.state().join(STATUS_KEY)] {
        match keys::load(&file) {
            Err(KeyFileError::Missing { .. }) => {}
            loaded => return Ok(Some(loaded?)),
        }
    }
    Ok(None)
}

pub(super) fn load_or_create_key(paths: &FleetPaths) -> Result<SigningKey, IdentityError> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(paths.state());
    made.map_err(|error| IdentityError::File { path: paths.state(), problem: error.to_string() })?;
    if let Some(key) = load_key(paths)? {
        return Ok(key);
    }
    let key = keys::generate();
    keys::save(&paths.state().join(STATUS_KEY), &key)?;
    Ok(key)
}

/// The list as it is on disk; empty if there is no file.
pub(crate) fn read_enrolment(paths: &FleetPaths) -> Result<Enrolment, IdentityError> {
    let file = paths.enrolment();
    let unusable = |problem: String| IdentityError::File { path: file.clone(), problem };
    let text = match files::read_text(&file, files::SMALL_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Enrolment::default()),
        text => text.map_err(|error| unusable(error.to_string()))?,
    };
    if paths.0.dir().is_none() {
        owned_by_root(&paths.public()).and_then(|()| owned_by_root(&file))?;
    }
    Enrolment::parse(&text).map_err(|error| unusable(error.to_string()))
}

/// The enrolled nodes. A node that the list leaves out still trusts its own key.
pub(crate) fn enrolment(
    paths: &FleetPaths,
    settings: &FleetSettings,
    own: Option<PublicKey>,
) -> Result<Enrolment, IdentityError> {
    let mut enrolment = read_enrolment(paths)?;
    if let Some(key) = own {
        enrolment.0.entry(settings.node.to_string()).or_insert(Enrolled { key, server: false });
    }
    Ok(enrolment)
}

/// The fleet's etcd, with this node's credential. Nothing is read or dialled yet.
pub(crate) fn store(paths: &FleetPaths, settings: &FleetSettings) -> Store {
    let credential = Credential {
        ca: paths.public().join(CA_CERTIFICATE),
        certificate: paths.public().join(CLIENT_CERTIFICATE),
        key: paths.secret(CLIENT_KEY),
    };
    Store::new(Client::new(settings.endpoints.clone(), credential), settings.cluster.as_str())
}
