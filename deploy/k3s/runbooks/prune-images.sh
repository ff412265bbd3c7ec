# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Deletes the images that no container uses and that a registry still has. Unlike `crictl rmi --prune`, it never deletes
# the only copy. Only the registry can show that: k3s gives an import the names and labels of a pull (preloadFile in its
# pkg/agent/containerd). The check has no network, so the step asks.

# The digests of the images that the step had to keep. They do not start the runbook again for a day.
unavailable=$state/unavailable-images
declare -A names sources

# Sets `unused` to the digests of the candidates. For each digest, `names` has all of its names, and `sources` has
# REPOSITORY@DIGEST for each repository among them.
find_unused() {
    local containers images name digest rest source
    local -A in_use=() repository_in_use=() pulled_from=() tagged=() kept=()
    names=()
    sources=()
    unused=()

    images=$(ctr images list)
    containers=$(ctr containers list)
    while read -r _ name _; do in_use[$name]=1 repository_in_use[${name%:*}]=1; done <<<"$containers"

    while read -r name _ digest rest; do
        names[$digest]+=" $name"
        case $name in
            sha256:* | import-* | */import-*@*) ;;
            *@sha256:*)
                pulled_from[$digest]=${name%@*}
                sources[$digest]+=" $name"
                ;;
            *)
                tagged[$digest]=1
                # A pull by the kubelet adds this name. Without it, the tag was made on this node.
                source=${name%:*}@$digest
                [[ $images == *$'\n'"$source "* ]] || kept[$digest]=1
                ;;
        esac
        if [[ -n ${in_use[$name]-} || $rest == *pinned=pinned* || $name == *pause[:@]* ]]; then kept[$digest]=1; fi
    done <<<"$images"

    for digest in "${!pulled_from[@]}"; do
        # A container names its image by a tag, which may since have moved to a newer image.
        [[ -n ${tagged[$digest]-} || -z ${repository_in_use[${pulled_from[$digest]}]-} ]] || continue
        [[ -n ${kept[$digest]-} ]] || unused+=("$digest")
    done
}

# A pull through CRI uses k3s's mirrors, credentials and proxy. It downloads nothing, because the node has that digest.
can_be_pulled() {
    local all source endpoint=unix://$containerd_socket
    read -ra all <<<"${sources[$1]}"

    for source in "${all[@]}"; do
        timeout 15 "$bundled/crictl" --runtime-endpoint "$endpoint" --image-endpoint "$endpoint" pull "$source" &>/dev/null || return 1
    done
}

was_unavailable() { [[ -f $unavailable && -n $(find "$unavailable" -mtime -1) && $(<"$unavailable") == *"$1"* ]]; }

may_be_air_gapped() {
    does_not_apply "the node may be air-gapped: $1. If it can pull images, set air_gapped = false for this runbook"
}

# $1 holds the runbook's setting `air_gapped`, if it has one.
require_registry() {
    local file routes
    # k3s gives that mirror this certificate (InjectMirror in its pkg/spegel).
    if grep -rqsF client-k3s-controller.crt "$data/agent/etc/containerd/certs.d"; then
        does_not_apply "k3s's embedded registry answers a pull with this node's own copy, which may be the only one"
    fi

    case ${1-} in
        air_gapped=false) return ;;
        air_gapped=true) does_not_apply "this runbook has air_gapped = true" ;;
    esac

    for file in "$data"/agent/images/*; do
        [[ $file == *.txt ]] || may_be_air_gapped "it has archives in agent/images"
    done
    routes=$(ip -4 route show default && ip -6 route show default)
    [[ -n $routes ]] || may_be_air_gapped "it has no default route"
}

check() {
    local digest
    require_registry "$@"
    require_filling_disk "$data/agent/containerd"
    find_unused
    ((${#unused[@]})) || does_not_apply "no unused image came from a registry"

    for digest in "${unused[@]}"; do
        was_unavailable "$digest" || return 0
    done
    does_not_apply "no unused image could be pulled again. To retry today, delete $unavailable"
}

run() {
    local digest arguments removable='' remaining=()
    local -A available=()

    # The step has five minutes. The order is random, so that a silent registry does not always use them up.
    for digest in $(shuf --echo "${unused[@]}"); do
        if ((SECONDS < 180)) && can_be_pulled "$digest"; then available[$digest]=1; fi
    done

    # A pod may have started meanwhile.
    find_unused
    for digest in "${unused[@]}"; do
        if [[ -n ${available[$digest]-} ]]; then
            removable+=${names[$digest]}
        else
            remaining+=("$digest")
        fi
    done

    read -ra arguments <<<"$removable"
    [[ -z $removable ]] || ctr images remove --sync "${arguments[@]}" >/dev/null
    write "$unavailable" <<<"${remaining[*]}"
    echo "unused images: $((${#unused[@]} - ${#remaining[@]})) deleted, and ${#remaining[@]} kept because no registry offered them"
}
