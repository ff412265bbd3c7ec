# The NixOS module. README.md is its manual, and options.nix declares its options. The units are those of ../systemd.
#
# `nixos-rebuild switch` restarts all changed units at once, which would lose the quorum and kill running ticks. So no daemon has
# restartIfChanged. Each carries a hash of its version and settings in ZETA_BFT_GENERATION, and zeta-bft-rollout.service
# (rollout.sh) restarts the outdated ones one at a time.
{ config, options, lib, pkgs, ... }:

let
  inherit (lib)
    concatMapStringsSep concatStringsSep escapeShellArgs filterAttrs hasPrefix mapAttrs mapAttrs' mapAttrsToList mkDefault
    mkIf mkMerge nameValuePair optional optionalAttrs optionals unique;

  cfg = config.zeta.bft;
  toml = pkgs.formats.toml { };
  posts = import ./guard-posts.nix { inherit config lib toml; };

  # ---- who takes part ----

  known = {
    otto = { vendor = "anthropic"; command = [ "claude" "--print" "<<autonomous-loop>>" ]; };
    lior = { vendor = "google-gemini"; command = [ "gemini" "-p" "<<autonomous-loop>>" ]; };
    vera = { vendor = "openai"; command = [ "codex" "exec" "<<autonomous-loop>>" ]; };
    # These two have no default command: set `harness` or `command`.
    alexa = { vendor = "alibaba-qwen"; };
    riven = { vendor = "xai-grok"; };
  };

  asked = builtins.attrNames (filterAttrs (_: yes: yes) cfg.enable);
  undeclared = builtins.filter (name: !(cfg.personas ? ${name})) asked;
  personas = filterAttrs (name: _: cfg.enable.${name} or false) cfg.personas;
  names = builtins.attrNames personas;
  on = asked != [ ];

  vendors = unique (mapAttrsToList (_: p: p.vendor) personas);
  users = mapAttrsToList (_: p: p.user) personas;
  inherit (cfg) k3s;

  # NixOS allows no domain in networking.hostName, so a full name is set by sysctl. Both are empty if DHCP names the host.
  inherit (config.networking) hostName;
  sysctlName = toString (config.boot.kernel.sysctl."kernel.hostname" or null);
  k3sFlags = import ./k3s-flags.nix { inherit lib; } (config.services.k3s or { }) (if sysctlName != "" then sysctlName else hostName);
  # As `zeta-bft init` derives it. networking.hostName comes first, because existing rosters are signed for that name.
  defaultNode = builtins.head (lib.splitString "." (lib.toLower (if hostName != "" then hostName else sysctlName)));

  own = name: "zeta-${name}";
  guardian = name: "zeta-bft-${name}";

  # ---- node.toml ----

  without = value: set: filterAttrs (_: v: v != value) set;
  rungs = map (without null);

  persona = name: p: without null {
    inherit (p) vendor command harness model prompt permissions program;
    extra_args = p.extraArgs;
    blocked_retry_max = p.blockedRetryMax;
    install_paths = p.installPaths;
    tick_interval = "${toString p.tickIntervalSec}s";
    tick_limit = p.tickLimit;
    inherit (p) probe when progress limits;
    working_dir = p.workingDir;
    unit = if p.unit == "${own name}.service" then null else p.unit;
    user = if p.user == own name then null else p.user;
    patterns = if p.patterns == [ ] then null else p.patterns;
    ladder = if p.ladder == null then null else rungs p.ladder;
    budget = if p.budget == { } then null else p.budget;
  };

  subject = s: without null (builtins.removeAttrs s [ "rungWritePaths" ] // {
    ladder = if s.ladder == null then null else rungs s.ladder;
    budget = if s.budget == { } then null else s.budget;
  });

  fleet = import ./fleet.nix { inherit cfg lib pkgs service stamped; };

  settings = {
    inherit (cfg) cluster node mode f q;
    metrics = without null {
      inherit (cfg.metrics) warden agents wrappers;
      status_page = cfg.metrics.statusPage;
      status_hosts = cfg.metrics.statusHosts;
    };
    personas = mapAttrs persona personas;
  }
  // fleet.settings
  // optionalAttrs cfg.allowSharedUid { allow_shared_uid = true; }
  // optionalAttrs (cfg.subjects != { }) { subjects = mapAttrs (_: subject) cfg.subjects; }
  // optionalAttrs (cfg.runbooks != { }) { runbooks = mapAttrs (_: without null) cfg.runbooks; }
  // optionalAttrs (cfg.policy != { }) { inherit (cfg) policy; }
  // optionalAttrs (cfg.page != null && cfg.page.severities) { page_severities = true; }
  // optionalAttrs (cfg.page != null) {
    page = without null (builtins.removeAttrs cfg.page [ "path" "secrets" "severities" "commandResolved" "heartbeatInterval" ] // {
      command = if cfg.page.command == [ ] then null else cfg.page.command;
      command_resolved = cfg.page.commandResolved;
      heartbeat_interval = cfg.page.heartbeatInterval;
    });
  }
  // optionalAttrs (cfg.tcp != { }) { tcp = mapAttrs (_: without null) cfg.tcp; };

  # A rung that reads as harm, an unknown vendor, two scrape ports on one address: refused when the system is built.
  generated = toml.generate "zeta-bft-node.toml" cfg.settings;
  nodeToml =
    if cfg.checkConfig
    then
      pkgs.runCommand "zeta-bft-node.toml" { } ''
        ${program} --dir "$TMPDIR/zeta-bft" check-config ${generated}
        cp ${generated} $out
      ''
    else generated;

  # ---- units: those of deploy/systemd, and what differs here ----

  program = "${cfg.package}/bin/zeta-bft";

  read = file:
    let
      parse = import ./unit-file.nix { inherit lib; };
      path = ../systemd + "/${file}";
    in
    # This also moves /usr/bin/zeta-bft-root.
    mapAttrs
      (_: mapAttrs (_: value: builtins.replaceStrings [ "/usr/bin/zeta-bft" ] [ program ] value))
      (mapAttrs (_: mapAttrs (_: v: if builtins.isList v then concatStringsSep "\n" v else v))
        (parse (builtins.readFile path)));

  lines = text: if text == "" then [ "" ] else lib.splitString "\n" text;
  words = text: builtins.filter (word: word != "") (lib.splitString " " (builtins.replaceStrings [ "\n" ] [ " " ] text));
  single = values: if builtins.length values == 1 then builtins.head values else values;

  # [Unit] in the words of NixOS. Documentation= names files of the Debian package.
  common = unit: {
    description = unit.Description;
    after = words (unit.After or "");
    before = words (unit.Before or "");
    wants = words (unit.Wants or "");
    requires = words (unit.Requires or "");
    bindsTo = words (unit.BindsTo or "");
    partOf = words (unit.PartOf or "");
    conflicts = words (unit.Conflicts or "");
    unitConfig = builtins.removeAttrs unit [
      "Description" "Documentation" "After" "Before" "Wants" "Requires" "BindsTo" "PartOf" "Conflicts"
    ];
  };

  # A service that no switch touches.
  service = file: changes:
    let
      unit = read file;
      settings = mapAttrs (_: text: single (lines text)) unit.Service;
      # A program's libraries lie anywhere in the store; nothing in it can be written by anybody.
      exec = optionalAttrs (settings ? ExecPaths) { ExecPaths = "${program} ${builtins.storeDir}"; };
    in
    common unit.Unit // {
      serviceConfig = settings // exec // changes settings;
      wantedBy = if lib.hasSuffix "@.service" file then [ ] else words (unit.Install.WantedBy or "");
      restartIfChanged = false;
      stopIfChanged = false;
    };

  short = value: builtins.substring 0 16 (builtins.hashString "sha256" (builtins.unsafeDiscardStringContext (builtins.toJSON value)));

  # The daemon's version, its configuration and its unit, as one word that it carries.
  stamped = inputs: service:
    let
      environment = service.serviceConfig.Environment or [ ];
      generation = short [ (toString cfg.package) inputs service ];
    in
    service // {
      serviceConfig = service.serviceConfig // {
        Environment = (if builtins.isList environment then environment else [ environment ])
          ++ [ "ZETA_BFT_GENERATION=${generation}" ];
      };
    };
  generationOf = name:
    let word = "ZETA_BFT_GENERATION=";
    in lib.removePrefix word (lib.last (builtins.filter (hasPrefix word)
      daemons.${name}.serviceConfig.Environment));

  # One of the five has its own file; another persona gets otto's with its name.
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
      // optionalAttrs (p.group != null) { Group = p.group; }
      // optionalAttrs k3s.personaKubeconfig { SupplementaryGroups = "zeta-bft-viewers"; }
      // optionalAttrs (p.environmentFile != null) {
        EnvironmentFile = [ (rename base.serviceConfig.EnvironmentFile) p.environmentFile ];
      };
    };

  environmentOf = p: {
    HOME = toString p.home;
    PATH = concatStringsSep ":" (
      optional (p.path != [ ]) (lib.makeBinPath p.path)
      ++ [ "${p.home}/.bun/bin" "${p.home}/.local/bin" "${p.home}/.local/share/mise/shims" ]
      ++ [ "/run/wrappers/bin" "/run/current-system/sw/bin" ]);
  } // optionalAttrs k3s.personaKubeconfig { KUBECONFIG = "/etc/zeta-bft/k3s-personas/kubeconfig"; }
  // cfg.environment // p.environment;

  # One value of Environment=. systemd splits it at spaces, reads C escapes as JSON writes them, and expands `%`.
  assignment = name: value:
    let text = builtins.replaceStrings [ "%" ] [ "%%" ] "${name}=${value}";
    in if builtins.match "[[:alnum:]_=/:.,+@%-]*" text != null then text else builtins.toJSON text;

  # As zeta-bft gives them out: the first address for the first persona by name, then port by port.
  wrapperAddress = index:
    let
      parts = builtins.match "(.+):([0-9]+)" cfg.metrics.wrappers;
      host = builtins.head parts;
      first = builtins.fromJSON (builtins.elemAt parts 1);
      # The rollout asks on the loopback, also a port that listens everywhere. Port 0 is any, and nobody knows which.
      local = { "0.0.0.0" = "127.0.0.1"; "[::]" = "[::1]"; }.${host} or host;
    in
    if parts == null || first == 0 then "" else "${local}:${toString (first + index)}";

  # Its own first, then where it may still listen since before others came or went.
  wrapperAddresses = name:
    let places = builtins.genList wrapperAddress (count (builtins.attrNames cfg.personas));
    in concatStringsSep "," (unique ([ (wrapperAddress (index name)) ] ++ places));

  wrapperUnit = name: lib.removeSuffix ".service" personas.${name}.unit;
  # Each wrapper reads its own section; a change of another persona's is no reason to end its process.
  daemons = {
    zeta-bft-hand = stamped cfg.settings (service "zeta-bft-hand.service" (_: seesHomes));
    zeta-bft-warden = stamped cfg.settings (service "zeta-bft-warden.service" (_: { }));
    "zeta-bft-agent@" = stamped cfg.settings (service "zeta-bft-agent@.service" (s:
      optionalAttrs (farServers ++ cfg.tcpAllow != [ ]) { IPAddressAllow = [ s.IPAddressAllow ] ++ farServers ++ cfg.tcpAllow; }));
  } // mapAttrs' (name: p: nameValuePair (wrapperUnit name) (stamped (wrapperSettings name) (wrapper name p))) personas
  // lib.genAttrs (map postUnit posts.numbers) (_: stamped cfg.settings (service "zeta-guard-post-1.service" (_: { })));
  # With guard posts a wrapper also runs other personas.
  wrapperSettings = name: if posts.on then cfg.settings else cfg.settings.personas.${name};
  postUnit = number: "zeta-guard-post-${number}";

  # Beyond the loopback agents reach the addresses of other nodes' API servers that a subject names, a worker's own server, what
  # `tcpAllow` names, and no other.
  farServers =
    let
      address = url: builtins.match "https://\\[?([0-9a-fA-F:.]+)]?:[0-9]+/?" url;
      # What is none is refused by check-config.
      known = urls: builtins.filter (found: found != null) (map address urls);
      others = lib.concatLists (mapAttrsToList (_: s: optionals (s.others != null) s.others) cfg.subjects);
      own = optional (k3s.enable && k3s.role == "agent") (config.services.k3s.serverAddr or "");
    in
    unique (lib.concatLists (known (others ++ own)));

  # ---- the rights of the agents' and personas' credentials in the cluster ----

  # By the manifest's name.
  manifests = mapAttrs (_: file: "${cfg.package}/share/zeta-bft/k3s/${file}") (
    { zeta-bft = "rbac.yaml"; }
    // optionalAttrs k3s.personaKubeconfig { zeta-bft-personas = "rbac-personas.yaml"; }
    // optionalAttrs (podNamespaces != [ ]) { zeta-bft-pods = "rbac-pods.yaml"; }
  ) // optionalAttrs (podBindings != [ ]) {
    zeta-bft-pods-bindings = builtins.toFile "zeta-bft-pods-bindings.yaml" (concatMapStringsSep "\n---\n" builtins.toJSON podBindings);
  };
  podNamespaces = let names = cfg.subjects.k3s.pod_namespaces or null; in if names == null then [ ] else unique names;
  # rbac-pods.yaml covers kube-system.
  podBindings = map
    (namespace: {
      apiVersion = "rbac.authorization.k8s.io/v1";
      kind = if namespace == "*" then "ClusterRoleBinding" else "RoleBinding";
      metadata = { name = "zeta-bft-pods"; } // optionalAttrs (namespace != "*") { inherit namespace; };
      roleRef = { apiGroup = "rbac.authorization.k8s.io"; kind = "ClusterRole"; name = "zeta-bft-pods"; };
      subjects = [{ apiGroup = "rbac.authorization.k8s.io"; kind = "Group"; name = "zeta-bft"; }];
    })
    (builtins.filter (namespace: namespace != "kube-system") podNamespaces);
  k3sDataDir = let dir = cfg.subjects.k3s.data_dir or null; in if dir == null then defaultDataDir else dir;
  defaultDataDir = "/var/lib/rancher/k3s";
  # The option exists since NixOS 24.11. It works only if NixOS runs k3s, and always writes to the default data directory.
  hasManifests = (options.services.k3s or { }) ? manifests;
  byManifests = hasManifests && config.services.k3s.enable && k3sDataDir == defaultDataDir;
  givesRights = on && k3s.enable && k3s.giveRights;
  mint = pkgs.writeShellScriptBin "zeta-bft-k3s-credential" ''
    PATH=${lib.makeBinPath [ pkgs.openssl ]}:$PATH exec ${cfg.package}/share/zeta-bft/k3s/mint-credential ${
      lib.optionalString (k3sDataDir != defaultDataDir) "--tls ${escapeShellArgs [ "${k3sDataDir}/server/tls" ]} "}"$@"
  '';

  ownUsers = filterAttrs (name: p: p.user == own name) personas;
  # Personas of a user that is declared elsewhere, without a home of its own.
  homeless = filterAttrs (name: p: p.user != own name && p.home == "/var/lib/zeta/${name}") personas;

  # A rung is root's: it may write what its own subject needs. With all homes in one list, one AI's symbolic link would turn
  # the step of its own repair against another's home.
  writable = paths: concatMapStringsSep " " (path: "-${path}") (unique paths);
  inHomes = builtins.any (path: hasPrefix "/home/" path || hasPrefix "/root" path);
  rungDropIn = paths: {
    overrideStrategy = "asDropin";
    # NixOS writes PATH into every drop-in, which replaces the template's.
    path = cfg.rungPath;
    serviceConfig = { ReadWritePaths = writable paths; } // optionalAttrs (inHomes paths) { ProtectHome = "no"; };
    restartIfChanged = false;
    stopIfChanged = false;
  };
  rungInstances = lib.listToAttrs (lib.concatLists (mapAttrsToList
    (subject: s: map (name: nameValuePair name (rungDropIn s.rungWritePaths))
      (optionals (s.rungWritePaths != [ ]) (rungsOfRoot subject (ladderOf s))))
    (personas // cfg.subjects)));
  # What root does for a k3s by default. On an agent node the second is a restart, and its drop-in is nobody's.
  ladderOf = s:
    if s.ladder != null then s.ladder
    else optionals ((s.kind or null) == "k3s") (map (action: { inherit action; }) [ "move-aside" "copy-aside" ]);

  # Where a k3s keeps its data elsewhere: root looks there as well, before it stops anything for a copy, and reads no secret.
  k3sData = unique (builtins.filter (data: data != null) (mapAttrsToList (_: s: s.data_dir) cfg.subjects));
  seesHomes = optionalAttrs (inHomes k3sData) { ProtectHome = "read-only"; };

  pageSecret = line:
    let
      name = builtins.head (builtins.match "page-([a-z-]+):.*" line);
      file = cfg.page.secrets.${name} or null;
    in
    if file == null then line else "page-${name}:${file}";

  # The programs that the k3s runbooks use.
  runbookPath = optionals (cfg.runbooks != { }) (cfg.rungPath
    ++ (with pkgs; [ bash coreutils diffutils findutils gawk gnugrep gnused iproute2 util-linux config.systemd.package ])
    ++ optional (config.services.k3s.enable or false) config.services.k3s.package);

  steps = {
    "zeta-bft-rung@" = service "zeta-bft-rung@.service" (_: {
      # There is no /usr to reinstall a command line into: the personas' lie in their homes, each open to its own rungs.
      ReadWritePaths = writable cfg.rungWritePaths;
    }) // { path = cfg.rungPath; };
    "zeta-bft-runbook@" = service "zeta-bft-runbook@.service" (_: { }) // { path = runbookPath; };
    "zeta-bft-user-rung@" = service "zeta-bft-user-rung@.service" (_: { });
    "zeta-bft-page@" = service "zeta-bft-page@.service" (s: { LoadCredential = map pageSecret s.LoadCredential; }) // { path = cfg.page.path or [ ]; };
    "zeta-bft-room@" = service "zeta-bft-room@.service" (s: mapAttrs
      (_: builtins.replaceStrings [ "/bin/mount" "/bin/rmdir" ] [ "${pkgs.util-linux}/bin/mount" "${pkgs.coreutils}/bin/rmdir" ])
      { inherit (s) ExecStart ExecStopPost; });
    # Not among the daemons that the rollout goes through: systemd restarts it with the warden.
    zeta-bft-lookout = service "zeta-bft-lookout.service" (s: seesHomes // optionalAttrs (k3sData != [ ]) {
      InaccessiblePaths = s.InaccessiblePaths ++ map (data: "-${data}/server/token -${data}/server/cred") k3sData;
    });
    zeta-bft-checks = service "zeta-bft-checks.service" (_: { });
    zeta-bft-renew = service "zeta-bft-renew.service" (_: { }) // { path = with pkgs; [ bash openssl util-linux ]; };
  } // rungInstances;

  # The names of rungs that root carries out: `/` of the subject is written `-`, and `-` is written `\x2d`.
  rungsOfRoot = subject: ladder:
    let
      instance = builtins.replaceStrings [ "-" "/" ] [ "\\x2d" "-" ] subject;
      numbers = builtins.genList (n: n) (count ladder);
      ofRoot = n:
        let step = builtins.elemAt ladder n;
        in builtins.elem step.action [ "run" "move-aside" "copy-aside" ] && builtins.elem (step.user or null) [ null "root" ];
    in
    map (n: "zeta-bft-rung@${instance}-${toString n}") (builtins.filter ofRoot numbers);

  agentUnits = map (name: "zeta-bft-agent@${name}.service") names;
  wrapperUnits = mapAttrsToList (_: p: p.unit) personas;
  roomUnits = lib.concatMap (name: [ "zeta-bft-room@agent-${name}.service" "zeta-bft-room@wrap-${name}.service" ]) names;
  all = [ "zeta-bft-hand.service" "zeta-bft-warden.service" ] ++ agentUnits ++ wrapperUnits
    ++ map (number: "${postUnit number}.service") posts.numbers;

  rollout = pkgs.writeShellScript "zeta-bft-rollout" (builtins.readFile ./rollout.sh);
  index = name: builtins.head (builtins.filter (n: builtins.elemAt names n == name) (builtins.genList (n: n) (count names)));
  # By comma, which neither a unit's name nor an address holds.
  rolloutArgs = [ "hand,zeta-bft-hand.service,${generationOf "zeta-bft-hand"}"
    "warden,zeta-bft-warden.service,${generationOf "zeta-bft-warden"}" ]
    ++ map (name: "agent,zeta-bft-agent@${name}.service,${generationOf "zeta-bft-agent@"}") names
    ++ map (name: "wrap,${personas.${name}.unit},${generationOf (wrapperUnit name)},${name},${wrapperAddresses name}") names
    ++ map (number: "wrap,${postUnit number}.service,${generationOf (postUnit number)},${number},post") posts.numbers;

  extra = {
    zeta-bft-setup = {
      description = "zeta-bft first-time set-up: keys, roster and journal";
      # A finished set-up is never repeated: a roster that is there counts, and a journal that was lost stays lost.
      unitConfig.ConditionPathExists = "!/etc/zeta-bft/roster";
      # These units are skipped while there is no roster.
      before = all ++ roomUnits ++ [ "zeta-bft-lookout.service" "zeta-bft-checks.service" ];
      wantedBy = [ "zeta-bft.target" ];
      serviceConfig = {
        Type = "oneshot";
        RemainAfterExit = true;
        ExecStart = "${program} init --no-start --cluster ${cfg.cluster} --node ${cfg.node}";
        # Their condition is the roster, and at the first switch they were asked before it was there. They come up before
        # any service does at a boot, so they cannot simply be ordered after this one.
        ExecStartPost = "-${config.systemd.package}/bin/systemctl start zeta-bft-hand.socket zeta-bft-warden.socket";
        UMask = "0077";
      };
      restartIfChanged = false;
    };
    zeta-bft-rollout = {
      description = "zeta-bft rolling restart after a configuration switch";
      after = all ++ [ "zeta-bft-setup.service" ];
      wantedBy = [ "zeta-bft.target" ];
      path = [ cfg.package pkgs.coreutils pkgs.curl pkgs.gnugrep config.systemd.package ];
      serviceConfig = {
        # Not oneshot: the switch must not wait for it, a tick may take half an hour. Active for good, so that a switch
        # runs it again exactly when a generation changed; a newer switch takes over from one that still runs.
        Type = "exec";
        RemainAfterExit = true;
        ExecStart = "${rollout} ${builtins.replaceStrings [ "\\" "%" ] [ "\\\\" "%%" ] (escapeShellArgs rolloutArgs)}";
        TimeoutStopSec = "10s";
      };
      stopIfChanged = false;
    };
  };

  # ---- what the warden may ask PID 1 for ----

  # The text of `zeta-bft polkit`, byte for byte, made before the node exists: `zeta-bft doctor` compares the two. Not in
  # security.polkit.extraConfig, because there it would be one of many rules in 10-nixos.rules and could not be compared, and
  # `zeta-bft init` would write a second one.
  polkitRule = ''
    // What the warden of zeta-bft may ask PID 1 for: that a page be sent. `zeta-bft polkit` prints this rule, and
    // `zeta-bft init --refresh` writes it anew.
    polkit.addRule(function (action, subject) {
        if (action.id !== "org.freedesktop.systemd1.manage-units" || subject.user !== "zeta-bft-warden") {
            return undefined;
        }
        var unit = action.lookup("unit"), verb = action.lookup("verb");
        if (typeof unit !== "string" || verb !== "start") {
            return undefined;
        }
        // Units that exist, not such as are made up in the call.
        if (/transient/.test(action.lookup("polkit.message"))) {
            return undefined;
        }
        if (/^zeta-bft-page@[0-9]{1,20}\.service$/.test(unit)) {
            return polkit.Result.YES;
        }
        return undefined;
    });
  '';

  # ---- what must hold ----

  listed = xs: concatStringsSep ", " xs;
  count = builtins.length;
  shared = unique (builtins.filter (user: count (builtins.filter (u: u == user) users) > 1) users);
  ourServices = builtins.attrNames (daemons // steps // extra // fleet.services);
  ourUnits = ourServices ++ [ "zeta-bft" "zetabft" ];
  orderedAfterK3s = builtins.filter
    (name:
      let s = config.systemd.services.${name};
      in builtins.any (hasPrefix "k3s") (s.after ++ s.requires ++ s.bindsTo ++ s.partOf ++ s.wants))
    ourServices;
  alsoAiAgents = builtins.filter (name: config.zeta.aiAgents.enable.${name} or false) names;

  ownHomes = mapAttrsToList (_: p: p.home) ownUsers;
  variables = unique (lib.concatLists (mapAttrsToList (_: p: builtins.attrNames (environmentOf p)) personas));
  badVariables = builtins.filter (name: builtins.match "[A-Za-z_][A-Za-z0-9_]*" name == null || hasPrefix "ZETA_BFT_" name) variables;
  privileged = builtins.filter (name: name != null && (name == "root" || hasPrefix "zeta-bft-" name));
  badUsers = privileged (unique users);
  badGroups = privileged (unique (mapAttrsToList (_: p: p.group) personas));
  namedLikeK3s = builtins.filter (hasPrefix "k3s") (unique (ourUnits ++ wrapperUnits));

  check = assertion: message: { inherit assertion message; };
  isName = name: builtins.match "[a-z0-9][a-z0-9._-]{0,63}" name != null;
  nameRule = "1 to 64 characters from a-z, 0-9, `-`, `.` and `_`, starting with a letter or digit";
  assertions = posts.assertions ++ [
    (check (isName cfg.node)
      "zeta.bft.node is \"${cfg.node}\". It defaults to the host name, if the configuration has one. Set it to ${nameRule}.")
    (check (isName cfg.cluster) "zeta.bft.cluster is \"${cfg.cluster}\". Set it to ${nameRule}.")
    (check (undeclared == [ ])
      "zeta.bft.enable names ${listed undeclared}, which zeta.bft.personas does not declare. Declare it or correct the name.")
    (check (count vendors >= 3)
      ("zeta.bft needs at least three vendors, but the enabled personas have ${toString (count vendors)} (${listed vendors}). "
        + "Enable a persona of another vendor with zeta.bft.enable.<persona> = true."))
    (check (count vendors >= 2 * cfg.f + 1)
      ("zeta.bft.f = ${toString cfg.f} needs ${toString (2 * cfg.f + 1)} distinct vendors, but ${toString (count vendors)} are "
        + "enabled. Lower f or enable more personas."))
    (check (cfg.q >= cfg.f + 1 && cfg.q <= count vendors - 1)
      ("zeta.bft.q = ${toString cfg.q} must be from f+1 = ${toString (cfg.f + 1)} to vendors-1 = ${toString (count vendors - 1)}, "
        + "because a vendor does not vote on its own persona."))
    (check (cfg.allowSharedUid || shared == [ ])
      ("zeta.bft: user ${listed shared} would run more than one persona, so one AI could kill another. "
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

  # ---- warnings ----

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
      cli = programOf p;
      provides = package: (package.meta.mainProgram or null) == cli;
      isElsewhere = (cfg.environment // p.environment) ? PATH || (config.programs.nix-ld.enable or false);
    in
    optional (cliPackages ? ${cli} && !isElsewhere && !builtins.any provides (p.path ++ config.environment.systemPackages))
      ("zeta.bft: no package provides `${cli}`, so ${name} will be BROKEN unless it is installed in ${p.home}. Set "
        + "zeta.bft.personas.${name}.path = [ pkgs.${cliPackages.${cli}} ], or give the program's absolute path.");

  warnings = optional cfg.allowSharedUid
    "zeta.bft.allowSharedUid: isolation between personas is off. One AI can kill another or read its files."
  ++ unique (lib.concatMap rootWarning (builtins.attrValues personas))
  ++ lib.concatLists (mapAttrsToList cliWarning ownUsers);

  # ---- /etc/zeta-bft/README ----

  k3sHint =
    if k3s.role == "server"
    then "  Create the k3s credential:                zeta-bft-k3s-credential     (once; it is renewed automatically)"
    else "  Create the k3s credential on a server:    zeta-bft-k3s-credential --for ${k3s.nodeName} --out DIR";
  kubeconfigHint = lib.optionalString k3s.personaKubeconfig
    "\n  Create the personas' kubeconfig:          the same command with --personas${
      lib.optionalString (cfg.subjects.k3s.api != null) " --server ${cfg.subjects.k3s.api}"}";
  hint = ''
    zeta-bft on ${cfg.node}: ${toString (count names)} personas from ${toString (count vendors)} vendors. A repair needs ${toString cfg.q} votes. Mode: ${cfg.mode}.

    ${concatMapStringsSep "\n" (name: "  ${personas.${name}.unit}  ${personas.${name}.vendor}, user ${personas.${name}.user}, home ${personas.${name}.home}") names}

    Set-up
      Log each CLI in as its user:              su - ${builtins.head users}
      Move the operator key off this node:      /etc/zeta-bft/keys/operator.pem
      Check the node:                           zeta-bft doctor${lib.optionalString k3s.enable "\n${k3sHint}${kubeconfigHint}"}
      Review past or proposed repairs:          zeta-bft history
      Turn on repairs:                          set zeta.bft.mode = "act" and switch

    Daily use
      zeta-bft quorum                           health of every subject
      zeta-bft explain SUBJECT                  what is wrong, and what to do
      zeta-bft hold SUBJECT --reason TEXT       pause repairs until `release`
      journalctl -u ${builtins.head wrapperUnits} -f
      systemctl status zeta-bft-rollout         progress of the rolling restart after a switch

    Files
      /etc/zeta-bft/node.toml                   generated from the zeta.bft options
      /etc/zeta-bft/conf.d/*.toml               local overrides
      /etc/zeta-bft/env/<persona>               API keys (root, mode 0600)
      /etc/zeta-bft/keys, roster                created on this node; back them up
      /var/lib/zeta-bft/warden                  receipts and budgets; back them up
  '';
in
{
  options.zeta.bft = import ./options.nix { inherit config lib pkgs k3sFlags defaultNode; builtIn = known; } // { fleet = fleet.options; };
  options.zeta.guardPosts = posts.options.guardPosts;
  options.zeta.guardPostScheduler = posts.options.guardPostScheduler;

  config = mkMerge [
    {
      zeta.bft.enable = {
        otto = mkDefault cfg.active;
        lior = mkDefault cfg.active;
        vera = mkDefault cfg.active;
      };
      zeta.bft.personas = mapAttrs (_: p: { vendor = mkDefault p.vendor; }) known;
      zeta.bft.settings = posts.extend settings;
      zeta.bft.subjects = mkIf k3s.enable {
        k3s = mapAttrs (_: mkDefault) (without null {
          kind = "k3s";
          # NixOS uses this name for both roles.
          unit = "k3s.service";
          inherit (k3s) role;
          inherit (k3sFlags) api;
          data_dir = k3sFlags.dataDir;
          node_name = if k3sFlags.isNameKnown || k3s.nodeName != k3sFlags.defaultName then k3s.nodeName else null;
          kubelet = if k3sFlags.hasAgent then null else false;
          kube_proxy = if k3sFlags.hasKubeProxy then null else false;
          others = if k3s.otherServers == [ ] then null else k3s.otherServers;
          ca = "/etc/zeta-bft/k3s/ca.crt";
          credential = { certificate = "/etc/zeta-bft/k3s/client.crt"; key = "/etc/zeta-bft/k3s/client.key"; };
        });
      };
    }
    (optionalAttrs hasManifests (mkIf (givesRights && byManifests) {
      services.k3s.manifests = mapAttrs (_: source: { inherit source; }) manifests;
    }))
    (mkIf on {
      inherit assertions warnings;

      # Real files that belong to root.
      environment.etc = {
        "zeta-bft/node.toml" = { source = nodeToml; mode = "0644"; };
        "zeta-bft/README" = { text = hint; mode = "0644"; };
        # polkitd sees a file that is replaced here, but not one that changes behind a link.
        "polkit-1/rules.d/49-zeta-bft.rules" = { text = polkitRule; mode = "0644"; };
      };
      environment.systemPackages = [ cfg.package ] ++ optional k3s.enable mint;

      users.users = posts.users // {
        zeta-bft-warden = { isSystemUser = true; group = "zeta-bft-warden"; description = "zeta-bft warden"; };
        zeta-bft-page = { isSystemUser = true; group = "zeta-bft-page"; description = "zeta-bft pages"; };
        zeta-bft-fleet = { isSystemUser = true; group = "zeta-bft-fleet"; description = "zeta-bft fleet process"; };
      }
      // mapAttrs'
        (name: _: nameValuePair (guardian name) {
          isSystemUser = true;
          group = guardian name;
          description = "zeta-bft agent of ${name}";
        })
        personas
      // mapAttrs'
        (name: p: nameValuePair p.user {
          isSystemUser = true;
          group = p.user;
          description = "Zeta persona ${name}";
          inherit (p) home;
          createHome = true;
          # With a shell, so that its command line can be logged in: `su - zeta-${name}`.
          useDefaultShell = true;
          packages = p.path;
        })
        ownUsers;
      users.groups = mapAttrs (_: _: { })
        (posts.users // { zeta-bft-warden = 1; zeta-bft-page = 1; zeta-bft-fleet = 1; zeta-bft-agents = 1; zeta-bft-viewers = 1; }
        // mapAttrs' (name: _: nameValuePair (guardian name) 1) personas
        // mapAttrs' (_: p: nameValuePair p.user 1) ownUsers);

      systemd.tmpfiles.rules = [
        "d /run/zeta-bft 0755 root root -"
        "d /run/zeta-bft/rung 0755 root root -"
        "d /var/lib/zeta-bft 0755 root root -"
        "d /var/lib/zeta-bft-config 0755 root root -"
        "d /etc/zeta-bft 0755 root root -"
        "d /etc/zeta-bft/conf.d 0755 root root -"
        "d /etc/zeta-bft/keys 0700 root root -"
        "d /etc/zeta-bft/keys/fleet 0700 root root -"
        "d /etc/zeta-bft/env 0700 root root -"
        "d /var/lib/zeta 0755 root root -"
      ] ++ optionals (givesRights && !byManifests)
        (mapAttrsToList (name: file: "L+ ${k3sDataDir}/server/manifests/${name}.yaml - - - - ${file}") manifests)
      # The policy digest covers the path of the k3s runbooks' script, so that path must not change with the package.
      ++ optional (builtins.any (runbook: runbook.run == null) (builtins.attrValues cfg.runbooks))
        "L+ /usr/share/zeta-bft - - - - ${cfg.package}/share/zeta-bft"
      ++ mapAttrsToList (_: p: "d ${p.home} 0700 ${p.user} ${p.user} -") ownUsers
      ++ mapAttrsToList (_: p: "d ${p.home} 0700 ${p.user} - -") homeless;

      systemd.services = daemons // steps // extra // fleet.services;

      systemd.sockets.zeta-bft-hand =
        let socket = read "zeta-bft-hand.socket"; in
        common socket.Unit // {
          listenStreams = [ socket.Socket.ListenStream ];
          socketConfig = builtins.removeAttrs socket.Socket [ "ListenStream" ];
          wantedBy = words socket.Install.WantedBy;
        };

      systemd.sockets.zeta-bft-warden =
        let socket = read "zeta-bft-warden.socket"; in
        common socket.Unit // {
          listenStreams = [ cfg.metrics.warden ];
          socketConfig = builtins.removeAttrs socket.Socket [ "ListenStream" ];
          wantedBy = words socket.Install.WantedBy;
        };

      systemd.timers.zeta-bft-renew =
        let timer = read "zeta-bft-renew.timer"; in
        common timer.Unit // { timerConfig = timer.Timer; wantedBy = [ "zeta-bft.target" ]; };

      systemd.slices.zetabft =
        let slice = read "zetabft.slice"; in
        { inherit (common slice.Unit) description; sliceConfig = slice.Slice; };

      systemd.targets.zeta-bft =
        let target = read "zeta-bft.target"; in
        common target.Unit // {
          wants = agentUnits;
          wantedBy = words target.Install.WantedBy;
        };

      security.polkit.enable = true;
    })
  ];
}
