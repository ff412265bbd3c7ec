# A stand-in for the module zeta.aiAgents, constructed after its public source: one shell loop per persona, all of one user.
{ config, lib, pkgs, ... }:

let
  home = "/home/zeta";
  commands = { otto = "claude --print"; lior = "agy -p"; vera = "codex exec"; };

  unit = name: command: lib.nameValuePair "zeta-${name}" {
    wantedBy = [ "multi-user.target" ];
    serviceConfig = {
      User = "zeta";
      Group = "users";
      WorkingDirectory = "${home}/Zeta";
      Environment = [
        "BUN_INSTALL=${home}/.bun"
        "PATH=${home}/.bun/bin:${home}/.local/bin:${home}/.local/share/mise/shims:/run/current-system/sw/bin:/usr/bin:/bin"
      ];
      # A long sleep shows that the switch does not wait for its end.
      ExecStart = pkgs.writeShellScript "${name}-loop" "while :; do ${command} '<<autonomous-loop>>'; sleep 1h; done";
      Restart = "always";
    };
  };
in
{
  users.users.zeta = { isNormalUser = true; inherit home; };
  systemd.services = lib.mapAttrs' unit (lib.filterAttrs (name: _: config.zeta.aiAgents.enable.${name} or false) commands);
}
