//! A released conversion that only this crate can declare. Production never uses it.

use crate::process::protocol::SerialisedPermit;
use zeta_bft_core::compat::warden::{ActionPermit, current_permit};

impl From<&ActionPermit> for SerialisedPermit {
    fn from(permit: &ActionPermit) -> Self {
        current_permit(permit).into()
    }
}
