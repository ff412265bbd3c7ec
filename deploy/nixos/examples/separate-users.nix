# Gives each persona a user of its own. Import it beside from-shell-loops.nix.
{ lib, ... }:

let
  names = [ "otto" "lior" "vera" ];
  claims = "/var/lib/zeta-bus";
in
{
  zeta.bft = {
    user = lib.mkForce null;
    group = lib.mkForce null;
    allowSharedUid = lib.mkForce false;
    environment = lib.mkForce { ZETA_BUS_DIR = claims; };
    personas = lib.genAttrs names (name: { workingDir = "/var/lib/zeta/${name}/Zeta"; });
    k3s.personaKubeconfig = true;
  };

  # The CLIs are installed in each persona's home, where a bad release can be rolled back.
  programs.nix-ld.enable = true;

  # Each persona now has a /tmp of its own, so the claims move to a directory that this group shares.
  users.groups.zeta-bus.members = [ "zeta" ] ++ map (name: "zeta-${name}") names;
  systemd.tmpfiles.rules = [ "d ${claims} 2770 root zeta-bus -" ];
  environment.variables.ZETA_BUS_DIR = claims;
}
