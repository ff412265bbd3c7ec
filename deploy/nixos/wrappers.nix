# The units of the personas' wrappers.
{ lib, node, service }:

let
  inherit (lib) concatStringsSep mapAttrs mapAttrs' mapAttrsToList nameValuePair optional optionalAttrs;
  inherit (node) cfg own personas;
  inherit (cfg) k3s;

  # Each built-in persona has a unit file. Any other gets otto's, with its own name.
  wrapperFile = name: if builtins.pathExists (../systemd + "/${own name}.service") then "${own name}.service" else "zeta-otto.service";
  wrapper = name: p:
    let
      file = wrapperFile name;
      named = builtins.replaceStrings [ "otto" ] [ name ];
      rename = value:
        if file == "${own name}.service" then value
        else if builtins.isList value then map named value else named value;
      base = service file (_: { });
    in
    base // {
      # NixOS masks a disabled unit, and the committee neither repairs a masked unit nor pages for it.
      enable = lib.mkIf p.stopped false;
      description = rename base.description;
      wants = rename base.wants;
      after = rename base.after;
      serviceConfig = mapAttrs (_: rename) base.serviceConfig // {
        User = p.user;
        WorkingDirectory = if p.workingDir == null then p.home else p.workingDir;
        MemoryMax = p.memoryMax;
        CPUQuota = p.cpuQuota;
        RestartSec = "${toString p.restartSec}s";
        Environment = mapAttrsToList assignment (environmentOf p);
      }
      # The slice's limit must not override the operator's own.
      // optionalAttrs (p.memoryMax != base.serviceConfig.MemoryMax) { Slice = "system.slice"; }
      # A private /tmp would not protect personas of one user from each other, and they may work together through files in it.
      // optionalAttrs (builtins.elem p.user node.sharedUsers) { PrivateTmp = "no"; }
      // optionalAttrs (p.group != null) { Group = p.group; }
      // optionalAttrs k3s.personaKubeconfig { SupplementaryGroups = "zeta-bft-viewers"; }
      // optionalAttrs (p.environmentFile != null) {
        EnvironmentFile = [ (rename base.serviceConfig.EnvironmentFile) p.environmentFile ];
      };
    };

  environmentOf = p:
    let
      given = cfg.environment // p.environment;
      defaultPath = [ "${p.home}/.bun/bin" "${p.home}/.local/bin" "${p.home}/.local/share/mise/shims" ]
        ++ [ "/run/wrappers/bin" "/run/current-system/sw/bin" ];
      path = optional (p.path != [ ]) (lib.makeBinPath p.path) ++ (if given ? PATH then [ given.PATH ] else defaultPath);
    in
    { HOME = p.home; }
    // optionalAttrs k3s.personaKubeconfig { KUBECONFIG = "/etc/zeta-bft/k3s-personas/kubeconfig"; }
    // given // { PATH = concatStringsSep ":" path; };

  # One value of Environment=. systemd splits it at spaces, reads C escapes as JSON writes them, and expands `%`.
  assignment = name: value:
    let text = builtins.replaceStrings [ "%" ] [ "%%" ] "${name}=${value}";
    in if builtins.match "[[:alnum:]_=/:.,+@%-]*" text != null then text else builtins.toJSON text;
in
mapAttrs' (name: p: nameValuePair (lib.removeSuffix ".service" p.unit) (wrapper name p)) personas
