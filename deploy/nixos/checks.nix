# The module's assertions and warnings. `ourServices` names the services that it defines.
{ config, lib, node, ourServices }:

let
  inherit (lib) concatStringsSep hasPrefix mapAttrsToList optional unique;
  inherit (node) cfg k3sFlags names ownUsers personas posts sharedUsers users vendors wrapperUnits;
  inherit (cfg) k3s;

  listed = xs: concatStringsSep ", " xs;
  count = builtins.length;
  undeclared = builtins.filter (name: !(cfg.personas ? ${name})) node.enabledNames;
  withoutCommand = builtins.attrNames (lib.filterAttrs (_: p: p.command == null && p.harness == null) personas);
  ourUnits = ourServices ++ [ "zeta-bft" "zetabft" ];
  orderedAfterK3s = builtins.filter
    (name:
      let s = config.systemd.services.${name};
      in builtins.any (hasPrefix "k3s") (s.after ++ s.requires ++ s.bindsTo ++ s.partOf ++ s.wants))
    ourServices;
  alsoAiAgents = builtins.filter (name: config.zeta.aiAgents.enable.${name} or false) names;

  ownHomes = mapAttrsToList (_: p: p.home) ownUsers;
  variables = unique (lib.concatLists (mapAttrsToList (_: p: builtins.attrNames (cfg.environment // p.environment)) personas));
  badVariables = builtins.filter (name: builtins.match "[A-Za-z_][A-Za-z0-9_]*" name == null || hasPrefix "ZETA_BFT_" name) variables;
  privileged = builtins.filter (name: name != null && (name == "root" || hasPrefix "zeta-bft-" name));
  badUsers = privileged (unique users);
  badGroups = privileged (unique (mapAttrsToList (_: p: p.group) personas));
  namedLikeK3s = builtins.filter (hasPrefix "k3s") (unique (ourUnits ++ wrapperUnits));

  check = assertion: message: { inherit assertion message; };
  isName = name: builtins.match "[a-z0-9][a-z0-9._-]{0,63}" name != null;
  nameRule = "1 to 64 characters from a-z, 0-9, `-`, `.` and `_`, starting with a letter or digit";
  assertions = posts.assertions ++ node.metrics.assertions ++ [
    (check (isName cfg.node)
      "zeta.bft.node is \"${cfg.node}\". It defaults to the host name, if the configuration has one. Set it to ${nameRule}.")
    (check (isName cfg.cluster) "zeta.bft.cluster is \"${cfg.cluster}\". Set it to ${nameRule}.")
    (check (undeclared == [ ])
      "zeta.bft.enable names ${listed undeclared}, which zeta.bft.personas does not declare. Declare it or correct the name.")
    (check (withoutCommand == [ ])
      "zeta.bft: there is no command for ${listed withoutCommand}. Set zeta.bft.personas.<persona>.harness or .command.")
    (check (count vendors >= 3)
      ("zeta.bft needs at least three vendors, but the enabled personas have ${toString (count vendors)} (${listed vendors}). "
        + "Enable a persona of another vendor with zeta.bft.enable.<persona> = true. "
        + "To stop a persona while its agent still votes, leave it enabled and set zeta.bft.personas.<persona>.stopped = true."))
    (check (count vendors >= 2 * cfg.f + 1)
      ("zeta.bft.f = ${toString cfg.f} needs ${toString (2 * cfg.f + 1)} distinct vendors, but ${toString (count vendors)} are "
        + "enabled. Lower f or enable more personas."))
    (check (cfg.q >= cfg.f + 1 && cfg.q <= count vendors - 1)
      ("zeta.bft.q = ${toString cfg.q} must be from f+1 = ${toString (cfg.f + 1)} to vendors-1 = ${toString (count vendors - 1)}, "
        + "because a vendor does not vote on its own agent."))
    (check (cfg.allowSharedUid || sharedUsers == [ ])
      ("zeta.bft: user ${listed sharedUsers} would run more than one persona, so one AI could kill another. "
        + "Remove the `user` setting, or accept the risk with zeta.bft.allowSharedUid = true."))
    (check (unique ownHomes == ownHomes)
      "zeta.bft: personas with different users share a home (${listed (unique ownHomes)}). Remove `home`, or also set `user`.")
    (check (badUsers == [ ])
      "zeta.bft: a persona runs as ${listed badUsers}, which would let it forge votes. Choose an ordinary user.")
    (check (badGroups == [ ])
      "zeta.bft: a persona has the group ${listed badGroups}, which is reserved for root or the committee. Choose another group.")
    (check (badVariables == [ ])
      ("zeta.bft: cannot set the environment variable ${listed badVariables}. "
        + "Use letters, digits and underscores, and do not start with ZETA_BFT_."))
    (check (namedLikeK3s == [ ])
      "zeta.bft: the unit name ${listed namedLikeK3s} starts with k3s, so k3s-killall.sh would stop it. Rename the unit.")
    (check (orderedAfterK3s == [ ])
      "zeta.bft: ${listed orderedAfterK3s} depends on k3s, but must run when k3s is down. Remove the dependency.")
    (check (alsoAiAgents == [ ])
      "zeta.aiAgents and zeta.bft both run ${listed alsoAiAgents}. Set zeta.aiAgents.enable.<persona> = false.")
    (check (!(config.system.etc.overlay.enable or false) || (config.system.etc.overlay.mutable or true))
      "zeta.bft stores its keys and roster in /etc/zeta-bft. Set system.etc.overlay.mutable = true.")
    (check (k3s.enable || (k3s.otherServers == [ ] && !k3s.giveRights && !k3s.personaKubeconfig))
      "zeta.bft.k3s.otherServers, giveRights and personaKubeconfig need zeta.bft.k3s.enable = true.")
  ];

  rootAccess = import ./root-access.nix { inherit config lib k3sFlags; };
  rootWarning = p:
    let ways = rootAccess p; in
    optional (ways != [ ])
      ("zeta.bft: the personas' user ${p.user} can become root through ${listed ways}. This voids the quorum's guarantee: one "
        + "persona can forge votes and act alone. Remove that access, or drop `user`. For kubectl, set zeta.bft.k3s.personaKubeconfig.");

  # The nixpkgs attribute of each CLI, by program name.
  cliPackages = {
    claude = "claude-code"; gemini = "gemini-cli"; codex = "codex"; qwen = "qwen-code";
    kiro-cli = "kiro-cli"; agy = "antigravity-cli"; grok = "grok-build";
  };
  programOf = p:
    if p.command != null && p.command != [ ] then builtins.head p.command
    else if p.program != null then p.program
    else if p.harness == "kiro" then "kiro-cli"
    else toString p.harness;
  # Only for users that this module creates: another user's home may hold a CLI already.
  cliWarning = name: p:
    let
      # It may be a store path, and the name of an attribute must not have string context.
      cli = builtins.unsafeDiscardStringContext (programOf p);
      provides = package: (package.meta.mainProgram or null) == cli;
      isElsewhere = (cfg.environment // p.environment) ? PATH || (config.programs.nix-ld.enable or false);
    in
    optional (!p.stopped && cliPackages ? ${cli} && !isElsewhere && !builtins.any provides (p.path ++ config.environment.systemPackages))
      ("zeta.bft: no package provides `${cli}`, so ${name} will be BROKEN unless it is installed in ${p.home}. Set "
        + "zeta.bft.personas.${name}.path = [ pkgs.${cliPackages.${cli}} ], or give the program's absolute path.");

  # The heartbeat gets no pages.
  destinations = [ "alertmanager" "webhook" "ntfy" "slack" "discord" "telegram" "pagerduty" "command" ];
  hasDestination = builtins.any (key: !builtins.elem (cfg.page.${key} or null) [ null [ ] ]) destinations;

  warnings = optional cfg.allowSharedUid
    ("zeta.bft.allowSharedUid: isolation between personas is off. This voids the guarantee against a hostile persona: one can kill "
      + "another, read its login or change its CLI. See \"Separate users\" in deploy/nixos/README.md.")
  ++ unique (lib.concatMap rootWarning (builtins.attrValues personas))
  ++ lib.concatLists (mapAttrsToList cliWarning ownUsers)
  ++ optional (cfg.mode == "act" && !hasDestination)
    ("zeta.bft.mode is \"act\", but zeta.bft.page has no destination, so a failed repair is only logged. "
      + "Set one, such as zeta.bft.page.ntfy. See docs/paging.md.")
  ++ node.metrics.warnings;
in
{ inherit assertions warnings; }
