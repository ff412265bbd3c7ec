//! Tests the fleet layer against Debian's etcd on loopback. The three-node test with real restarts is in
//! tests/node/system.

mod changes;
mod cluster;
mod committee;
mod released;
mod restricted;
mod setup;
mod slots;
mod warden;
