# The rolling restart after a switch.
#
# `nixos-rebuild switch` restarts all changed units at once, which would lose the quorum and kill running ticks. So the daemons
# opt out of that. Each carries a hash of its unit and settings in ZETA_BFT_GENERATION, and rollout.sh restarts the outdated ones.
{ config, lib, pkgs, node }:

let
  inherit (lib) filterAttrs mapAttrs mapAttrs' mapAttrsToList nameValuePair;
  inherit (node) cfg personas posts;
  inherit (cfg) settings;

  # It covers the units' final text, and so the package and whatever other modules set in `systemd.services`.
  hash = units: settings:
    let texts = map (unit: config.systemd.units.${unit}.text or null) units;
    in builtins.substring 0 16 (builtins.hashString "sha256" (builtins.toJSON [ texts settings ]));

  # A wrapper's restart has to wait for its tick, so the settings that it is known not to read are left out. It reads another
  # persona's section only if guard posts can send that persona to it, or if both share a user and so perhaps a CLI.
  wrapperSettings = persona:
    let part = name: section: if posts.on || personas.${name}.user == persona.user then section else personas.${name}.user;
    in removeAttrs settings [ "mode" "f" "q" "page" "page_severities" "ignored_units" "page_digest" "diagnosis" "tcp" "fleet" ] // { personas = mapAttrs part settings.personas; };

  # Only wrappers and guard posts read these keys of a persona. `zeta-bft apply` uses the same list.
  tickKeys = builtins.fromJSON (builtins.readFile ../tick-keys.json);
  committeeSettings = settings // { personas = mapAttrs (_: section: removeAttrs section tickKeys) settings.personas; };

  running = filterAttrs (_: p: !p.stopped) personas;
  postUnit = number: "${node.postService number}.service";
  # A switch restarts the fleet process itself, when its drop-in changes.
  others = [ "zeta-bft-hand.service" ] ++ lib.optional (settings ? fleet) "zeta-bft-fleet.service";

  generations = {
    # systemd restarts the other three with the warden.
    "zeta-bft-warden.service" =
      hash [ "zeta-bft-warden.service" "zeta-bft-warden.socket" "zeta-bft-lookout.service" "zeta-bft-checks.service" ] committeeSettings;
    "zeta-bft-agent@.service" = hash ([ "zeta-bft-agent@.service" ] ++ node.agentUnits) committeeSettings;
  }
  // mapAttrs' (_: p: nameValuePair p.unit (hash [ p.unit ] (wrapperSettings p))) running
  // lib.genAttrs others (unit: hash [ unit ] committeeSettings)
  // lib.genAttrs (map postUnit posts.numbers) (unit: hash [ unit ] settings);

  argument = kind: unit: "${kind},${unit},${generations.${unit}}";
  arguments = [ (argument "hand" "zeta-bft-hand.service") (argument "warden" "zeta-bft-warden.service") ]
    ++ map (unit: "agent,${unit},${generations."zeta-bft-agent@.service"}") node.agentUnits
    ++ mapAttrsToList (name: p: "${argument "wrap" p.unit},${name}") running
    ++ map (number: "${argument "post" (postUnit number)},${number}") posts.numbers;

  seconds = duration:
    let
      parts = builtins.match "0*([0-9]+)([a-z]+)" duration;
      milliseconds = { ms = 1; s = 1000; m = 60 * 1000; h = 3600 * 1000; d = 86400 * 1000; };
    in
    builtins.fromJSON (builtins.head parts) * milliseconds.${lib.last parts} / 1000;
  largest = builtins.foldl' (a: b: if a > b then a else b) 0;
  tickLimit = largest (mapAttrsToList (_: p: seconds p.tickLimit) personas);

  script = pkgs.writeShellScript "zeta-bft-rollout" (builtins.readFile ./rollout.sh);
  # The script gives a reason for the failures that it expects. This records any other, such as a kill.
  noteFailure = pkgs.writeShellScript "zeta-bft-rollout-end" ''
    [ "$SERVICE_RESULT" = success ] || touch "$ZETA_BFT_ROLLOUT_FAILURE"
  '';
in
{
  # For `systemd.packages`. A unit cannot hold the hash of its own text.
  dropIns = mapAttrsToList
    (unit: generation: pkgs.writeTextDir "lib/systemd/system/${unit}.d/zeta-bft-generation.conf" ''
      [Service]
      Environment=ZETA_BFT_GENERATION=${generation}
    '')
    generations;

  services.zeta-bft-rollout = {
    description = "zeta-bft rolling restart after a configuration switch";
    after = node.daemonUnits ++ [ "zeta-bft-setup.service" ];
    wantedBy = [ "zeta-bft.target" ];
    path = [ cfg.package config.systemd.package ] ++ (with pkgs; [ coreutils curl gnugrep iproute2 jq ]);
    environment = {
      ZETA_BFT_ROLLOUT_FAILURE = "/run/zeta-bft/rollout-failure";
      ZETA_BFT_ROLLOUT_LOOP = toString tickLimit;
      ZETA_BFT_ROLLOUT_TICK = toString (largest [ (seconds "2h") (2 * tickLimit) ]);
    };
    serviceConfig = {
      # Not oneshot, because the switch must not wait for a tick to end. The unit stays active, so that a switch restarts it
      # exactly when a generation has changed.
      Type = "exec";
      RemainAfterExit = true;
      ExecStart = "${script} ${builtins.replaceStrings [ "\\" "%" ] [ "\\\\" "%%" ] (lib.escapeShellArgs arguments)}";
      ExecStopPost = "${noteFailure}";
      TimeoutStopSec = "10s";
    };
    stopIfChanged = false;
  };
}
