# shellcheck shell=bash
# Installs the accounts and /etc files of the generation in $system, at a boot or a switch.
set -euo pipefail
cd "${system:?}"
state=/var/lib/nixos

# As on NixOS, an account that is no longer declared is deleted, and gets its old number if it returns.
id_of() {
    local found
    grep -qxF "$1" $state/ids || echo "$1" >>$state/ids
    found=$(grep -nxF "$1" $state/ids)
    echo $((500 + ${found%:*}))
}

cp $state/group /etc/group.new
while read -r name && [[ -n $name ]]; do
    echo "$name:x:$(id_of "$name"):"
done <groups >>/etc/group.new
mv /etc/group.new /etc/group

cp $state/passwd /etc/passwd.new
while read -r name group home shell && [[ -n $name ]]; do
    uid=$(id_of "$name")
    IFS=: read -r _ _ gid _ < <(getent group "$group")
    echo "$name:*:$uid:$gid::$home:/run/current-system/sw/bin/$shell"
    [[ $home == /var/empty ]] || install -d -m 700 -o "$uid" -g "$gid" "$home"
done <users >>/etc/passwd.new
mv /etc/passwd.new /etc/passwd

ln -sfn "$system/etc" /etc/static
for name in systemd/system tmpfiles.d/00-nixos.conf; do
    ln -sfn "/etc/static/$name" "/etc/$name"
done
while read -r name mode source && [[ -n $name ]]; do
    install -D -m "$mode" "$source" "/etc/$name.tmp"
    mv "/etc/$name.tmp" "/etc/$name"
done <etc-files

ln -sfn "$system" /run/current-system
