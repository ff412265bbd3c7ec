# The test node, with the changes that the scenarios write to /etc/nixos/changes.
{ config, lib, ... }:

{
  imports = [ ./imitation/k3s.nix ]
    ++ map (name: /etc/nixos/changes + "/${name}") (builtins.attrNames (builtins.readDir /etc/nixos/changes));

  services.k3s.enable = true;
  # The node shares the host's clock, which may be unsynchronised.
  zeta.bft.subjects.k3s.ignored_faults = [ "clock-unsynchronised" "clock-unsynchronised-but-well" ];

  systemd.services = lib.mkIf config.zeta.bft.active {
    zeta-bft-rollout.environment = { ZETA_BFT_ROLLOUT_PAUSE = "0.5"; ZETA_BFT_ROLLOUT_PATIENCE = "150"; };
  };

  # A scenario kills otto. systemd must not restart it before the committee does, however slow the host is.
  zeta.bft.personas.otto.restartSec = 600;
}
