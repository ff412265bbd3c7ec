# The node of the flake's VM test, with the changes that the scenarios write to /etc/nixos/changes.
{
  imports = [ ../../../../services/nixos/vm/node.nix ./imitation/k3s.nix ]
    ++ map (name: /etc/nixos/changes + "/${name}") (builtins.attrNames (builtins.readDir /etc/nixos/changes));

  systemd.services.zeta-bft-rollout.environment = { ZETA_BFT_ROLLOUT_PAUSE = "0.5"; ZETA_BFT_ROLLOUT_PATIENCE = "150"; };

  # The scenarios kill these two. systemd must not restart them before the committee does, however slow the host is.
  zeta.bft.personas.lior.restartSec = 600;
  zeta.bft.personas.otto.restartSec = 600;
}
