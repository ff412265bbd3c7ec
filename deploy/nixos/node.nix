# The facts about the node that the module's other files share: its enabled personas, its name and its k3s.
{ config, lib, pkgs }:

let
  inherit (lib) filterAttrs mapAttrsToList unique;

  # NixOS allows no domain in networking.hostName, so a full name is set by sysctl. Both are empty if DHCP names the host.
  inherit (config.networking) hostName;
  sysctlName = toString (config.boot.kernel.sysctl."kernel.hostname" or null);
in
rec {
  cfg = config.zeta.bft;
  program = "${cfg.package}/bin/zeta-bft";
  posts = import ./guard-posts.nix { inherit config lib; toml = pkgs.formats.toml { }; };
  metrics = import ./metrics.nix { inherit config lib; };

  builtIn = {
    otto = { vendor = "anthropic"; command = [ "claude" "--print" "<<autonomous-loop>>" ]; };
    lior = { vendor = "google-gemini"; command = [ "gemini" "-p" "<<autonomous-loop>>" ]; };
    vera = { vendor = "openai"; command = [ "codex" "exec" "<<autonomous-loop>>" ]; };
    # These two have no default command: set `harness` or `command`.
    alexa = { vendor = "alibaba-qwen"; };
    riven = { vendor = "xai-grok"; };
  };

  enabledNames = builtins.attrNames (filterAttrs (_: yes: yes) cfg.enable);
  personas = filterAttrs (name: _: cfg.enable.${name} or false) cfg.personas;
  names = builtins.attrNames personas;
  vendors = unique (mapAttrsToList (_: p: p.vendor) personas);
  users = mapAttrsToList (_: p: p.user) personas;
  # The users that run more than one persona.
  sharedUsers = unique (builtins.filter (user: builtins.length (builtins.filter (other: other == user) users) > 1) users);

  # The default name of a persona's user and unit.
  own = name: "zeta-${name}";
  # The personas whose user this module declares.
  ownUsers = filterAttrs (name: p: p.user == own name) personas;

  agentUnits = map (name: "zeta-bft-agent@${name}.service") names;
  wrapperUnits = mapAttrsToList (_: p: p.unit) personas;
  postService = number: "zeta-guard-post-${number}";
  daemonUnits = [ "zeta-bft-hand.service" "zeta-bft-warden.service" ] ++ agentUnits ++ wrapperUnits
    ++ map (number: "${postService number}.service") posts.numbers;

  k3sFlags = import ./k3s-flags.nix { inherit lib; } (config.services.k3s or { }) (if sysctlName != "" then sysctlName else hostName);
  # As `zeta-bft init` derives it. networking.hostName comes first, because existing rosters are signed for that name.
  defaultNode = builtins.head (lib.splitString "." (lib.toLower (if hostName != "" then hostName else sysctlName)));
}
