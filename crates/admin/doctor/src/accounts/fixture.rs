//! Users for tests: the warden, and otto's wrapper and agent.

use super::{Cast, Role};
use zeta_bft_core::protocol::types::PersonaId;

/// Root and the three test users, in the format of `/etc/passwd`.
pub const PASSWD: &str = "root:x:0:0\nzeta-bft-warden:x:900:900\nzeta-bft-otto:x:901:901\nzeta-otto:x:902:902\n";

pub fn cast() -> Cast {
    let otto = PersonaId::new("otto").unwrap();
    let names = [
        (Role::Warden, "zeta-bft-warden"),
        (Role::Agent(otto.clone()), "zeta-bft-otto"),
        (Role::Wrapper(otto), "zeta-otto"),
    ];
    Cast { names: names.map(|(role, name)| (role, name.to_owned())).into() }
}
