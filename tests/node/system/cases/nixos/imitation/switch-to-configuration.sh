# shellcheck shell=bash
# Switches to the generation in $system, by the rules in the NixOS manual's section "Unit handling".
set -euo pipefail
shopt -s nullglob
old=/etc/systemd/system
new=${system:?}/etc/systemd/system

stop=()
start=(multi-user.target)
restart=()
while read -r unit _; do
    file=${unit/@*./@.}
    [[ -e $old/$file ]] || continue

    # A masked unit counts as removed.
    if [[ ! -f $new/$file ]]; then
        stop+=("$unit")
    elif [[ $unit == *.target ]]; then
        start+=("$unit")
    elif [[ $unit != *.socket && $unit != *.slice && $(<"$new/$file") != *X-RestartIfChanged=false* ]]; then
        text=$(cat "$new/$file" "$new/$file.d"/*.conf)
        [[ $text != "$(cat "$old/$file" "$old/$file.d"/*.conf)" ]] || continue

        if [[ $text == *X-StopIfChanged=false* ]]; then
            restart+=("$unit")
        else
            stop+=("$unit")
            start+=("$unit")
        fi
    fi
done < <(systemctl list-units --plain --no-legend --full --state=active,activating)

((${#stop[@]} == 0)) || systemctl stop -- "${stop[@]}"
"$system/activate"
systemctl reset-failed
systemctl daemon-reload
systemctl reload dbus.service
systemd-tmpfiles --create /etc/tmpfiles.d/00-nixos.conf

# As on NixOS, a unit that fails does not end the switch, but makes it exit with 4.
status=0
((${#restart[@]} == 0)) || systemctl restart -- "${restart[@]}" || status=4
systemctl start -- "${start[@]}" || status=4
exit $status
