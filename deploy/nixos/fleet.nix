# The fleet layer (../../docs/fleet.md): the options below `zeta.bft.fleet`, its table in node.toml, and its units.
# `metrics` comes from metrics.nix, and `service` from shipped-units.nix.
{ cfg, lib, pkgs, metrics, service }:

let
  inherit (lib) filterAttrs literalExpression mkEnableOption mkOption optionalAttrs types;
  inherit (cfg) fleet;

  on = fleet.endpoints != [ ];
  nullable = type: description: mkOption { type = types.nullOr type; default = null; inherit description; };
  duration = types.strMatching "[0-9]+(ms|s|m|h|d)";
in
{
  options = {
    endpoints = mkOption {
      type = types.listOf types.str;
      default = [ ];
      example = [ "https://node-1:2479" ];
      description = "The fleet's etcd. Empty turns the fleet layer off. `zeta-bft fleet join` installs the keys.";
    };
    workerSlots = nullable types.ints.positive "How many workers may restart k3s at once. Default: 1.";
    interval = nullable duration "Time between two status updates. Default: 5s.";
    pageAfter = nullable duration "How long a repair may wait for a slot, or a node hold one, before a page. Default: 5m.";
    metrics = nullable types.str "The fleet process's scrape address. Default: port 9463, on loopback unless `metrics.allowFrom` is set.";
    etcd = {
      enable = mkEnableOption "this node's member of the etcd that `zeta-bft fleet init` set up";
      package = mkOption {
        type = types.package;
        default = pkgs.etcd;
        defaultText = literalExpression "pkgs.etcd";
        description = "The etcd package.";
      };
    };
  };

  settings = optionalAttrs on {
    fleet = filterAttrs (_: value: value != null) {
      inherit (fleet) endpoints interval;
      metrics = if fleet.metrics == null && metrics.isOpen then metrics.address 9463 else fleet.metrics;
      worker_slots = fleet.workerSlots;
      page_after = fleet.pageAfter;
    };
  };

  services = optionalAttrs on {
    # A switch may restart it at any time: a slot that it holds stays held.
    zeta-bft-fleet = service "zeta-bft-fleet.service" (_: { }) // { restartIfChanged = true; };
  } // optionalAttrs fleet.etcd.enable {
    # A switch does not restart it, so that switching several members at once cannot cost etcd its quorum.
    zeta-bft-etcd = service "../fleet/zeta-bft-etcd.service" (unit: {
      ExecStart = builtins.replaceStrings [ "/usr/bin/etcd" ] [ "${fleet.etcd.package}/bin/etcd" ] unit.ExecStart;
    });
  };
}
