//! Says that the host has lost an address of the Node that the pods do not need.

use super::warning;
use std::net::IpAddr;
use zeta_bft_published::warnings::Warning;

pub(crate) fn lost_address_notice(address: &IpAddr) -> Warning {
    let text =
        format!("the host no longer has {address}, a second InternalIP of the Node, of a family that its pods lack");
    let next_step = "Nothing is needed. k3s lists the present address at its next start.";
    Warning { page: false, ..warning::paging(format!("address {address}"), text, next_step) }
}
