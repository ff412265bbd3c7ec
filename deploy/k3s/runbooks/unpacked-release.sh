# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Functions for roll-back-k3s.sh. A k3s binary holds an archive named by its hash, and unpacks it to data/HASH. Only then
# does it move the links data/current and data/cni/* (extract in k3s's cmd/k3s), so a return to an older binary does not.

# Prints the directory into which a k3s binary has unpacked itself, if there is one.
release_of() {
    local binary directory hashes=() found
    binary=$(readlink -f "$1")
    # In nixpkgs, k3s is a wrapper script.
    [[ ! -f ${binary%/*}/.k3s-wrapped ]] || binary=${binary%/*}/.k3s-wrapped

    for directory in {"$default_data","$data"}/data/*; do
        [[ ! $directory =~ /([0-9a-f]{64})$ ]] || hashes+=(-e "${BASH_REMATCH[1]}")
    done
    ((${#hashes[@]})) || return 0

    found=$(grep -aoF -m1 "${hashes[@]}" -- "$binary") || return 0

    # k3s looks in the default data directory first.
    directory=$default_data/data/${found:0:64}
    [[ -d $directory ]] || directory=$data/data/${found:0:64}
    readlink -f "$directory"
}

# Prints the minor version of the etcd in a k3s binary, if it can be read. Go lists each module in the program that it
# builds, and on the next line any module that replaces it.
etcd_version_of() {
    local release program=$1 modules
    release=$(release_of "$1")
    [[ -z $release ]] || program=$release/bin/k3s

    modules=$(grep -saF -m1 -A1 $'dep\tgo.etcd.io/etcd/api/v3\t' -- "$program") || return 0
    sed -En 's|.*/etcd/api/v3\tv([0-9]+\.[0-9]+)\..*|\1|p' <<<"$modules" | tail -1
}

relink() {
    ln -sfT -- "$1" "$2.zeta-bft-new"
    mv -T -- "$2.zeta-bft-new" "$2"
}

# Points the links at an unpacked release. CNI plugins that the operator has added are left alone.
select_release() {
    local current plugin releases=${1%/*}
    [[ -d $1 && -L $releases/current ]] || return 0

    for plugin in "$releases"/cni/*; do
        if [[ -L $plugin && $(readlink -m "$plugin") == "$releases"/*/bin/cni ]]; then relink "$1/bin/cni" "$plugin"; fi
    done

    current=$(readlink -m "$releases/current")
    if [[ $current != "$1" ]]; then
        relink "$current" "$releases/previous"
        relink "$1" "$releases/current"
    fi
    sync "$releases"
}
