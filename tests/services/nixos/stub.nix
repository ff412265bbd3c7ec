# Everything that the evaluation tests look at. MODULE is what an operator would write into configuration.nix.
#
#   nix-instantiate --eval --strict --json --store dummy:// tests/services/nixos/stub.nix --arg user 'MODULE'
{ user ? { }, rust ? "1.100.0" }:

let
  inherit (import ./system.nix { modules = [ user ]; inherit rust; }) config lib pkgs failed;
  inherit (config.zeta.bft) package settings;

  # In JSON, a derivation would be only its path.
  etcFile = file: {
    inherit (file) text mode;
    source = { script = file.source.script or null; toml = file.source.toml or null; };
  };
  textsBy = key: packages: lib.listToAttrs (map (each: lib.nameValuePair each.${key} (each.text or null)) packages);

  # The store paths that a text names without depending on them. Nix would not build these, and would collect them as garbage.
  withoutContext = text:
    let
      namesIn = text: lib.concatLists (lib.filter builtins.isList (builtins.split "/nix/store/[a-z0-9]{32}-([[:alnum:]._+-]+)" text));
      context = map (lib.removeSuffix ".drv") (lib.concatMap namesIn (lib.attrNames (builtins.getContext text)));
    in
    lib.filter (name: !lib.elem name context) (namesIn text);
  texts = [ (builtins.toJSON settings) ] ++ config.systemd.tmpfiles.rules ++ lib.mapAttrsToList (_: unit: unit.text) config.systemd.units;
in
{
  inherit failed settings;
  inherit (config) warnings;
  withoutContext = lib.concatMap withoutContext texts;
  etc = lib.mapAttrs (_: etcFile) config.environment.etc;
  users = config.users.users;
  groups = lib.attrNames config.users.groups;
  inherit (config.environment) pathsToLink;
  inherit (config.networking) firewall;
  tmpfiles = config.systemd.tmpfiles.rules;
  commands = textsBy "name" config.environment.systemPackages;
  inherit (config.systemd) services sockets slices targets timers;
  dropIns = textsBy "destination" config.systemd.packages;
  program = "${package}/bin/zeta-bft";
  package = { inherit (package) name; inherit (package.build) meta doCheck postInstall; lock = package.build.cargoLock.lockFile; };
  pkgs = { inherit (pkgs) bash coreutils curl etcd openssl util-linux; };
}
