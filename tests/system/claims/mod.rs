//! The claims, by area.

mod adopt;
mod crashes;
mod doctor;
mod faults;
mod fleet;
mod hand;
mod install;
mod isolation;
mod k3s;
mod k3s_credential;
mod k3s_faults;
mod k3s_setup;
mod lookout;
mod machines;
mod operator;
mod rungs;
mod vendor_clis;
mod vendor_presets;

use super::Show;

/// A claim, and what shows it.
type Claim = (&'static str, Show);

/// Every claim.
pub fn all() -> impl Iterator<Item = Claim> {
    // The longest first: two nodes at a time are then done soonest.
    [
        fleet::CLAIMS,
        vendor_clis::CLAIMS,
        vendor_presets::CLAIMS,
        crashes::CLAIMS,
        k3s::CLAIMS,
        lookout::CLAIMS,
        k3s_faults::CLAIMS,
        k3s_setup::CLAIMS,
        operator::CLAIMS,
        hand::CLAIMS,
        faults::CLAIMS,
        install::CLAIMS,
        adopt::CLAIMS,
        isolation::CLAIMS,
        doctor::CLAIMS,
        rungs::CLAIMS,
        k3s_credential::CLAIMS,
        machines::CLAIMS,
    ]
    .into_iter()
    .flatten()
    .copied()
}

/// A table of claims, each named as the function that shows it.
macro_rules! claims {
    ($($name:ident),* $(,)?) => {
        pub const CLAIMS: &[super::Claim] = &[$((stringify!($name), $name)),*];
    };
}
use claims;
