# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Goes back to the configuration with which the last healthy run of k3s started, if k3s refuses a harmless edit.
#
# Each changed file is replaced with its copy. NixOS's units are read-only, so there a drop-in overrides the unit.
# Times are microseconds of Unix time.

# shellcheck source=/dev/null
source "$entries/override.sh"
# shellcheck source=/dev/null
source "$entries/config-files.sh"
# shellcheck source=/dev/null
source "$entries/config-keys.sh"

second=1000000
# The checksums of the edits that were rolled back.
reverted=$state/config-reverted
# One line for each file that the last step replaced: INODE MTIME EXISTED PATH.
undo_list=$state/config-undo

now() { echo "${EPOCHREALTIME/./}"; }
log_since() { journalctl --quiet --no-pager --since "@${1:0:-6}.${1: -6}" "${@:2}"; }

# Whether the unit's latest run began with the changed files as they are now. Sets `started`.
has_started_with_changes() {
    started=$(start_time) || return 1
    if $is_unit_changed && [[ $(property NeedDaemonReload) == yes ]]; then return 1; fi
    ((started > $(written_at "${changed[@]}")))
}

# $kept/run names the latest run that started with the kept files. It is touched whenever that run is seen healthy.
remember() {
    local run
    forget_ended_replacements
    run=$(property InvocationID)
    [[ $(property ActiveState) == active ]] || return 0

    if { [[ $(content "$kept/run") != "$run" ]] || ! covers_components; } && ! has_override roll-back-config; then
        require_room 0
        select_current_files
        copy_files

        # Compare after copying, so that an edit during the copy is noticed.
        # A removal in agent/etc cannot be dated, because k3s writes to those directories at each start.
        [[ ! -d $copies ]] || set_files < <(find "$copies" "$kept.new/files" -type f ! -path "$copies$data/agent/etc/*" -printf '/%P\n')
        find_changes
        if ! has_started_with_changes || [[ $(property InvocationID) != "$run" ]]; then
            rm -r "$kept.new"
            return
        fi

        rm -rf "$kept"
        mv -T "$kept.new" "$kept"
        keep_store_paths
    fi
    if [[ $(content "$kept/run") == "$run" ]]; then touch "$kept/run"; else write "$kept/run" <<<"$run"; fi
}

# The agents judge whether k3s fails. This makes sure that they have judged it with the new configuration.
require_tried_edit() {
    [[ -f $kept/run ]] || does_not_apply "no healthy configuration has been kept"
    ! has_override roll-back-config || does_not_apply "the unit is already rolled back"

    select_kept_files
    find_changes
    ((${#changed[@]})) || does_not_apply "the configuration is the last healthy one"
    written=$(written_at "${changed[@]}")

    if [[ $(property InvocationID) == "$(<"$kept/run")" ]] || ! has_started_with_changes; then
        does_not_apply "k3s has not been started with the new configuration"
    fi

    # On NixOS, a new release of k3s changes the unit too.
    edit=$(describe_edit)
    if [[ -z $edit ]] && $is_unit_changed; then does_not_apply "no setting has changed"; fi
}

# `remember` runs once a minute while k3s is healthy. systemd's next message about the unit is that it stops or has exited.
require_edit_while_healthy() {
    local seen ended edited
    seen=$(written_at "$kept/run")
    edited=$(edited_at "${changed[@]}")
    ((edited > seen)) || return 0

    ended=$(log_since "$seen" --output short-unix _PID=1 "UNIT=$unit" | sed -En '1{s/^([0-9]+)\.([0-9]+) .*/\1\2/p;q}') || true
    ((edited < ${ended:-0} && edited < seen + 75 * second)) ||
        does_not_apply "k3s was not known to be healthy when the edit was made"
}

require_no_recent_edit() {
    local file existing=() age
    for file in "${files[@]}"; do
        [[ ! -e $file ]] || existing+=("$file")
    done

    age=$((($(now) - $(edited_at "${changed[@]}" "${existing[@]}")) / second))
    ((age >= $1)) || applies_in $(($1 - age)) "the last edit was only $age s ago, and must be $1 s old"
}

# Sets `log` to the latest refusals of k3s, and its reports of unknown keys. The current run may be too young to have any.
read_refusals() {
    local since=$((started - 30 * second))
    local logrus='fatal |error msg="Shutdown request|warning msg="Unknown flag |info msg="Waiting to retrieve agent conf'
    local klog='command failed"|Failed to (parse|validate) kubelet |Failed to start ContainerManager"|Failed to run kubelet"'
    ((since > written)) || since=$written

    log=$(log_since "$since" --output cat --reverse --lines 5000 "_SYSTEMD_UNIT=$unit" |
        sed -En "/^(time=\"[^\"]*\" level=($logrus)|Error: |Incorrect Usage|E[0-9]{4} [^]]*\] \"($klog))/p")
}

require_error_about_edit() {
    local error key file
    # The log is newest first. A component's error can be followed by k3s's own.
    error=$(sed '/ level=warning /d' <<<"$log" | sed -n 1,2p)

    while read -r _ key _; do
        if [[ -n $key ]] && names_key "$error" "$key"; then return; fi
    done <<<"$edit"
    for file in "${changed[@]}"; do
        if names_file "$error" "$file"; then return; fi
    done
    does_not_apply "k3s has logged no error that names a changed file or flag"
}

require_harmless_edit() {
    local side key file
    while read -r side key _; do
        # The rollback brings a removed key back, so being unknown excuses only an added one.
        if ! is_harmless_key "$key" && ! { [[ $side == '>' ]] && is_unknown_key "$key" "$log"; }; then
            does_not_apply "the edit changes a setting that needs approval"
        fi
    done <<<"$edit"

    for file in "${changed[@]}"; do
        if [[ -L $file ]] && ! is_from_nix "$file"; then does_not_apply "$file is a link, which needs approval"; fi
    done
}

check() {
    local option=${1:-unedited_for=600}
    require_tried_edit
    [[ $(content "$reverted") != *"$(sha256sum <<<"$edit")"* ]] || does_not_apply "this edit was rolled back before"
    require_edit_while_healthy

    read_refusals
    require_error_about_edit
    require_harmless_edit
    require_no_recent_edit "${option#*=}"
}

run() {
    local file
    write "$undo_list" </dev/null
    [[ $(written_at "${changed[@]}") == "$written" ]] || does_not_apply "the configuration was edited during the rollback"
    { content "$reverted" && sha256sum <<<"$edit"; } | write "$reverted"

    for file in "${changed[@]}"; do
        if ! is_unit_file "$file" || ! is_from_nix "$unit_file"; then restore_file "$file"; fi
    done

    $is_unit_changed || return 0
    if is_from_nix "$unit_file"; then start_kept_command; else systemctl daemon-reload; fi
}

record_name() { echo "roll-back-config-$(sha256sum <<<"$1" | cut -c1-16)"; }

restore_file() {
    local new=$1.zeta-bft-new aside=$1.zeta-bft-aside existed=true mode
    exists "$1" || existed=false
    mode=$((8#$(safe_mode "$copies$1") & 8#$(safe_mode "$1")))

    mkdir -p "${1%/*}"
    settings_in "$copies" "$1" | write "$new"
    chmod "$(printf %o "$mode")" "$new"
    { cat "$undo_list" && echo "$(identity "$new") $existed $1"; } | write "$undo_list"
    announce_replacement "$(record_name "$1")" "$1"

    if [[ -e $1 ]] && (($(written_at "$1") > written)); then
        rm "$new"
        does_not_apply "$1 was edited during the rollback"
    fi

    # A hard link keeps the rejected file without a moment in which k3s could start with none.
    if $existed; then ln -PT --backup=numbered "$1" "$aside"; else install -T -m 600 --backup=numbered /dev/null "$aside"; fi
    mv -T "$new" "$1"
    sync "${1%/*}"
    echo "restored $1; the rejected version is $aside"
}

# directive ROOT NAME
directive() { unit_lines "$1" | sed -n "/^$2=/p"; }

# The drop-in holds only lines from the Nix store, which every user can read already.
start_kept_command() {
    local installed command name lines program='^ExecStart=(/nix/store/[^ ]*/bin/k3s) '
    installed=$(unit_files)
    command=$(directive "$copies" ExecStart | tail -1)

    # Going back to another k3s needs the checks of roll-back-k3s.
    [[ $command =~ $program && $(directive '' ExecStart | tail -1) =~ $program ]] || die "$unit does not start k3s directly"
    lines=('[Service]' 'ExecStart=' "ExecStart=${BASH_REMATCH[1]} ${command#* }")

    for name in Environment EnvironmentFile; do
        [[ $(directive "$copies" $name) == "$(directive '' $name)" ]] || lines+=("$name=" "$(directive "$copies" $name)")
    done
    printf '%s\n' "${lines[@]}" | override_unit roll-back-config "$installed"
    echo "$unit now starts with its last healthy flags and environment"
}

undo() {
    local inode time existed file
    remove_override roll-back-config

    while read -r inode time existed file; do
        rm -f "$file.zeta-bft-new" "$replacements/$(record_name "$file")"
        is_replacement "$file" "$inode $time" || continue

        if $existed; then mv -T "$file.zeta-bft-aside" "$file"; else rm "$file" "$file.zeta-bft-aside"; fi
        sync "${file%/*}"
        ! is_unit_file "$file" || systemctl daemon-reload
    done < <(content "$undo_list")
}
