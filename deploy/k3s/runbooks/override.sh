# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Functions for entries that run k3s with something other than what the operator installed. `zeta-bft status` lists both
# kinds of override while they last (crates/status/src/problems/overrides.rs).

overrides=/run/zeta-bft-overrides/$unit
replacements=/var/lib/zeta-bft-replaced/$unit

property() { systemctl show --timestamp=us+utc --value --property "$1" -- "$unit"; }
# Unlike a stamp, this survives a rename.
identity() { stat -c '%i %.9Y' -- "$1"; }

has_override() { [[ $(property DropInPaths) == *"/zz-zeta-bft-$1.conf"* ]]; }

# Prints the unit's files as the operator wrote them.
unit_files() { /bin/sh "$entries/override-generator.sh" --print "$unit"; }

# override_unit NAME FILES: makes standard input a drop-in, until the next reboot or until `unit_files` differs from FILES.
override_unit() {
    local override=$overrides/zz-zeta-bft-$1.conf generator=${state%/*}/override-generator

    # The copy outlives an upgrade of zeta-bft. It is not in /run, which may be mounted noexec.
    install -T -m 700 "$entries/override-generator.sh" "$generator"
    install -d -m 755 /run/systemd/system-generators
    ln -sfT "$generator" /run/systemd/system-generators/zeta-bft-overrides

    mkdir -p "$overrides"
    write "$override.unit" <<<"$2"
    write "$override"

    systemctl daemon-reload
    has_override "$1" || die "systemd did not apply the override: $unit has changed, or $generator cannot run"
}

remove_override() {
    rm -f "$overrides/zz-zeta-bft-$1.conf"{,.unit}
    ! has_override "$1" || systemctl daemon-reload
}

# announce_replacement NAME FILE: records that FILE.zeta-bft-new is about to replace FILE. The record counts only while
# FILE is that very file and FILE.zeta-bft-aside exists, so nothing has to remove it.
announce_replacement() {
    install -d -m 755 "${replacements%/*}" "$replacements"
    printf '%s\n' "$2" "$(identity "$2.zeta-bft-new")" | write "$replacements/$1"
    chmod 644 "$replacements/$1"
}
