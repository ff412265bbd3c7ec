//! Reads the etcd member settings from a node's bundle (the files that `fleet join` installs), and checks whether the
//! running etcd would accept that member.

use super::bundle::{CONFIG, DATA_SUBDIRECTORY, ETCD_ENV};
use super::{SetupError, at, read};
use crate::etcd::store::Store;
use crate::etcd::{Client, Credential, PROBE_LIMIT};
use crate::identity::{CA_CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY};
use crate::members::{EtcdHealth, RESTRICTED, RESTRICTED_ADVICE};
use crate::paths::FleetPaths;
use crate::settings::Endpoint;
use std::path::{Path, PathBuf};

/// Why an etcd member would fail to start, or would harm the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("this bundle is outdated: its etcd member has been retired or replaced")]
    Outdated,
    #[error("etcd knows this member, but its data is not on this machine, so it cannot start")]
    DataLost,
}

pub(crate) struct Membership {
    client_url: Endpoint,
    peer_url: Endpoint,
    /// The suffix of etcd's data directory: `/ID` for a member that was added to a running etcd, otherwise empty.
    subdirectory: String,
    data: PathBuf,
    /// Whether this bundle (the node's set-up files from `fleet init`) is outdated. That is so if it describes an
    /// original etcd member, but the node is already set up as a member that was added later.
    is_superseded: bool,
    store: Store,
}

pub(crate) fn setting<'a>(environment: &'a str, name: &str) -> &'a str {
    environment.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

impl Membership {
    /// Reads the settings of a node's etcd member from `bundle`, the directory with that node's fleet configuration and
    /// certificates. `None` if the node runs no etcd member.
    pub(crate) fn read(bundle: &Path, paths: &FleetPaths, cluster: &str) -> Result<Option<Self>, SetupError> {
        let file = bundle.join(ETCD_ENV);
        let config = bundle.join(CONFIG);
        if !file.exists() {
            return Ok(None);
        }
        let environment = read(&file)?;
        let url = |name| Endpoint::parse(setting(&environment, name)).map_err(at(&file));
        let client_url = url("ETCD_ADVERTISE_CLIENT_URLS")?;
        let peer_url = url("ETCD_INITIAL_ADVERTISE_PEER_URLS")?;
        let table: toml::Table = read(&config)?.parse().map_err(at::<toml::de::Error>(&config))?;
        let urls = table.get("fleet").and_then(|fleet| fleet.get("endpoints")?.as_array()).into_iter().flatten();
        let mut endpoints: Vec<_> = urls.filter_map(|url| Endpoint::parse(url.as_str()?).ok()).collect();
        if !endpoints.contains(&client_url) {
            endpoints.push(client_url.clone());
        }
        let [ca, certificate, key] = [CA_CERTIFICATE, CLIENT_CERTIFICATE, CLIENT_KEY].map(|name| bundle.join(name));

        let subdirectory = setting(&environment, DATA_SUBDIRECTORY).to_owned();
        let installed = |name| read(&paths.public().join(name)).unwrap_or_default();
        let is_superseded = subdirectory.is_empty()
            && !setting(&installed(ETCD_ENV), DATA_SUBDIRECTORY).is_empty()
            && installed(CA_CERTIFICATE) == read(&ca)?;
        let data = paths.etcd_data().join(subdirectory.trim_start_matches('/'));
        let store = Store::new(Client::new(endpoints, Credential { ca, certificate, key }), cluster);
        Ok(Some(Self { client_url, peer_url, subdirectory, data, is_superseded, store }))
    }

    /// Whether the etcd member has data, judged by its write-ahead log. The database file is not checked, because a
    /// failed start also creates it.
    pub(crate) fn has_data(&self) -> bool {
        self.data.join("member/wal").exists()
    }

    /// Asks the other etcd members whether anything stops this member from joining. Returns `None` if nothing does, or
    /// if they have no quorum to answer, as during the first setup.
    pub(crate) async fn obstacle(&mut self) -> Option<Obstacle> {
        if self.is_superseded {
            return Some(Obstacle::Outdated);
        }
        let (health, listed) = self.store.probe(PROBE_LIMIT).await;
        if health.is_restricted {
            complain!("warning: {RESTRICTED}. This bundle is not checked against them. {RESTRICTED_ADVICE}");
        }
        let Some(own) = listed.iter().find(|member| member.has_peer_url(&self.peer_url)) else {
            return (!listed.is_empty()).then_some(Obstacle::Outdated);
        };
        let is_another = match self.subdirectory.strip_prefix('/') {
            Some(id) => id != format!("{:x}", own.id),
            None => own.is_awaited(),
        };
        if is_another {
            return Some(Obstacle::Outdated);
        }
        (own.has_started() && !self.is_up_in(&health) && !self.has_data()).then_some(Obstacle::DataLost)
    }

    pub(crate) async fn health(&mut self) -> EtcdHealth {
        self.store.probe(PROBE_LIMIT).await.0
    }

    pub(crate) fn is_up_in(&self, health: &EtcdHealth) -> bool {
        health.is_up(&self.client_url.to_string())
    }
}
