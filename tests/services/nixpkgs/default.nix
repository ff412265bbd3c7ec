# The flake's package and VM test, and the NixOS examples, with a real nixpkgs in place of both of the flake's inputs.
#
# `tree` is the path of nixpkgs. `snippets` is the directory into which ./run has copied the examples and the manual's snippets.
{ tree, snippets }:

let
  system = builtins.currentSystem;
  pkgs = import tree { inherit system; config = { }; overlays = [ ]; };
  inherit (pkgs) lib;

  nixpkgs = { inherit lib; legacyPackages.${system} = pkgs; };
  flake = (import ../../../flake.nix).outputs { self = flake; inherit nixpkgs; nixpkgs-rust = nixpkgs; };

  machine = {
    boot.loader.grub.enable = false;
    fileSystems."/" = { device = "/dev/vda"; fsType = "ext4"; };
    system.stateVersion = lib.trivial.release;
    services.k3s.enable = true;
  };
  # A machine that has the shell loops' module and user.
  loops = {
    options.zeta.aiAgents.enable = lib.mkOption { type = lib.types.attrsOf lib.types.bool; };
    config.users.users.zeta = { isNormalUser = true; extraGroups = [ "wheel" ]; };
  };
  worker.services.k3s = { role = "agent"; serverAddr = "https://192.0.2.1:6443"; tokenFile = "/etc/k3s-token"; };
  file = name: "${snippets}/${name}.nix";

  examples = {
    install = [ (file "install") ];
    from-shell-loops = [ loops (file "from-shell-loops") ];
    migration = [ loops (file "migration") ];
    worker = [ loops (file "migration") worker ];
    separate-users = [ loops (file "migration") (file "separate-users") ];
    vm-node = [ ../nixos/vm/node.nix ];
  };

  # Our units and drop-ins, by their path below /etc/systemd/system.
  unitFiles = config:
    let
      isOurs = name: unit: unit.enable && builtins.match "(system-)?zeta.*" name != null;
      unitFile = name: unit: lib.nameValuePair (name + lib.optionalString (unit.overrideStrategy == "asDropin") ".d/overrides.conf") unit.text;
      dropIns = builtins.filter (package: package.name == "zeta-bft-generation.conf") config.systemd.packages;
      dropInFile = package: lib.nameValuePair (lib.removePrefix "/lib/systemd/system/" package.destination) package.text;
    in
    assert dropIns != [ ];
    lib.mapAttrs' unitFile (lib.filterAttrs isOurs config.systemd.units) // lib.listToAttrs (map dropInFile dropIns);

  evaluate = _: modules:
    let
      inherit (import "${tree}/nixos/lib/eval-config.nix" { inherit system; modules = [ flake.nixosModules.default machine ] ++ modules; }) config;
    in
    { derivation = config.system.build.toplevel.drvPath; units = unitFiles config; };
in
{
  package = flake.packages.${system}.default;
  vm = flake.checks.${system}.vm;
  names = builtins.attrNames examples;
  examples = lib.mapAttrs evaluate examples;
}
