# What a node that watches k3s gets: the subject, the command that creates credentials, and those credentials' rights.
{ lib, pkgs, node }:

let
  inherit (lib) concatMapStringsSep escapeShellArgs filterAttrs mapAttrs mapAttrsToList mkDefault optionalAttrs unique;
  inherit (node) cfg k3sFlags;
  inherit (cfg) k3s;

  # By the manifest's name.
  manifests = mapAttrs (_: file: "${cfg.package}/share/zeta-bft/k3s/${file}") (
    { zeta-bft = "rbac.yaml"; }
    // optionalAttrs k3s.personaKubeconfig { zeta-bft-personas = "rbac-personas.yaml"; }
    // optionalAttrs (podNamespaces != [ ]) { zeta-bft-pods = "rbac-pods.yaml"; }
  ) // optionalAttrs (podBindings != [ ]) {
    zeta-bft-pods-bindings = pkgs.writeText "zeta-bft-pods-bindings.yaml" (concatMapStringsSep "\n---\n" builtins.toJSON podBindings);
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

  installManifests = pkgs.writeShellScript "zeta-bft-manifests" (builtins.readFile ./manifests.sh);
in
{
  subject = mapAttrs (_: mkDefault) (filterAttrs (_: value: value != null) {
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

  safeRunbooks = {
    roll-back-k3s = { };
    roll-back-k3s-minor = { };
    roll-back-k3s-previous = { };
    restore-token = { };
    roll-back-token = { };
    restore-node-password = { };
    reset-certificate-cache = { };
    delete-flannel-link = { };
    clear-cni-cache = { };
    raise-inotify-limits = { };
  };

  mint = pkgs.writeShellScriptBin "zeta-bft-k3s-credential" ''
    export PATH=${lib.makeBinPath (with pkgs; [ bash coreutils diffutils getent gnugrep gnused openssl util-linux ])}
    exec ${cfg.package}/share/zeta-bft/k3s/mint-credential ${
      lib.optionalString (k3sDataDir != defaultDataDir) "--tls ${escapeShellArgs [ "${k3sDataDir}/server/tls" ]} "}"$@"
  '';

  services = optionalAttrs (k3s.enable && k3s.giveRights) {
    zeta-bft-manifests = {
      description = "zeta-bft RBAC manifests for k3s";
      wantedBy = [ "multi-user.target" ];
      unitConfig.RequiresMountsFor = escapeShellArgs [ k3sDataDir ];
      serviceConfig = {
        Type = "oneshot";
        RemainAfterExit = true;
        ExecStart = escapeShellArgs ([ installManifests "${k3sDataDir}/server/manifests" ]
          ++ mapAttrsToList (name: file: "${name}.yaml=${file}") manifests);
      };
    };
  };
}
