# shellcheck shell=bash
# The scenarios for the imitation of NixOS. Each builds on those before it.
#
#   scenarios.sh before_reboot|after_reboot|SCENARIO
set -Eeuo pipefail
here=${BASH_SOURCE[0]%/*}
# shellcheck source=tests/node/system/cases/nixos/support.sh
source "$here/support.sh"
# shellcheck source=tests/node/system/cases/nixos/migration.sh
source "$here/migration.sh"
trap 'report_failure "$BASH_COMMAND"' ERR

data=/var/lib/rancher/k3s
manifests=$data/server/manifests

before_reboot() {
    run shell_loops first_switch start_repairs bad_release back_to_loops worker
    run own_users pods_are_watched_by_default vm_test change_units renew_credential upgrade persona_runbook
    run roll_back_k3s mistyped_flag advice add_persona go_back
}
after_reboot() { run boot_earlier_generation go_forward catalogue; }

# A real k3s would do these two itself.
apply_manifests() { await kubectl apply --validate=false --filename $manifests; }
join_cluster() {
    apply_manifests
    kubectl create --raw /api/v1/nodes --filename - >/dev/null \
        <<<'{"metadata": {"name": "nixos"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}'
}

# The node of the flake's VM test, as a k3s server. lior and vera get users of their own.
own_users() {
    configure node <<'END'
        imports = [ ../zeta-bft/tests/services/nixos/vm/node.nix ];
        services.k3s.extraFlags = [ "--disable-kube-proxy" ];
        zeta.bft.k3s = { enable = true; personaKubeconfig = true; };
        zeta.bft.runbooks.roll-back-k3s.verify = "10s";
        zeta.bft.runbooks.roll-back-config = { verify = "10s"; unedited_for = "1s"; };
END
    nixos-rebuild switch
    apply_manifests
    await_rollout
    await all_work
    await "$(bin_of kubernetes)/kubectl" --kubeconfig /etc/zeta-bft/k3s-personas/kubeconfig get nodes
}

watches_one_pod() { [[ $(curl --silent http://127.0.0.1:9465/metrics) == *'k3s_pods_watched{subject="k3s"} 1'$'\n'* ]]; }

pods_are_watched_by_default() {
    kubectl create namespace shop
    kubectl --namespace shop create serviceaccount default
    kubectl --namespace shop run web --image images.test/web:1 --overrides '{"spec": {"nodeName": "nixos"}}'
    await watches_one_pod
    kubectl --namespace shop delete pod web --force
}

# The scenarios of tests/services/nixos/vm/script.py. Its switch is part of `change_units`, and its repair of
# `boot_earlier_generation`.
vm_test() {
    for directory in /run/zeta-bft/{wrap,agent}-{lior,otto,vera}; do mountpoint --quiet "$directory"; done
    await grep -xF 'zeta:operators /home/zeta 100% "quoted"' /home/zeta/last-tick

    systemctl stop zeta-vera
    await has_health vera stopped
    [[ $(repairs_of vera) == 0 ]]
    systemctl start zeta-vera
    await all_work

    zeta-bft test-page
}

# A switch restarts only the units that changed. A disk that was full before does not fail its rollout.
change_units() {
    local untouched=(zeta-bft-warden zeta-bft-agent@vera) before
    before=$(invocations "${untouched[@]}")
    journalctl --relinquish-var
    mount -t tmpfs -o size=1m tmpfs /var/log
    fallocate --length 1M /var/log/filler
    await has_problem disk_full

    configure units <<'END'
        zeta.bft.personas.otto.environment.ADDED = "later";
        systemd.services.zeta-lior.serviceConfig.NoNewPrivileges = true;
        zeta.bft.personas.vera.stopped = true;
END
    switch

    grep -qzx ADDED=later "$(process_of zeta-otto)/environ"
    grep -q '^NoNewPrivs:.1' "$(process_of zeta-lior)/status"
    [[ $(invocations "${untouched[@]}") == "$before" ]]
    vera_is_stopped_but_votes
    umount --lazy /var/log
    journalctl --flush
}

vera_is_stopped_but_votes() {
    await has_health vera stopped
    await has_voters 3
    fails systemctl start zeta-vera
    [[ $(show MainPID zeta-vera) == 0 && $(repairs_of vera) == 0 ]]
    fails has_logged zeta-bft-warden 'page: .*subject="vera"'
}

renew_credential() {
    local certificate=/etc/zeta-bft/k3s/client.crt before
    PATH=$PATH:$(bin_of openssl) \
        sh "$here/../../../../kit/src/system/kube/backdate.sh" ${certificate%/*} $data/server/tls/client-ca /O=zeta-bft/CN=zeta-bft:nixos -200 165
    before=$(<$certificate)

    systemctl is-active --quiet zeta-bft-renew.timer
    systemctl restart zeta-bft-renew.timer
    await has_logged zeta-bft-renew "renewed $certificate"
    [[ $(<$certificate) != "$before" ]]
}

# One switch brings a new package, other metrics addresses, fewer rights in the cluster, and the runbook of the next scenario.
upgrade() {
    local output=/var/lib/zeta/lior/last-tick before
    # lior's next tick blocks until this pipe is read.
    mkfifo -m 666 $output.new
    mv $output.new $output
    await pgrep --uid zeta-lior --older 1 --exact tee
    before=$(invocations zeta-lior)
    touch /root/before-upgrade

    configure upgrade <<'END'
        zeta.bft = {
          package = pkgs.callPackage ../zeta-bft/deploy/nixos/package.nix { sourceRevision = "next"; };
          metrics = { allowFrom = [ "192.0.2.0/24" ]; wrappers = "0.0.0.0:9575"; };
          subjects.k3s.pod_namespaces = [ "kube-system" ];
          personas.lior.path = [ (pkgs.writeShellScriptBin "gemini" "touch $HOME/gemini-$1") ];
          runbooks.use-cli = {
            subject = "lior";
            description = "Run a program from the persona's path.";
            user = "persona";
            chosen_by = "operator";
            verify = "1s";
            check = [ "${pkgs.coreutils}/bin/true" ];
            run = [ "${pkgs.writeShellScript "use-cli" "gemini ran"}" ];
          };
        };
END
    nixos-rebuild switch
    [[ $manifests/zeta-bft.yaml -nt /root/before-upgrade && ! -e $manifests/zeta-bft-pods.yaml ]]

    await json_of status 'any(.problems[]; .kind == "old_version" and (.text | test("runs in lior.s wrapper$")))'
    [[ $(invocations zeta-lior) == "$before" ]]
    mv $output $output.old
    cat $output.old

    await_rollout
    await fails has_problem old_version
    # A socket on 127.0.0.1 would not answer at this address.
    for port in 9464 9465 9575 9576; do curl --fail --silent --output /dev/null "http://127.0.0.2:$port/metrics"; done
}

persona_runbook() {
    await has_health lior ok
    await zeta-bft runbooks run use-cli --reason test
    await test -e /var/lib/zeta/lior/gemini-ran
    await runbook_was_kept lior
}

roll_back_k3s() {
    await test -e /var/lib/zeta-bft-runbooks/k3s.service/k3s.stamp
    configure release <<<'test.k3s = { version = "v1.34.4"; broken = true; };'
    switch_with_failed_unit
    await grep ^v1.34.3 /run/k3s-started
    await runbook_was_kept k3s
    fails has_logged zeta-bft-checks 'roll-back-config.* holds=true'
    await has_problem rolled_back

    configure release <<<'test.k3s.version = "v1.34.5"; services.k3s.extraFlags = [ "--new-flag" ];'
    switch
    [[ $(</run/k3s-started) == v1.34.5*--new-flag* ]]
    await fails has_problem rolled_back
    await has_health k3s ok
}

has_kept_config() { grep -x "$(invocations k3s)" /var/lib/zeta-bft-runbooks/k3s.service/config/run; }

mistyped_flag() {
    local good
    await has_kept_config
    good=$(</run/k3s-started)

    configure flag <<<'services.k3s.extraFlags = [ "--node-lable=a=b" ];'
    switch_with_failed_unit
    await has_logged zeta-bft-warden k3s_config_rolled_back
    await has_health k3s ok
    [[ $(</run/k3s-started) == "$good" ]]
    has_problem rolled_back

    configure flag <<<'services.k3s.extraFlags = [ "--node-label=a=b" ];'
    switch
    [[ $(</run/k3s-started) == *--node-label=a=b* ]]
    await fails has_problem rolled_back
    await has_health k3s ok
}

advice() {
    local output
    output=$(zeta-bft doctor 2>&1; zeta-bft init --refresh 2>&1; zeta-bft status 2>&1) || true
    [[ $output == *zeta.bft.personas.vera.stopped* && $output == *'--flake PATH#HOST'* && $output != *'CPU weight'* ]]
    fails grep -E 'nixos-rebuild switch`|/usr/share|mode act|apt-get|systemctl (enable|disable|mask|unmask)' <<<"$output"

    systemctl set-property --runtime system.slice CPUWeight=1000
    json_of doctor 'any(.findings[]; .id == "cpu-weight" and .level == "warning" and (.fix | contains("CPUWeight=1000")))'
    systemctl set-property --runtime system.slice CPUWeight=100
}

add_persona() {
    configure alexa <<'END'
        zeta.bft = { enable.alexa = true; personas.alexa.command = [ "${pkgs.coreutils}/bin/date" ]; };
END
    switch_with_failed_unit
    await rollout_has_ended

    zeta-bft apply --operator-key /root/operator.pem
    systemctl restart zeta-bft-rollout
    await_rollout
    await has_voters 4
    await has_health alexa ok
}

go_back() {
    rm /root/operator.pem
    switch --rollback
    fails id zeta-alexa
    alexa_is_an_absent_voter
}

alexa_is_an_absent_voter() {
    await json_of quorum '.vendors_live == 3 and .threshold == 2 and (.roster_epoch | tonumber) == 2'
    await json_of status 'any(.problems[]; .text | contains("alexa is an absent voter"))'
}

boot_earlier_generation() {
    await_rollout
    alexa_is_an_absent_voter
    vera_is_stopped_but_votes
    # With alexa absent, this repair needs the vote of vera's agent.
    kill_and_await_repair otto
    zeta-bft verify /var/lib/zeta-bft/warden
}

go_forward() {
    configure restart-vera <<<'zeta.bft.personas.vera.stopped = lib.mkForce false;'
    switch
    await has_voters 4
    await has_health alexa ok
    await has_health vera ok
}

# Runs the installed k3s runbooks with their unit's PATH: every check, and those tests in entries.sh that need nothing from Debian.
catalogue() {
    local path scripts=/usr/share/zeta-bft/k3s file entry output
    path=$(show Environment zeta-bft-runbook@any | grep -o 'PATH=[^ ]*')
    systemctl stop zeta-bft.target k3s

    mkdir -p $data/data/current/bin
    ln -s /nix/store/*-{containerd,kubernetes}/bin/* $data/data/current/bin
    for file in "$scripts"/runbooks/*.sh; do
        grep -q '^check()' "$file" || continue
        entry=$(basename "$file" .sh)
        output=$(env --ignore-environment "$path" $scripts/runbook check "$entry" k3s.service $data default/Deployment/web 2>&1) ||
            (($? <= 2))
        echo "$entry: $output"
        [[ $output != *'command not found'* && $output != *'bin/'*'No such file'* ]]
    done

    mkdir /opt/deploy
    ln -s $scripts /etc/nixos/zeta-bft/deploy/systemd /opt/deploy
    ln -s "$here/../k3s_runbooks" /opt
    systemctl set-environment "$path"
    for entry in restore-token restore-node-password clear-cni-cache raise-inotify-limits delete-flannel-link vacuum-journal; do
        bash /opt/k3s_runbooks/entries.sh $entry
    done
}

"$1"
