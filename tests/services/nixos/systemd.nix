# A stand-in for NixOS's systemd options. It renders units by the rules of nixpkgs' nixos/lib/systemd-lib.nix.
{ config, lib, pkgs, ... }:

let
  inherit (lib) concatStringsSep mapAttrsToList mkOption optionalAttrs optionalString types;

  option = type: default: mkOption { inherit type default; };
  strings = option (types.listOf types.str) [ ];
  packages = option (types.listOf types.package) [ ];
  scalar = types.oneOf [ types.bool types.int types.str types.path ];
  table = option (types.attrsOf (types.oneOf [ (types.listOf scalar) scalar ])) { };

  relations = {
    after = "After";
    before = "Before";
    wants = "Wants";
    requires = "Requires";
    bindsTo = "BindsTo";
    partOf = "PartOf";
    conflicts = "Conflicts";
  };
  common = lib.mapAttrs (_: _: strings) relations // {
    enable = option types.bool true;
    description = option types.str "";
    wantedBy = strings;
    unitConfig = table;
    overrideStrategy = option (types.enum [ "asDropinIfExists" "asDropin" ]) "asDropinIfExists";
  };
  units = more: option (types.attrsOf (types.submodule { options = common // more; })) { };

  line = key: value:
    if builtins.isList value then lib.concatMapStringsSep "" (line key) value
    else "${key}=${if builtins.isBool value then builtins.toJSON value else toString value}\n";
  lines = settings: concatStringsSep "" (mapAttrsToList line settings);

  unitSection = unit: "[Unit]\n" + lines (
    lib.mapAttrs' (name: key: lib.nameValuePair key unit.${name}) relations
    // optionalAttrs (unit.description != "") { Description = unit.description; }
    // unit.unitConfig);

  # It has no shell.
  defaultPath = with pkgs; [ coreutils findutils gnugrep gnused systemd ];
  serviceSection = service:
    let environment = { PATH = lib.makeBinPath (service.path ++ defaultPath); } // service.environment; in
    "[Service]\n"
    + line "Environment" (mapAttrsToList (name: value: builtins.toJSON "${name}=${value}") environment)
    + optionalString (!service.restartIfChanged) "X-RestartIfChanged=false\n"
    + optionalString (!service.stopIfChanged) "X-StopIfChanged=false\n"
    + lines service.serviceConfig;

  render = kind: section: lib.mapAttrs'
    (name: unit: lib.nameValuePair "${name}.${kind}" {
      inherit (unit) enable wantedBy overrideStrategy;
      text = unitSection unit + section unit + optionalString (unit.wantedBy != [ ]) "[Install]\n${line "WantedBy" unit.wantedBy}";
    })
    config.systemd."${kind}s";
in
{
  options.systemd = {
    package = option types.package pkgs.systemd;
    inherit packages;
    tmpfiles.rules = strings;
    services = units {
      serviceConfig = table;
      environment = option (types.attrsOf types.str) { };
      path = packages;
      restartIfChanged = option types.bool true;
      stopIfChanged = option types.bool true;
    };
    sockets = units { socketConfig = table; listenStreams = strings; };
    slices = units { sliceConfig = table; };
    timers = units { timerConfig = table; };
    targets = units { };
    units = units { text = mkOption { type = types.str; }; };
  };

  config.systemd.units =
    render "service" serviceSection
    // render "socket" (socket: "[Socket]\n" + lines socket.socketConfig + line "ListenStream" socket.listenStreams)
    // render "slice" (slice: "[Slice]\n" + lines slice.sliceConfig)
    // render "timer" (timer: "[Timer]\n" + lines timer.timerConfig)
    // render "target" (_: "");
}
