#!/bin/sh
# Unpacks Debian 13's Nix and jq into LAYER, with the libraries that BASE_IMAGE lacks. The host is not changed.
#
#   fetch.sh LAYER BASE_IMAGE
set -eu
umask 022
layer=$1
base=$2
work=$layer/work

mkdir -p "$work/lists/partial" "$work/cache/archives/partial"
keyring=$base/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] ${ZETA_BFT_MIRROR:-http://deb.debian.org/debian} trixie main" >"$work/sources"
cp "$base/var/lib/dpkg/status" "$work/status"
cat >"$work/apt.conf" <<END
Dir::Etc::SourceList "$work/sources";
Dir::Etc::SourceParts "/dev/null";
Dir::State "$work";
Dir::State::Status "$work/status";
Dir::Cache "$work/cache";
APT::Sandbox::User "root";
Acquire::Languages "none";
APT::Update::Error-Mode "any";
END

export APT_CONFIG="$work/apt.conf"
apt-get -q update
apt-get -qy install --download-only --no-install-recommends nix-bin jq
for package in "$work"/cache/archives/*.deb; do
    dpkg-deb --extract "$package" "$layer"
done
rm -r "$work"
