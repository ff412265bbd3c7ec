//! Transports between processes (gRPC, TLS, HTTP, pulse files), and the keys and roster that identify processes.

pub mod exposition;
pub mod grpc;
pub mod http;
pub mod http_client;
pub mod keys;
pub mod listening;
pub mod metrics;
pub mod pulse;
pub mod roster;
pub mod route_table;
pub mod socket_table;

/// The messages of `proto/zeta/bft/v1`, with their gRPC clients and servers.
#[allow(clippy::all)]
pub mod v1 {
    pub use zeta_bft_core::wire::v1::*;

    include!(concat!(env!("OUT_DIR"), "/zeta.bft.v1.rs"));
}

/// Generated from `proto/zeta/bft/diagnosis/v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod diagnosis_v1 {
    include!(concat!(env!("OUT_DIR"), "/zeta.bft.diagnosis.v1.rs"));
}

/// Generated from `proto/zeta/bft/runbook/v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod runbook_v1 {
    include!(concat!(env!("OUT_DIR"), "/zeta.bft.runbook.v1.rs"));
}
