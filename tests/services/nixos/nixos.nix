# A stand-in for the options of NixOS that the module reads or sets.
{ lib, pkgs, ... }:

let
  inherit (lib) mkOption types;

  option = type: default: mkOption { inherit type default; };
  strings = option (types.listOf types.str) [ ];
  value = (pkgs.formats.toml { }).type;
in
{
  imports = [ ./systemd.nix ];

  options = {
    assertions = option
      (types.listOf (types.submodule {
        options = { assertion = mkOption { type = types.bool; }; message = mkOption { type = types.str; }; };
      }))
      [ ];
    warnings = strings;
    networking.hostName = option types.str "nixos";
    networking.firewall = {
      enable = option types.bool true;
      extraCommands = option types.lines "";
      extraInputRules = option types.lines "";
    };
    networking.nftables.enable = option types.bool false;
    environment.pathsToLink = strings;
    environment.variables = option (types.attrsOf types.str) { };
    environment.systemPackages = option (types.listOf types.package) [ ];
    environment.etc = option
      (types.attrsOf (types.submodule {
        options = {
          text = option (types.nullOr types.lines) null;
          source = option (types.nullOr types.path) null;
          mode = option (types.strMatching "0[0-7]{3}|symlink") "symlink";
        };
      }))
      { };
    users.groups = option
      (types.attrsOf (types.submodule { options = { gid = option (types.nullOr types.int) null; members = strings; }; }))
      { };
    users.users = option
      (types.attrsOf (types.submodule {
        options = {
          isSystemUser = option types.bool false;
          isNormalUser = option types.bool false;
          group = option types.str "";
          description = option types.str "";
          home = option types.path "/var/empty";
          createHome = option types.bool false;
          useDefaultShell = option types.bool false;
          extraGroups = strings;
          packages = option (types.listOf types.package) [ ];
        };
      }))
      { };
    boot.kernel.sysctl = option (types.attrsOf (types.nullOr types.str)) { };
    nix.settings = option (types.attrsOf value) { };
    nixpkgs.config.allowUnfreePredicate = option types.raw (_: false);
    programs.nix-ld.enable = option types.bool false;
    security.sudo.enable = option types.bool true;
    security.sudo.extraRules = option
      (types.listOf (types.submodule {
        options = lib.genAttrs [ "users" "groups" "commands" ] (_: option (types.listOf value) [ ]) // { runAs = option types.str "ALL:ALL"; };
      }))
      [ ];
    services.k3s.extraFlags = option (types.oneOf [ types.str (types.listOf types.str) ]) [ ];
    services.k3s.disableAgent = option types.bool false;
    services.k3s.nodeName = option (types.nullOr types.str) null;
    services.k3s.nodeExternalIP = option (types.nullOr types.str) null;
    services.k3s.nodeIP = option (types.nullOr types.str) null;
    services.k3s.configPath = option (types.nullOr types.path) null;
    services.k3s.serverAddr = option types.str "";
    services.k3s.enable = option types.bool false;
    services.k3s.package = option types.package pkgs.k3s;
    services.k3s.role = option (types.enum [ "server" "agent" ]) "server";
    # Of the older module, which the examples replace.
    zeta.aiAgents.enable = option (types.attrsOf types.bool) { };
  };
}
