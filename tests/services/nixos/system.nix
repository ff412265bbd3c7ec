# Evaluates deploy/nixos/zeta-bft.nix and `modules` with the stand-ins for NixOS and nixpkgs.
#
# ZETA_BFT_NIXPKGS_LIB may name a checkout of nixpkgs or nix-community/nixpkgs.lib. Its module system then replaces lib.nix.
{ modules, rust ? "1.100.0", prebuilt ? { } }:

let
  checkout = builtins.getEnv "ZETA_BFT_NIXPKGS_LIB";
  lib = if checkout == "" then import ./lib.nix else import "${checkout}/lib";

  pkgs = import ./pkgs.nix { inherit lib rust prebuilt; allowUnfree = config.nixpkgs.config.allowUnfreePredicate; };
  inherit (lib.evalModules {
    modules = [ ./nixos.nix ../../../deploy/nixos/zeta-bft.nix ] ++ modules;
    specialArgs = { inherit pkgs; };
  }) config;
in
{
  inherit config lib pkgs;
  failed = map (check: check.message) (lib.filter (check: !check.assertion) config.assertions);
}
