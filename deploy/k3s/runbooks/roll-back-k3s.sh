# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Goes back to the last healthy k3s binary if both have the same minor version of k3s, and of embedded etcd.
#
# An ordinary binary is replaced with a copy. The Nix store is read-only, so there a drop-in starts the old store path,
# until the next reboot or the next change to the unit.

# shellcheck source=/dev/null
source "$entries/unpacked-release.sh"
# shellcheck source=/dev/null
source "$entries/override.sh"

healthy=$state/k3s
# The binary that was healthy before that one, for roll-back-k3s-previous.
previous=$state/k3s-previous
previous_days=30
# Earlier releases wrote the override here, with an ExecStartPre= that calls `expire`.
old_drop_in=/run/systemd/system/$unit.d/zz-zeta-bft-roll-back.conf

is_in_store() { [[ $1 == /nix/store/* ]]; }
checksum() { sha256sum <"$1"; }
version() { timeout 5 "$1" --version 2>/dev/null | sed -En 's/^.* version (v[0-9]+\.[0-9]+\.[0-9]+).*k3s.*/\1/p' || true; }
minor_version() { version "$1" | cut -d. -f1,2; }

# Sets `program` to the file that the unit starts. Fails unless that is k3s itself.
find_program() {
    local command
    command=$(property ExecStart) || die "cannot ask systemd about $unit"
    [[ $command =~ ^\{\ path=(/[^\ ]*/k3s[^/\ ]*)\  ]] && program=${BASH_REMATCH[1]} && [[ -f $program ]]
}

# Whether the unit was started after the program was installed. Otherwise k3s's health says nothing about the program.
# Sets `started`, in microseconds.
has_started_program() {
    local installed
    started=$(start_time) || return 1
    installed=$(stat -c %.6Z "$program" "$(readlink -f "$program")" | sort -n | tail -1)
    ((started > ${installed/./}))
}

is_remembered() { [[ -f $healthy.stamp && $(<"$healthy.stamp") == "$(stamp "$program")" ]]; }

forget_previous() { rm -f "$previous"{.stamp,.minor,.gc-root,}; }

keep_as_previous() {
    if [[ ! -f $healthy.stamp || ! -f $healthy ]] || cmp -s "$program" "$healthy"; then return; fi

    # After a return to the previous binary, the one in between is not worth keeping.
    if cmp -s "$program" "$previous"; then
        forget_previous
        return
    fi

    forget_previous
    [[ ! -L $healthy ]] || add_gc_root "$previous.gc-root" "$(readlink "$healthy")"
    ln -PT "$healthy" "$previous"
    write "$previous.minor" <"$healthy.minor"
    write "$previous.stamp" <"$healthy.stamp"
}

remember() {
    forget_ended_replacements
    [[ ! -f $previous.stamp || -n $(find "$previous.stamp" -mtime "-$previous_days") ]] || forget_previous

    find_program || die "$unit does not start a k3s binary directly"
    local before
    before=$(stamp "$program")
    if is_remembered || ! has_started_program; then return; fi

    keep_as_previous
    # If the copy fails, the older binary must not count as the last healthy one.
    rm -f "$healthy.stamp" "$healthy"
    if is_in_store "$program"; then
        add_gc_root "$healthy.gc-root" "$program"
        ln -s "$program" "$healthy"
    else
        require_room "$(stat -L -c %s "$program")"
        write "$healthy" <"$program"
    fi
    minor_version "$program" | write "$healthy.minor"
    [[ $before != "$(stamp "$program")" ]] || write "$healthy.stamp" <<<"$before"
}

require_changed_binary() {
    [[ -f $healthy.stamp && -f $healthy ]] || does_not_apply "no healthy binary has been kept"
    find_program || does_not_apply "$unit does not start a k3s binary directly"
    rejected=$(stamp "$program")
    if is_remembered || cmp -s "$program" "$healthy"; then does_not_apply "$program is the last healthy binary"; fi
    if is_in_store "$program" && [[ ! -L $healthy ]]; then does_not_apply "the last healthy binary was not from Nix"; fi
}

# The agents judge whether k3s fails. This makes sure that they have judged the new program, and not the one before it.
require_tried_binary() {
    local record=$state/$entry.started seen='' restarts_then=0 restarts start_time=10
    has_started_program || does_not_apply "the new $program has not been started"
    restarts=$(property NRestarts)

    [[ ! -s $record ]] || read -r restarts_then seen <"$record"
    if [[ $seen != "$rejected" ]] || ((restarts < restarts_then)); then
        # If the unit names another file now, that file's age does not show whether it has run.
        if [[ $(<"$healthy.stamp") != "$program "* && $(property ExecStart) == *' pid=0 '* ]]; then
            does_not_apply "the new $program has not been started"
        fi
        restarts_then=$restarts
        echo "$restarts $rejected" >"$record"
    fi

    if ((restarts > restarts_then)) || [[ $(property MainPID) == 0 ]]; then return; fi
    [[ $(property ActiveState) == active ]] || start_time=120
    ((EPOCHSECONDS - started / 1000000 >= start_time)) || does_not_apply "the new $program is still starting"
}

# Prints why the rollback needs approval, or nothing if it does not.
rollback_risk() {
    local new risk
    new=$(version "$program")
    if [[ -z $new ]]; then
        echo "$program does not run, so its version is unknown"
        return
    fi

    risk=$(datastore_risk "$new")
    [[ -z $risk ]] || echo "the datastore may not survive this rollback: $risk"
}

# Prints why the datastore may not survive a rollback from version $1, or nothing if it will.
datastore_risk() {
    local new=$1 old_etcd new_etcd
    if [[ ! -s $healthy.minor || $(<"$healthy.minor") != "${new%.*}" ]]; then
        echo "the minor version differs or is unknown"
        return
    fi

    # k3s uses embedded etcd if this directory exists (IsInitialized in its pkg/etcd).
    [[ -d $data/server/db/etcd/member/wal ]] || return 0
    old_etcd=$(etcd_version_of "$healthy")
    new_etcd=$(etcd_version_of "$program")
    if [[ -n $old_etcd && -n $new_etcd ]]; then
        [[ $old_etcd == "$new_etcd" ]] || echo "it would take etcd from $new_etcd to $old_etcd"
    # Kubernetes 1.34 moved to etcd 3.6. By k3s's release notes, v1.34.9 and v1.35.6 still have it.
    elif [[ $new != v1.34.[0-9] && $new != v1.35.[0-6] ]]; then
        echo "the version of etcd is unknown"
    fi
}

check() {
    local risk
    require_changed_binary
    require_tried_binary
    risk=$(rollback_risk)
    [[ -z $risk ]] || does_not_apply "$risk; see roll-back-k3s-minor"
}

run() {
    local release
    release=$(release_of "$healthy")
    if is_in_store "$program"; then start_healthy_store_path; else replace_program; fi
    select_release "$release"
    echo "$unit now starts the last healthy binary"
}

replace_program() {
    install -T -m 755 "$healthy" "$program.zeta-bft-new"
    identity "$program.zeta-bft-new" | write "$state/k3s.identity"
    checksum "$program.zeta-bft-new" | write "$state/k3s.installed"
    announce_replacement roll-back "$program"
    sync "$program.zeta-bft-new"
    if [[ $(stamp "$program") != "$rejected" ]]; then
        rm "$program.zeta-bft-new" "$begun"
        does_not_apply "$program was replaced during the rollback"
    fi

    # A hard link keeps the rejected binary without a moment in which the unit has no program.
    ln -PfT "$program" "$program.zeta-bft-aside"
    mv -T "$program.zeta-bft-new" "$program"
    sync "${program%/*}"
}

# The text of the unit and its drop-ins, in the order in which systemd reads them.
unit_text() {
    local file
    for file in $(property FragmentPath) $(property DropInPaths); do
        [[ $file == "$old_drop_in" ]] || { cat "$file"; echo; }
    done
}

start_healthy_store_path() {
    local files command
    files=$(unit_files)

    # Join continuation lines, and take the last ExecStart= as written, with its quoting.
    command=$(unit_text | sed -e '/^\s*[#;]/d' | sed -e ':a' -e '/\\$/{N;s/\\\n/ /;ba}' | grep '^ExecStart=' | tail -1)
    [[ $command == *"$program"* ]] || die "cannot find $program in ExecStart= of $unit"

    printf '%s\n' '[Service]' 'ExecStart=' "${command/"$program"/$(readlink "$healthy")}" |
        override_unit roll-back "$files"
}

end_override() {
    rm -f "$old_drop_in"
    remove_override roll-back
}

expire() { [[ -f $healthy.unit && $(unit_text | sha256sum) == "$(<"$healthy.unit")" ]] || end_override; }

# Whether the program is still the file that the step installed. The operator may have installed the same version since.
is_our_copy() {
    [[ -f $state/k3s.installed && $(checksum "$program") == "$(<"$state/k3s.installed")" ]] || return 1
    # zeta-bft 0.2 recorded only the checksum.
    [[ ! -f $state/k3s.identity || $(identity "$program") == "$(<"$state/k3s.identity")" ]]
}

undo() {
    end_override
    find_program || return 0
    if exists "$program.zeta-bft-aside" && is_our_copy; then
        mv -T "$program.zeta-bft-aside" "$program"
        sync "${program%/*}"
    fi
    select_release "$(release_of "$program")"
}
