//! The sources other than logs. Those that take a `root` read files below it: `/`, except in tests.

pub(crate) mod changes;
pub(crate) mod committee;
pub(crate) mod configuration;
pub(crate) mod datastore;
pub(crate) mod disks;
pub(crate) mod files;
pub(crate) mod host;
pub(crate) mod k3s;
pub(crate) mod network;
pub(crate) mod ports;
#[cfg(test)]
mod tests;
pub(crate) mod unit;
