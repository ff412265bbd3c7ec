# The settings of `services.k3s` that decide where and how k3s is probed. A value is null where k3s uses its default.
#
# Only the command line is known at evaluation time. It overrides k3s's config.yaml, so what it states is safe to write into
# node.toml. The rest is left unset, for zeta-bft to discover on the node.
{ lib }:

k3s: hostName:
let
  inherit (builtins) concatMap elem elemAt filter genList head isList length match;

  # NixOS joins the flags with spaces and systemd splits them again, so one list item may hold several words.
  text = let flags = k3s.extraFlags or [ ]; in if isList flags then lib.concatStringsSep " " flags else flags;
  quotedWords = builtins.split "(([^[:space:]\"']|\"[^\"]*\"|'[^']*')+)" (builtins.replaceStrings [ "\\\n" ] [ " " ] text);
  unquote = word: lib.concatMapStringsSep ""
    (part: if isList part then builtins.substring 1 (builtins.stringLength (head part) - 2) (head part) else part)
    (builtins.split "(\"[^\"]*\"|'[^']*')" word);

  # The named options come first on k3s's command line, so `extraFlags` wins.
  option = name: flag: lib.optional ((k3s.${name} or null) != null) "--${flag}=${toString k3s.${name}}";
  words = lib.optionals (k3s.enable or false) (
    option "nodeName" "node-name" ++ option "nodeIP" "node-ip" ++ option "nodeExternalIP" "node-external-ip"
    ++ option "configPath" "config" ++ lib.optional (k3s.disableAgent or false) "--disable-agent"
    ++ map (found: unquote (head found)) (filter isList quotedWords));

  # Every use of a flag: `inline` is the text after `=`, and `next` the following word.
  uses = names: concatMap
    (index:
      let parts = match "--?([^=]+)(=(.*))?" (elemAt words index);
      in lib.optional (parts != null && elem (head parts) names) {
        inline = elemAt parts 2;
        next = if index + 1 < length words then elemAt words (index + 1) else null;
      })
    (genList (index: index) (length words));
  lastOrNull = list: if list == [ ] then null else lib.last list;
  values = names: filter (value: value != null) (map (use: if use.inline != null then use.inline else use.next) (uses names));
  value = names: lastOrNull (values names);
  isSet = name:
    let use = lastOrNull (uses [ name ]);
    in use != null && !elem use.inline [ "0" "f" "F" "false" "False" "FALSE" ];

  isAgent = (k3s.role or "server") == "agent";
  port = value [ (if isAgent then "lb-server-port" else "https-listen-port") ];
  # k3s binds its local ports to the loopback address of the node's first IP family.
  nodeIPs = values [ "node-ip" "i" ];
  isIPv6 = nodeIPs != [ ] && match "[^,]*:.*" (head nodeIPs) != null;
  dataDir = value [ "data-dir" "d" ];
  nodeName = value [ "node-name" ];

  firstItem = list: head (builtins.split "," list);
  # An address of an IPv4 or a shortened IPv6 network, by its last part in each notation.
  addressIn = network: ipv4Part: ipv6Part:
    let
      ipv4 = match "([0-9.]+)[.]0/[0-9]+" network;
      ipv6 = match "([0-9a-fA-F:]+::)/[0-9]+" network;
    in
    lib.optional (ipv4 != null) "${head ipv4}.${ipv4Part}" ++ lib.optional (ipv6 != null) "${head ipv6}${ipv6Part}";
  serviceNetwork = head (map firstItem (values [ "service-cidr" ]) ++ [ "10.43.0.0/16" ]);
  podNetwork = head (map firstItem (values [ "cluster-cidr" ]) ++ [ "10.42.0.0/16" ]);
  dnsServers = map firstItem (values [ "cluster-dns" ]) ++ addressIn serviceNetwork "10" "a";
  advertised = values [ "advertise-address" ] ++ values [ "node-external-ip" ] ++ nodeIPs;
in
{
  defaultName = lib.toLower (if nodeName != null then nodeName else hostName);
  # Whether the node certainly has that name.
  isNameKnown = !isSet "with-node-id" && !isSet "disable-agent"
    && (nodeName != null || hostName != "" && value [ "config" "c" ] == null && (k3s.environmentFile or null) == null);
  dataDir = if dataDir == null then null else lib.removeSuffix "/" dataDir;
  api =
    if port == null || value [ "bind-address" ] != null || isSet "disable-apiserver" then null
    else "https://${if isIPv6 then "[::1]" else "127.0.0.1"}:${port}";
  # The cluster address of the `kubernetes` Service, and this server's endpoint of it.
  serviceAddresses = addressIn serviceNetwork "1" "1" ++ lib.optional (!isAgent && advertised != [ ]) (firstItem (head advertised));
  # The pod network, and the cluster address of the DNS server. A worker gets both from its server, so it has the defaults here.
  dnsAddresses = lib.optionals (!isSet "disable-agent" && dnsServers != [ ]) [ podNetwork (head dnsServers) ];
  kubeconfigMode = value [ "write-kubeconfig-mode" ];
  kubeconfigGroup = value [ "write-kubeconfig-group" ];
  hasAgent = !isSet "disable-agent";
  hasKubeProxy = !isSet "disable-agent" && !isSet "disable-kube-proxy";
}
