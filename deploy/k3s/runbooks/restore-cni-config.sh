# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Restores the CNI configuration of k3s's own flannel from the copy that containerd keeps with each pod's network.
# Any other file beside it, or an edit of k3s's configuration, may be the start of a change of plugin.

# shellcheck source=/dev/null
source "$entries/override.sh"
# shellcheck source=/dev/null
source "$entries/config-files.sh"

directory=$data/agent/etc/cni/net.d
name=10-flannel.conflist

check() {
    local started config file newest=''
    started=/run/systemd/units/invocation:$unit
    [[ ! -s $directory/$name ]] || does_not_apply "$name is there"
    require_no_recent_step
    [[ -L $started && -n $(find /run/flannel/subnet.env -newer "$started" 2>/dev/null) ]] ||
        does_not_apply "flannel has not started in this run of k3s"

    for file in "$directory"/*; do
        [[ $file == */"$name" ]] || does_not_apply "$directory has ${file##*/}"
    done
    config=$(find_config)
    [[ -z $(find "$config"{,.d} "$unit_file"{,.d,.env} -cnewer "$started" 2>/dev/null) ]] ||
        does_not_apply "k3s's configuration has changed since it started"

    for file in /var/lib/cni/results/cbr0-*; do
        [[ ! -s $file || $newest -nt $file ]] || newest=$file
    done
    [[ -n $newest && $(<"$newest") =~ \"config\":\"([A-Za-z0-9+/=]+)\" ]] || does_not_apply "no pod's network has a copy of $name"
    copy=${BASH_REMATCH[1]}
}

run() {
    mkdir -p "$directory"
    enter "$directory" || die "$directory is a symbolic link"
    base64 --decode <<<"$copy" | write $name
    echo "restored $directory/$name"
    record_step
}
