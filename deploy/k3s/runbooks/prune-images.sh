# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Deletes the images that came from a registry and that no container uses. Unlike `crictl rmi --prune`, it keeps images
# that were imported by hand, which may exist nowhere else.

# Sets `unused` to all names of such images. The names of one image share a digest.
find_unused() {
    local containers images name digest rest
    local -A in_use=() repository_in_use=() names=() pulled_from=() tagged=() kept=()
    images=$(ctr images list)
    containers=$(ctr containers list)
    while read -r _ name _; do in_use[$name]=1 repository_in_use[${name%:*}]=1; done <<<"$containers"
    while read -r name _ digest rest; do
        names[$digest]+=" $name"
        case $name in
            sha256:* | import-* | */import-*@*) ;;
            # A pull by the kubelet adds the name REPOSITORY@DIGEST.
            *@sha256:*) pulled_from[$digest]=${name%@*} ;;
            *) tagged[$digest]=1 ;;
        esac
        if [[ -n ${in_use[$name]-} || $rest == *pinned=pinned* || $name == *pause[:@]* ]]; then kept[$digest]=1; fi
    done <<<"$images"
    unused=''
    for digest in "${!pulled_from[@]}"; do
        # A container names its image by a tag, which may since have moved to a newer image.
        [[ -n ${tagged[$digest]-} || -z ${repository_in_use[${pulled_from[$digest]}]-} ]] || continue
        [[ -n ${kept[$digest]-} ]] || unused+=${names[$digest]}
    done
}

may_be_air_gapped() {
    does_not_apply "the node may be air-gapped: $1. If it can pull images, set air_gapped = false for this runbook"
}

# $1 holds the runbook's setting `air_gapped`, if it has one.
require_registry() {
    local file routes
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
    require_registry "$@"
    require_filling_disk "$data/agent/containerd"
    find_unused
    [[ -n $unused ]] || does_not_apply "no unused image came from a registry"
}

run() {
    local names
    read -ra names <<<"$unused"
    ctr images remove --sync "${names[@]}"
}
