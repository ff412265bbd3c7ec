//! Real Debian machines for tests: systemd as PID 1 in `systemd-nspawn`, booted in about a second.
//!
//! * A machine has its own processes, users, mounts and network. Its only interface is `lo`, so it has no route out.
//! * Its disk is an overlay on a base image that `debootstrap` builds once and [`Lab`] caches.
//! * [`Machine::kill`] simulates a power loss, except that the host's page cache and clock survive. [`Machine::freeze`]
//!   simulates a stalled virtual machine.
//! * Each test run keeps its files in one locked directory, which [`Lab::close`] removes. If a run dies, the next
//!   [`Lab::open`] removes its processes, network namespaces and files.
//!
//! Where the host has both cgroup v1 and v2 (hybrid mode), a machine still gets a cgroup v2 tree, but without
//! controllers: `MemoryMax=` and `CPUQuota=` are accepted there and do nothing.

mod command;
mod host;
mod image;
mod machine;
mod unavailable;

pub use command::{Done, await_lasting, await_true, run};
pub use host::Lab;
pub use image::{Layer, Release};
pub use machine::Machine;
pub use unavailable::Unavailable;
