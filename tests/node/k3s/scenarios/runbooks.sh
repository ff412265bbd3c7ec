# shellcheck shell=bash disable=SC2154 # The library sets the shared variables.
# The built-in runbooks that depend on k3s's own files and programs, on a sole server.

binary=/usr/local/bin/k3s
copies=/var/lib/zeta-bft-runbooks/k3s.service

set_up() {
    add_server server 'disable-default-registry-endpoint: true'
    put server /etc/rancher/k3s/registries.yaml <<'END'
mirrors:
  "*": { endpoint: ["http://127.0.0.1:5000"] }
configs:
  "127.0.0.1:5000": { auth: { username: test, password: test } }
END

    # k3s unpins an image at its first start without the archive.
    build_image preloaded /root
    on server mv /root/preloaded.tar "$data/agent/images"
    await has_image preloaded@sha256
    on server rm "$data/agent/images/preloaded.tar"
    on server touch "$data/agent/images/.cache.json"
    on server systemctl restart k3s

    guard server --safe-runbooks
    put server /etc/zeta-bft/conf.d/runbooks.toml <<<'[runbooks.reset-containerd]'
    apply server
}

# build_image NAME DIRECTORY
build_image() { on server /opt/guest/build-image "images.test/$1:1" "$2/$1.tar"; }
images() { on server k3s ctr images list --quiet | grep --invert-match ^sha256:; }
has_image() { prints "images.test/$1" images; }

# The node's disk is the host's, so a stand-in for df calls it full, and the test runs the commands itself.
prune() { on server env PATH=/root/full /usr/share/zeta-bft/k3s/runbook "$1" prune-images k3s.service "$data" air_gapped=false; }

only_an_image_that_can_be_pulled_again_is_pruned() {
    local name before
    put server /root/full/df 755 <<<$'#!/bin/sh\necho 95%'
    on server systemd-run --quiet --unit registry /opt/guest/registry /srv
    for name in pulled withdrawn; do
        build_image $name /srv
        await on server k3s crictl pull images.test/$name:1
    done
    on server rm /srv/withdrawn.tar

    build_image imported /root
    on server k3s ctr images import /root/imported.tar >/dev/null
    # The registry has other images under the names of both imports.
    on server cp /srv/pulled.tar /srv/imported.tar
    on server cp /srv/pulled.tar /srv/preloaded.tar
    before=$(images)

    prints '1 deleted, and 2 kept' prune run
    [[ $(images) == "$(grep --invert-match /pulled <<<"$before")" ]]
    prints 'no unused image could be pulled again' prune check

    on server k3s crictl pull images.test/pulled:1
    on server systemctl stop registry
    prints '0 deleted, and 3 kept' prune run
    [[ $(images) == "$before" ]]
}

# Installs stdin as the k3s binary, and starts it.
upgrade() {
    put server $binary.new 755
    on server mv $binary.new $binary
    on server systemctl restart --no-block k3s
}

has_kept() { [[ $(on server zeta-bft history k3s | grep --count 'was kept') == "$1" ]]; }

# The release is constructed: it has this k3s's version, and exits.
an_automatic_rollback_sends_a_warning() {
    within 600 on server test -f $copies/k3s.stamp
    upgrade <<END
#!/bin/sh
[ "\$1" != --version ] || exec echo '$(on server k3s --version)'
echo 'panic: a bad release'
exit 2
END

    await prints 'firing warning k3s k3s_rolled_back' pages server
    await works server
    on server rm $binary.zeta-bft-aside
    await prints 'resolved warning k3s k3s_rolled_back' messages server
    within 600 has_kept 1
}

a_truncated_binary_is_rolled_back_after_approval() {
    forget_messages server
    head --bytes 20M "$k3s_directory/k3s" | upgrade

    await prints 'zeta-bft runbooks run roll-back-k3s-minor' pages server
    await prints 'binary does not run' pages server
    fails prints datastore pages server
    fails on server k3s --version

    on server zeta-bft runbooks run roll-back-k3s-minor
    await works server
    on server rm $binary.zeta-bft-aside
    within 600 has_kept 2
}

a_reset_of_containerd_brings_back_the_cached_archives() {
    refill_budget server
    on server grep --quiet web.tar "$data/agent/images/.cache.json"
    on server k3s-killall.sh &>/dev/null
    on server dd if=/dev/zero of="$data/agent/containerd/io.containerd.metadata.v1.bolt/meta.db" bs=64K count=2 conv=notrunc status=none
    on server systemctl start --no-block k3s

    await on server test -d "$data/agent/containerd.zeta-bft-aside"
    await works server
    starts_a_pod server
}

steps set_up only_an_image_that_can_be_pulled_again_is_pruned an_automatic_rollback_sends_a_warning \
    a_truncated_binary_is_rolled_back_after_approval a_reset_of_containerd_brings_back_the_cached_archives
