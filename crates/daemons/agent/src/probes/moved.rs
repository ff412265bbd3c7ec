//! Notices that a service has moved to another address without systemd's knowledge, as after `nginx -s reload`.
//!
//! An agent cannot see which process holds another user's socket, but it can see the socket's owner. So a service counts
//! as moved if the user that listened on the probe's port now listens on an address that is new since the last pass.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_net::socket_table::{self, State};

/// How old a reading of the socket tables may be when a probe passes. All probes share one, because it is costly.
const MAX_AGE: Duration = Duration::from_mins(5);

/// Each listening TCP socket's address and owner.
#[derive(Clone, Debug, Default)]
pub(super) struct Listeners(Arc<BTreeSet<(SocketAddr, u32)>>);

static LATEST: Mutex<Option<(Timestamp, Listeners)>> = Mutex::new(None);

impl Listeners {
    /// A reading that is not older than `since`.
    pub(super) async fn recent(since: Timestamp) -> Self {
        let latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match latest {
            Some((at, listeners)) if clock::now() < at + MAX_AGE && at >= since => listeners,
            _ => Self::read().await,
        }
    }

    pub(super) async fn read() -> Self {
        let read = || ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(read_table).collect();
        let listeners = Self(Arc::new(tokio::task::spawn_blocking(read).await.unwrap_or_default()));
        *LATEST.lock().unwrap_or_else(PoisonError::into_inner) = Some((clock::now(), listeners.clone()));
        listeners
    }

    fn owner_of(&self, port: u16) -> Option<u32> {
        self.0.iter().find(|(address, _)| address.port() == port).map(|(_, owner)| *owner)
    }

    /// Whether the user that listened on `port` has begun to listen elsewhere by the time of the `later` reading.
    pub(super) fn has_moved(&self, port: u16, later: &Self) -> bool {
        let owner = self.owner_of(port);
        later.0.difference(&self.0).any(|(_, new_owner)| Some(*new_owner) == owner)
    }
}

/// The kernel lists the listening sockets first, so the connections of a busy node are not read.
fn read_table(path: &str) -> impl Iterator<Item = (SocketAddr, u32)> {
    let lines =
        std::fs::File::open(path).into_iter().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    let sockets = lines.filter_map(|line| socket_table::parse_line(&line));
    sockets.take_while(|socket| socket.state == State::Listen).map(|socket| (socket.local_address, socket.uid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_address_of_the_same_user_is_a_move() {
        let listeners = |all: &[(u16, u32)]| {
            Listeners(Arc::new(
                all.iter().map(|&(port, uid)| (SocketAddr::from(([127, 0, 0, 1], port)), uid)).collect(),
            ))
        };
        let before = listeners(&[(22, 0), (80, 0)]);
        assert!(before.has_moved(80, &listeners(&[(22, 0), (8080, 0)])));
        assert!(!before.has_moved(80, &listeners(&[(22, 0)])));
        assert!(!before.has_moved(80, &listeners(&[(22, 0), (8080, 33)])));
    }
}
