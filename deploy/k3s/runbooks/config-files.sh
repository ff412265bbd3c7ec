# shellcheck shell=bash disable=SC2034,SC2154 # The variables are shared with roll-back-config.sh.
# Finds k3s's configuration files, and keeps a copy of them for roll-back-config.sh.
#
# A missing file counts as one without settings. Where a function takes ROOT, '' selects the node's files and
# $copies the kept ones.

kept=$state/config
copies=$kept/files
unit_file=/etc/systemd/system/$unit
kubelet_drop_ins=$data/agent/etc/kubelet.conf.d
nixos_profile=/nix/var/nix/profiles/system

content() { [[ ! -f $1 ]] || cat -- "$1"; }
is_unit_file() { [[ $1 == "$unit_file" || $1 == "$unit_file".d/* ]]; }
is_from_nix() { [[ $(readlink -m -- "$1") == /nix/store/* ]]; }
is_kubelet_file() { [[ $1 == "$kubelet_drop_ins"/* ]]; }

# settings_in ROOT FILE. The kubelet refuses an empty drop-in.
settings_in() {
    if [[ ! -f $1$2 ]] && is_kubelet_file "$2"; then
        printf '%s\n' 'apiVersion: kubelet.config.k8s.io/v1beta1' 'kind: KubeletConfiguration'
    else
        content "$1$2"
    fi
}

# Drops comments, and joins continuation lines.
logical_lines() { tr -d '\0\r' | sed -E '/^\s*[#;]/d; s/^\s+//' | sed -e ':a' -e '/\\$/{N;s/\\\n/ /;ba}'; }

# unit_lines ROOT
unit_lines() {
    local file
    for file in "$1$unit_file" "$1$unit_file".d/*.conf; do
        content "$file"
        printf '\n\n'
    done | logical_lines
}

environment_files() { property EnvironmentFiles | sed -n 's/ (ignore_errors=.*//p'; }

# Prints the last absolute path on standard input that follows the regular expression $1.
path_after() { tr -d "\0\r\"'" | sed -En "s#(^|.* )($1)(/[^ ]+).*#\\3#p" | tail -1; }

# K3S_CONFIG_FILE wins over the flag (findConfigFileFlag in k3s's pkg/configfilearg).
find_config() {
    local file
    {
        echo --config=/etc/rancher/k3s/config.yaml
        property ExecStart | sed -E 's/.* (server|agent) / /'
        property Environment
        environment_files | while read -r file; do content "$file" | logical_lines && echo; done
    } | path_after '--config[= ]|-c[= ]|K3S_CONFIG_FILE='
}

find_registries() {
    local file
    {
        echo --private-registry=/etc/rancher/k3s/registries.yaml
        for file in "$config" "$config".d/*.[yY]{[aA],}[mM][lL]; do content "$file" | logical_lines && echo; done
        property ExecStart
    } | path_after '--private-registry[= ]|private-registry: +'
}

drop_ins() { printf '%s\n' "$config".d/*.[yY]{[aA],}[mM][lL] "$unit_file".d/*.conf; }

# k3s writes the excluded ones at each start.
component_drop_ins() {
    printf '%s\n' "$data"/agent/etc/containerd/config{,-v3}.toml.d/*.toml
    [[ ! -d $kubelet_drop_ins ]] || find -H "$kubelet_drop_ins" \
        \( -name 00-k3s-defaults.conf -o -name 10-cli-config.conf -o -name 20-cli-config-dir \) -prune \
        -o -name '*.conf' ! -type d -print
}

# An earlier release kept none of them, so against its copy they would all look added.
covers_components() { [[ -f $kept/covers-components ]]; }

# Sets `files` to the paths on standard input. A path in the Nix store cannot be edited.
set_files() { mapfile -t files < <(grep '^/' | grep -v '^/nix/store/' | sort -u); }

# These two set `config`, `registries` and `files`: to what k3s would read now, or with the kept configuration.
select_current_files() {
    config=$(find_config)
    registries=$(find_registries)
    set_files < <(
        printf '%s\n' "$config" "$registries"
        [[ ! -f $unit_file ]] || echo "$unit_file"
        environment_files
        drop_ins
        component_drop_ins
    )
}
select_kept_files() {
    config=$(<"$kept/config-path")
    registries=$(<"$kept/registries-path")
    set_files < <(
        find "$copies" -type f -printf '/%P\n'
        drop_ins
        ! covers_components || component_drop_ins
    )
}

# Sets `changed` to those of `files` that differ from their copy, and `is_unit_changed`.
find_changes() {
    local file
    changed=()
    is_unit_changed=false

    for file in "${files[@]}"; do
        if ! cmp -s <(settings_in '' "$file") <(settings_in "$copies" "$file"); then
            changed+=("$file")
            ! is_unit_file "$file" || is_unit_changed=true
        fi
    done
}

# Prints when the last of these files was written or removed, in microseconds. `cp -p` cannot backdate a change time.
written_at() {
    local file
    {
        echo 0
        for file in "$@"; do
            while [[ ! -e $file ]]; do file=$(dirname -- "$file"); done
            stat -L -c %.6Z -- "$file"
            # NixOS makes its links again at every boot.
            is_from_nix "$file" || stat -c %.6Z -- "$file"
        done
    } | tr -d . | sort -n | tail -1
}

# Like written_at, but a file from Nix may have been built long before it was deployed. nixos-rebuild sets the profile just
# before it stops k3s, unless it only tests a generation.
edited_at() {
    local file link=$nixos_profile
    [[ $link -ef /run/current-system ]] || link=/run/current-system
    {
        written_at "$@"
        for file in "$@"; do
            if [[ -L $link ]] && is_from_nix "$file"; then stat -c %.6Y "$link"; fi
        done
    } | tr -d . | sort -n | tail -1
}

# The permissions for a copy of a file. A link's target may rely on a private directory.
safe_mode() {
    if [[ -L $1 ]] && ! is_from_nix "$1"; then
        echo 600
    elif [[ -f $1 ]]; then
        stat -L -c %a -- "$1"
    else
        echo 644
    fi
}

# Copies `files` to $kept.new.
copy_files() {
    local file copy
    rm -rf "$kept.new"

    for file in "${files[@]}"; do
        copy=$kept.new/files$file
        mkdir -p "${copy%/*}"
        settings_in '' "$file" | write "$copy"
        chmod "$(safe_mode "$file")" "$copy"
    done
    write "$kept.new/config-path" <<<"$config"
    write "$kept.new/registries-path" <<<"$registries"
    write "$kept.new/covers-components" </dev/null
}

# The kept files may name others in the Nix store, which the garbage collector must leave.
keep_store_paths() {
    local file number=0
    for file in "${files[@]}"; do
        if [[ -f $file ]] && is_from_nix "$file"; then
            add_gc_root "$kept/gc-root-$((++number))" "$(readlink -f "$file")"
        fi
    done
}
