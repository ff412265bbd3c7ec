# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Functions for entries that run k3s with something other than what the operator installed. `zeta-bft status` lists both
# kinds of override while they last (crates/alerting/status/src/problems/overrides.rs).

overrides=/run/zeta-bft-overrides/$unit
replacements=/var/lib/zeta-bft-replaced/$unit

property() { systemctl show --timestamp=us+utc --value --property "$1" -- "$unit"; }
# Unlike a stamp, this survives a rename.
identity() { stat -c '%i %.9Y' -- "$1"; }

# When the unit's main process last started, in microseconds of Unix time.
start_time() {
    local time
    # systemd clears the time while ExecStartPre= runs.
    for _ in {1..20}; do
        time=$(property ExecMainStartTimestamp) || return 1
        [[ -z $time && $(property ActiveState) == activating ]] || break
        sleep 0.1
    done
    [[ -n $time ]] && date -d "$time" +%s%6N
}

# add_gc_root LINK FILE: keeps Nix from deleting the store path that holds FILE.
add_gc_root() { NIX_REMOTE=daemon nix-store --add-root "$1" --realise "$(cut -d/ -f1-4 <<<"$2")" >/dev/null; }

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
# FILE is that very file and FILE.zeta-bft-aside exists.
announce_replacement() {
    install -d -m 755 "${replacements%/*}" "$replacements"
    printf '%s\n' "$2" "$(identity "$2.zeta-bft-new")" | write "$replacements/$1"
    chmod 644 "$replacements/$1"
}

# is_replacement FILE IDENTITY
is_replacement() { [[ -f $1 && $(identity "$1") == "$2" ]] && exists "$1.zeta-bft-aside"; }

# The warden cannot tell by itself that a replacement in a private directory has ended.
forget_ended_replacements() {
    local record lines
    for record in "$replacements"/*; do
        mapfile -t lines <"$record"
        is_replacement "${lines[0]-}" "${lines[1]-}" || [[ ! -w $replacements ]] || rm -f "$record"
    done
}
