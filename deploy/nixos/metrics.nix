# Opens the metrics ports to the networks in `zeta.bft.metrics.allowFrom`: the addresses, the IP filter and the firewall.
{ config, lib }:

let
  inherit (lib) concatMap concatStringsSep length optional optionalAttrs;

  cfg = config.zeta.bft;
  networks = cfg.metrics.allowFrom;
  isOpen = networks != [ ];
  isIPv6 = network: builtins.match ".*:.*" network != null;
  isLoopback = address: builtins.match "(127\\.[0-9.]+|\\[::1]):[0-9]+" address != null;
  # A socket on [::] also accepts IPv4.
  host = if !isOpen then "127.0.0.1" else if builtins.any isIPv6 networks then "[::]" else "0.0.0.0";

  # A persona keeps its port when another is removed, so the node's ports can have gaps. The defaults are ten ports apart.
  personaCount = builtins.length (builtins.attrNames cfg.personas);
  personaPorts = if personaCount > 10 then personaCount else 10;
  range = count: address:
    let first = builtins.fromJSON (lib.last (lib.splitString ":" address));
    in optional (!isLoopback address) (map toString [ first (first + count - 1) ]);
  ranges = range 1 cfg.metrics.warden ++ range personaPorts cfg.metrics.agents ++ range personaPorts cfg.metrics.wrappers
    ++ lib.optionals (cfg.settings ? fleet.metrics) (range 1 cfg.settings.fleet.metrics);

  rules = rule: concatStringsSep "\n" (concatMap (network: map (ports: rule network (lib.unique ports)) ranges) networks);
  iptablesRule = network: ports:
    "${if isIPv6 network then "ip6tables" else "iptables"} -w -A nixos-fw -p tcp -s ${network} --dport ${concatStringsSep ":" ports} -j nixos-fw-accept";
  nftablesRule = network: ports:
    "${if isIPv6 network then "ip6" else "ip"} saddr ${network} tcp dport ${concatStringsSep "-" ports} accept";

  # An invalid network would fail the firewall's whole script on the node.
  isNetwork = network:
    let
      octet = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])";
      ipv4 = "${octet}(\\.${octet}){3}";
      matches = pattern: text: builtins.match pattern text != null;

      # An IPv4 address at the end stands for two groups, and `::` for at least one.
      address = builtins.head (lib.splitString "/" network);
      embedded = builtins.match "(.*:)${ipv4}" address;
      halves = lib.splitString "::" (if embedded == null then address else "${builtins.head embedded}0:0");
      groups = concatMap (half: lib.optionals (half != "") (lib.splitString ":" half)) halves;
      isComplete = if length halves == 1 then length groups == 8 else length halves == 2 && length groups < 8;
    in
    if isIPv6 network
    then isComplete && builtins.all (matches "[0-9a-fA-F]{1,4}") groups && matches "[^/]+(/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))?" network
    else matches "${ipv4}(/(3[0-2]|[12]?[0-9]))?" network;

  # Older releases have no `backend`.
  backend = config.networking.firewall.backend or (if config.networking.nftables.enable then "nftables" else "iptables");
  isFiltered = config.networking.firewall.enable && builtins.elem backend [ "iptables" "nftables" ];
in
{
  inherit isOpen;
  address = port: "${host}:${toString port}";

  # systemd opens the warden's port, so the filter of the socket unit applies to it, not that of the service.
  socketFilter = optionalAttrs isOpen { IPAddressDeny = "any"; IPAddressAllow = [ "localhost" ] ++ networks; };

  firewall = {
    extraCommands = lib.mkIf (isOpen && backend == "iptables") (rules iptablesRule);
    extraInputRules = lib.mkIf (isOpen && backend == "nftables") (rules nftablesRule);
  };

  assertions = map
    (network: {
      assertion = isNetwork network;
      message = "zeta.bft.metrics.allowFrom: \"${network}\" is not an IP address or network. Write it like 10.42.0.0/16 or fd00::/8.";
    })
    networks;

  warnings = optional (isOpen && !isFiltered)
    ("zeta.bft.metrics.allowFrom: NixOS's iptables or nftables firewall is off, so nothing here restricts the metrics ports of the "
      + "wrappers and the fleet process. Allow only ${concatStringsSep ", " networks} to reach them in your own firewall.");
}
