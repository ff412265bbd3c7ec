//! Keeps the public API `zeta_bft::doctor::port` of earlier releases working.

use super::accounts::{Accounts, Cast, Role};
use super::finding::Section;
use crate::ownership::Unread;
use std::net::SocketAddr;
use tokio::net::unix::UCred;
use zeta_bft_doctor::port::AgentPort as Current;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub address: SocketAddr,
    pub holders: Result<Vec<u32>, Unread>,
    pub served_by: Option<u32>,
}

impl Port {
    pub fn of(address: SocketAddr, agent: Option<UCred>) -> Self {
        Self::released(Current::of(address, agent))
    }

    pub fn check(&self, role: &Role, (cast, accounts): (&Cast, &Accounts), section: &mut Section) {
        self.current().check(role, (&cast.current(), accounts), section);
    }

    pub(super) fn released(Current { address, holders, served_by }: Current) -> Self {
        Self { address, holders, served_by }
    }

    pub(super) fn current(&self) -> Current {
        let Self { address, holders, served_by } = self.clone();
        Current { address, holders, served_by }
    }
}
