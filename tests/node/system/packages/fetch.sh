#!/bin/sh
# Downloads Debian's packages into DIRECTORY, with those that they need and BASE_IMAGE lacks. The host is not changed.
#
#   fetch.sh DIRECTORY BASE_IMAGE PACKAGE...
set -eu
umask 022
directory=$1
base=$2
shift 2
work=$directory/work
release=$(sed -n 's/^VERSION_CODENAME=//p' "$base/usr/lib/os-release")

mkdir -p "$work/lists/partial" "$work/cache/archives/partial"
keyring=$base/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring] ${ZETA_BFT_MIRROR:-http://deb.debian.org/debian} $release main" >"$work/sources"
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
apt-get -qy install --download-only --no-install-recommends "$@"
mv "$work"/cache/archives/*.deb "$directory"
rm -r "$work"
