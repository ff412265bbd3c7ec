//! Keeps the public API `zeta_bft::wire` of earlier releases working.

pub use zeta_bft_core::wire::{
    DESCRIPTORS, MAX_AGENTS as MAX_GUARDIANS, MAX_ATTESTATIONS, MAX_PAYLOAD, MAX_REASON, Proto, decode_envelope,
    encode_envelope, max_payload,
};
pub mod v1 {
    #[cfg(not(feature = "node"))]
    pub use zeta_bft_core::compat::wire::v1::*;
    #[cfg(feature = "node")]
    pub use zeta_bft_net::compat::v1::*;
}
