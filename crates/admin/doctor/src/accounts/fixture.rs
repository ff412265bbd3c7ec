//! Users for tests: the warden, and otto's wrapper and agent.

use super::{DaemonRole, DaemonUsers};
use zeta_bft_core::protocol::types::PersonaId;

/// Root and the three test users, in the format of `/etc/passwd`.
pub(crate) const PASSWD: &str = "root:x:0:0\nzeta-bft-warden:x:900:900\nzeta-bft-otto:x:901:901\nzeta-otto:x:902:902\n";

pub fn cast() -> DaemonUsers {
    let otto = PersonaId::new("otto").unwrap();
    let names = [
        (DaemonRole::Warden, "zeta-bft-warden"),
        (DaemonRole::Agent(otto.clone()), "zeta-bft-otto"),
        (DaemonRole::Wrapper(otto), "zeta-otto"),
    ];
    DaemonUsers { names: names.map(|(role, name)| (role, name.to_owned())).into() }
}
