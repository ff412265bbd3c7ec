# Converts the units in ../systemd to NixOS's options.
{ lib, program }:

let
  inherit (lib) concatStringsSep mapAttrs optionalAttrs;

  read = file:
    let
      parse = import ./unit-file.nix { inherit lib; };
      path = ../systemd + "/${file}";
    in
    # This also moves /usr/bin/zeta-bft-root.
    mapAttrs
      (_: mapAttrs (_: value: builtins.replaceStrings [ "/usr/bin/zeta-bft" ] [ program ] value))
      (mapAttrs (_: mapAttrs (_: v: if builtins.isList v then concatStringsSep "\n" v else v))
        (parse (builtins.readFile path)));

  lines = text: if text == "" then [ "" ] else lib.splitString "\n" text;
  words = text: builtins.filter (word: word != "") (lib.splitString " " (builtins.replaceStrings [ "\n" ] [ " " ] text));
  single = values: if builtins.length values == 1 then builtins.head values else values;

  # The [Unit] section. Documentation= names files of the Debian package.
  common = unit: {
    description = unit.Description;
    after = words (unit.After or "");
    before = words (unit.Before or "");
    wants = words (unit.Wants or "");
    requires = words (unit.Requires or "");
    bindsTo = words (unit.BindsTo or "");
    partOf = words (unit.PartOf or "");
    conflicts = words (unit.Conflicts or "");
    unitConfig = builtins.removeAttrs unit [
      "Description" "Documentation" "After" "Before" "Wants" "Requires" "BindsTo" "PartOf" "Conflicts"
    ];
  };

  # A service that a switch does not restart. `changes` maps the shipped [Service] settings to those that differ on NixOS.
  service = file: changes:
    let
      unit = read file;
      settings = mapAttrs (_: text: single (lines text)) unit.Service;
      # A program's libraries can be anywhere in the store, which is read-only.
      exec = optionalAttrs (settings ? ExecPaths) { ExecPaths = "${program} ${builtins.storeDir}"; };
    in
    common unit.Unit // {
      serviceConfig = settings // exec // changes settings;
      wantedBy = if lib.hasSuffix "@.service" file then [ ] else words (unit.Install.WantedBy or "");
      restartIfChanged = false;
      stopIfChanged = false;
    };
in
{ inherit common read service words; }
