//! Tests the NixOS module by evaluating it with a real Nix against a small stand-in for nixpkgs (`system.nix`).
//! With `ZETA_BFT_NIXPKGS_LIB` set to a checkout of nixpkgs.lib, the real module system is used.
//!
//! Needs `nix-instantiate` and `jq`, but no nixpkgs, store or network.

mod configuration;
mod defaults;
mod examples;
mod flake;
mod fleet;
mod host;
mod k3s;
mod metrics;
mod nix;
mod package;
mod personas;
mod posts;
mod rollout;
mod units;
