//! The Debian package on booted nodes. Needs root on Debian.

pub mod kube;
pub mod lab;
pub mod node;
pub mod outcomes;
pub mod stage;
pub mod vendors;
