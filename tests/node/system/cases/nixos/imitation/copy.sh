#!/bin/sh
# Copies what install.sh needs from the host to a test node.
#
#   copy.sh NODE_ROOT ZETA_BFT_BINARY
set -eu
umask 022
mkdir -p "$1/etc/nixos/zeta-bft" "$1/root/binaries"
strip -o "$1/root/binaries/zeta-bft" "$2"
strip -o "$1/root/binaries/zeta-bft-root" "$2-root"

cd "$(dirname "$0")/../../../../../.."
cp -r --parents .cargo Cargo.toml ./*.md docs deploy tests/fixtures/evidence tests/services/nixos tests/node/system \
    tests/kit/src/system/kube crates/protocol/policy/src/never.rs crates/subjects/k3s/src/settings/discovery/allowed-keys.txt \
    "$1/etc/nixos/zeta-bft"
