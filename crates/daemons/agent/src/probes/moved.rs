//! Notices that a service has moved to another address without systemd's knowledge, as after `nginx -s reload`.
//!
//! An agent cannot see which process holds another user's socket, but it can see the socket's user and cgroup. So a
//! service counts as moved if the owner of the probe's port has begun to listen on another address since the last pass.

use zeta_bft_net::listening::{self, Listener};

/// The node's listening TCP sockets at one time.
#[derive(Debug, Default)]
pub(super) struct Listeners(Vec<Listener>);

impl Listeners {
    /// If the kernel does not list them, there are none, and no service counts as moved.
    pub(super) async fn read() -> Self {
        Self(tokio::task::spawn_blocking(listening::listeners).await.ok().and_then(Result::ok).unwrap_or_default())
    }

    /// Whether the owner of `port` has begun to listen elsewhere by the time of the `later` reading.
    pub(super) fn has_moved(&self, port: u16, later: &Self) -> bool {
        let owner = self.0.iter().find(|listener| listener.port == port).map(|listener| listener.owner);
        later.0.iter().any(|listener| Some(listener.owner) == owner && !self.0.contains(listener))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::listening::Owner;

    #[test]
    fn only_a_new_address_of_the_same_unit_is_a_move() {
        let listeners = |all: &[(u16, u64)]| {
            let of_root =
                |&(port, cgroup)| Listener { address: [0; 16], port, owner: Owner { uid: 0, cgroup: Some(cgroup) } };
            Listeners(all.iter().map(of_root).collect())
        };
        let before = listeners(&[(22, 1), (80, 2), (443, 2)]);
        assert!(before.has_moved(80, &listeners(&[(22, 1), (443, 2), (8080, 2)])));
        assert!(!before.has_moved(80, &listeners(&[(22, 1), (443, 2)])));
        assert!(!before.has_moved(80, &listeners(&[(22, 1), (443, 2), (8080, 3)])));
    }
}
