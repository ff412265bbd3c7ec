# A stand-in for NixOS's k3s module. k3s itself is the launcher in tests/kit/src/system/kube, which runs a real API server.
{ config, lib, pkgs, ... }:

let
  inherit (config.services) k3s;

  launcher = ''
    PATH=${lib.makeBinPath [ pkgs.kubernetes pkgs.openssl ]}:$PATH
    export GOGC=400
    ${builtins.readFile ../../../../../kit/src/system/kube/refusals.sh}
    ${builtins.readFile ../../../../../kit/src/system/kube/k3s.sh}
  '';
  failure = ''
    echo "time=\"$(date -Is)\" level=fatal msg=\"flag provided but not defined: -old\""
    journalctl --sync
    exit 1
  '';
  kubelet = pkgs.writeShellScript "kubelet" ''
    while read -r line && (( ''${#line} > 1 )); do :; done
    printf 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok'
  '';
in
{
  options.test.k3s = {
    version = lib.mkOption { type = lib.types.str; default = "v1.34.3"; };
    broken = lib.mkEnableOption "a release that exits at once";
  };

  config = lib.mkIf k3s.enable {
    services.k3s.package = pkgs.writeShellScriptBin "k3s" ''
      [ "$1" != --version ] || exec echo "k3s version ${config.test.k3s.version}+k3s1 (stand-in)"
      echo "${config.test.k3s.version} $*" >/run/k3s-started
      # A worker serves the cluster's API on its load balancer's port. Here the API server itself listens there.
      if [ "$1" = agent ]; then K3S_PORT=6444; set -- server; fi
      ${if config.test.k3s.broken then failure else launcher}
    '';
    environment.systemPackages = [ k3s.package ];

    systemd.services.k3s = {
      wantedBy = [ "multi-user.target" ];
      wants = [ "etcd.service" "kubelet.socket" ];
      after = [ "etcd.service" ];
      serviceConfig = {
        Type = "notify";
        KillMode = "process";
        Restart = "always";
        RestartSec = "5s";
        # k3s exits at once, but the API server would wait a minute for its watches.
        KillSignal = "SIGKILL";
        SuccessExitStatus = "SIGKILL";
        ExecStart = "${k3s.package}/bin/k3s ${k3s.role} \\\n ${toString k3s.extraFlags}";
      };
    };
    systemd.services.etcd.serviceConfig = {
      Type = "notify";
      ExecStart = "${pkgs.etcd}/bin/etcd --data-dir /var/lib/rancher/k3s/server/db/etcd";
    };
    systemd.sockets.kubelet = { listenStreams = [ "127.0.0.1:10248" ]; socketConfig.Accept = true; };
    systemd.services."kubelet@" = {
      unitConfig.CollectMode = "inactive-or-failed";
      serviceConfig = { StandardInput = "socket"; ExecStart = kubelet; };
    };
  };
}
