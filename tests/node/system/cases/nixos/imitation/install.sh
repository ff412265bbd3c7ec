#!/bin/bash
# Turns a booted Debian 13 test node into an imitation of NixOS, from its next boot on. Run it only on a test node.
#
# Each program moves into a real Nix store, under the name of its package in nixpkgs. Outside the store remain /usr/bin/env,
# /bin/sh, and /usr/lib with the libraries and systemd's daemons. It expects the repository's files in /etc/nixos/zeta-bft,
# and zeta-bft's two binaries in /root/binaries.
set -euo pipefail
[[ $(systemd-detect-virt) == systemd-nspawn && -d /root/binaries ]] || { echo "this is not a test node" >&2; exit 1; }
cd /etc/nixos/zeta-bft/tests/node/system/cases/nixos

groupadd --system nixbld
mkdir -p /etc/nix /var/lib/nixos /root/packages
printf '%s\n' 'sandbox = false' 'filter-syscalls = false' 'substituters =' 'build-users-group =' 'fsync-metadata = false' \
    >/etc/nix/nix.conf
cp /etc/passwd /etc/group /var/lib/nixos
touch /etc/NIXOS /var/lib/nixos/ids
ldconfig

# add NAME PROGRAM...
declare -A store
add() {
    local directory=/root/packages/$1
    mkdir -p "$directory/bin"
    cp --dereference --update=none "${@:2}" "$directory/bin"

    store[$1]=$(nix-store --add "$directory")
    ln -s "${store[$1]}" /nix/var/nix/gcroots/
    rm -r "$directory"
}

# add_debian NAME DEBIAN_PACKAGE...
add_debian() {
    local programs
    mapfile -t programs < <(dpkg-query --listfiles "${@:2}" | grep -E '^/usr/s?bin/')
    add "$1" "${programs[@]}"
}

ln -sf bash /usr/bin/sh
add bash /usr/bin/{bash,sh}
add gawk /usr/bin/awk
add kubernetes /usr/local/bin/{kube-apiserver,kubectl}
add containerd /usr/bin/{containerd,containerd-shim-runc-v2,ctr}
add nix /usr/bin/nix-{build,daemon,env,store}
add zeta-bft /root/binaries/*
for name in etcd getent jq openssl; do add "$name" "/usr/bin/$name"; done
for name in coreutils curl diffutils findutils iproute2 procps systemd; do add_debian "$name" "$name"; done
for name in grep sed tar; do add_debian "gnu$name" "$name"; done
add_debian util-linux util-linux mount bsdutils
add_debian dbus dbus-daemon dbus-bin

{
    echo '{'
    for name in "${!store[@]}"; do echo "  $name = \"${store[$name]}\";"; done
    echo '}'
} >/etc/nixos/prebuilt.nix

echo '{ }' >/etc/nixos/configuration.nix
nix-env --profile /nix/var/nix/profiles/system --set "$(nix-build --no-out-link imitation/toplevel.nix)"
chgrp nixbld /nix/store
chmod 1775 /nix/store

# Debian's own units get their programs from the store too. Those that need /usr/bin/mount or a terminal are dropped.
cd /usr/lib/systemd
find system -type f -exec sed -Ei 's,^(Exec\w+=[-+!]*)(/usr/s?bin/|/s?bin/)?([a-z]),\1/run/current-system/sw/bin/\3,' {} +
rm -f system/{*.mount,*getty*.service,ldconfig.service,modprobe@.service,systemd-sysusers.service} system-generators/*
rm -r /etc/systemd/system

# systemd-nspawn starts this path.
mv systemd systemd-itself
ln -s /nix/var/nix/profiles/system/init systemd

PATH=${store[coreutils]}/bin
# shellcheck disable=SC2114 # The guard at the top allows only a test node.
rm -r /bin /sbin /usr/{bin,sbin} /usr/local/{bin,sbin} /root/{binaries,packages}
mkdir /bin /usr/bin
ln -s "${store[coreutils]}/bin/env" /usr/bin/env
ln -s "${store[bash]}/bin/sh" /bin/sh
