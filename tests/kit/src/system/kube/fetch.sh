#!/bin/sh
# Fetches kube-apiserver, the kubelet, kube-proxy and kubectl from conda-forge into FOLDER/usr. etcd, containerd, runc, the CNI plugins,
# iptables, busybox, nginx and openssl come from Debian 12. The host is not changed.
#
#   fetch.sh FOLDER DEBIAN_MIRROR
set -eu
umask 022
place=$1
work=$place/work

mkdir -p "$work/lists/partial" "$work/cache/archives/partial"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $2 bookworm main" >"$work/sources"
cat >"$work/apt.conf" <<.
Dir::Etc::SourceList "$work/sources";
Dir::Etc::SourceParts "/dev/null";
Dir::State::Lists "$work/lists";
Dir::State::Status "/dev/null";
Dir::Cache "$work/cache";
APT::Sandbox::User "root";
Acquire::Languages "none";
APT::Update::Error-Mode "any";
.
export APT_CONFIG="$work/apt.conf"
cd "$work"
apt-get -q update
apt-get -q download etcd-server containerd runc containernetworking-plugins busybox-static nginx openssl
dpkg-deb --fsys-tarfile etcd-server_*.deb | tar -x -C "$place" ./usr/bin/etcd
dpkg-deb --fsys-tarfile containerd_*.deb | tar -x -C "$place" ./usr/bin/containerd ./usr/bin/containerd-shim-runc-v2 ./usr/bin/ctr
dpkg-deb --fsys-tarfile runc_*.deb | tar -x -C "$place" ./usr/sbin/runc
dpkg-deb --fsys-tarfile containernetworking-plugins_*.deb | tar -x -C "$place" ./usr/lib/cni/bridge ./usr/lib/cni/host-local ./usr/lib/cni/loopback
dpkg-deb --extract busybox-static_*.deb busybox
install -D busybox/bin/busybox "$place/usr/local/share/busybox"
dpkg-deb --fsys-tarfile nginx_*.deb | tar -x -C "$place" ./usr/sbin/nginx
dpkg-deb --fsys-tarfile openssl_*.deb | tar -x -C "$place" ./usr/bin/openssl

apt-get -q download iptables libip4tc2 libip6tc2 libnftnl11 libnetfilter-conntrack3 libnfnetlink0
for package in iptables_*.deb lib*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x -C "$place" ./usr/lib
done
dpkg-deb --fsys-tarfile iptables_*.deb | tar -x -C "$place" ./usr/sbin/xtables-nft-multi
for name in iptables iptables-save iptables-restore; do
    ln -s xtables-nft-multi "$place/usr/sbin/$name"
done

micromamba create --quiet --yes --no-deps --prefix "$work/conda" --channel conda-forge \
    kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3
install -D -t "$place/usr/local/bin" "$work/conda/bin/kube-apiserver" "$work/conda/bin/kubelet" "$work/conda/bin/kube-proxy" \
    "$work/conda/bin/kubectl"
rm -r "$work"
