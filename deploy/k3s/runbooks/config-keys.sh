# shellcheck shell=bash disable=SC2154 # roll-back-config.sh sets the shared variables.
# Functions for roll-back-config.sh: finds the keys that an edit has changed, and judges them.
#
# The files may no longer parse, so they are read line by line. Each line or flag becomes `KEY TEXT`. KEY is a flag of k3s,
# `kubelet-arg/FLAG` for a component's flag, or begins with a colon for anything else. Both can hold secrets: never print them.

# An earlier value of these keys cannot lose data, split the cluster or let anyone in.
harmless_keys='debug|v|vmodule|alsologtostderr|node-label|node-taint|etcd-snapshot-(schedule-cron|compress)|:mirrors'
harmless_keys+='|kube[a-z-]+-arg(/v)?|kubelet-arg/(max-pods|(kube|system)-reserved|(eviction|image-gc|container-log)-[a-z-]+)'

# The first words of the flags in k3s's pkg/cli/cmds. k3s cannot report an unknown key in a file that it cannot parse.
flag_families='advertise|agent|airgap|apiserver|bind|cluster|config|container|data|datastore|default|disable|docker|egress'
flag_families+='|embedded|enable|etcd|flannel|helm|https|image|kine|kube|kubelet|lb|log|multi|no|node|nonroot|pause|prefer'
flag_families+='|private|protect|resolv|rootless|secrets|selinux|server|service|servicelb|snapshotter|supervisor|system|tls'
flag_families+='|token|vpn|with|write|[a-z]'
sensitive_words='audit|auth|cert|cidr|encrypt|passw|secret|tls|token'

yaml_lines() { settings_in "$@" | tr '\r\0' '\n?' | sed -E -e '1s/^\xef\xbb\xbf//' -e '/^\s*(#|$)/d' -e '/^---\s*$/d' -e "\$a\\"; }

# print_key KEY VALUE TEXT
print_key() {
    local word words
    echo "$1 $3"
    [[ $1 == *-arg ]] || return 0

    read -ra words <<<"${2//[][\"\']/ }"
    for word in "${words[@]}"; do
        [[ ! $word =~ ^[-,]*([[:alnum:]][[:alnum:]_-]*) ]] || echo "$1/${BASH_REMATCH[1]} $word"
        # In a list without quotes or spaces, only a comma precedes the next flag.
        while [[ $2 == *[* && $word =~ ,-*([a-z]+-[a-z-]+)(=.*) ]]; do
            echo "$1/${BASH_REMATCH[1]} $word"
            word=${BASH_REMATCH[2]}
        done
    done
}

# A key counts at any indentation, because wrong indentation may be the mistake.
config_keys() {
    local line value key=:other name="[\"']?([[:alnum:]][[:alnum:]_-]*)\\+?[\"']?"
    while IFS= read -r line; do
        value=$line
        if [[ $line =~ ^[[:space:]]*$name\ *:(.*) || $line =~ ^-*$name(.*) ]]; then
            key=${BASH_REMATCH[1]}
            value=${BASH_REMATCH[2]}
        elif [[ $line != []$' \t'-]* ]]; then
            key=:other
        fi
        print_key "$key" "${value%% #*}" "$line"
    done
}

# A field of a kubelet's drop-in counts as its flag: maxPods as max-pods. A resource or a signal belongs to the field above it.
kubelet_keys() {
    local line key=:other resource='(cpu|memory|pid|ephemeral-storage|[a-z]+fs)(\.[[:alpha:]]+)?'
    while IFS= read -r line; do
        if [[ $line =~ ^(apiVersion|kind): ]]; then
            key=kubelet-arg
        elif [[ $line =~ ^[[:space:]]*[\"\']?${resource}[\"\']?: ]]; then
            :
        elif [[ $line =~ ^[[:space:]]*([[:alnum:]]+) ]]; then
            key=kubelet-arg/$(sed -E 's/GC/Gc/; s/[A-Z]+/-\L&/g' <<<"${BASH_REMATCH[1]}")
        else
            key=:other
        fi
        echo "$key $line"
    done
}

registry_keys() {
    local line key=:other
    while IFS= read -r line; do
        [[ $line == [[:space:]]* ]] || key=:mirrors
        [[ ! $line =~ configs|@|(auths?|username|password|token|tls|_file|_verify)[\"\']?\ *(:|$) ]] || key=:credentials
        echo "$key $line"
    done
}

flag_keys() {
    local word words key=:command last=''
    read -ra words <<<"${1//[\"\']/}"
    for word in "${words[@]}"; do
        # The value of a flag such as --kubelet-arg may look like a flag itself.
        if [[ $last != -*-arg && $word =~ ^--?([[:alnum:]][[:alnum:]_-]*)=?(.*) ]]; then
            key=${BASH_REMATCH[1]}
            print_key "$key" "${BASH_REMATCH[2]}" "$word"
        elif [[ $word == *\$* ]]; then
            echo ":variable $word"
        # On NixOS, the rollback keeps the new program.
        elif [[ $key != :command || $word != /nix/store/*/bin/k3s ]]; then
            print_key "$key" "$word" "$word"
        fi
        last=$word
    done
}

# For a unit or an environment file.
assignment_keys() {
    local line command=''
    while read -r line || [[ -n $line ]]; do
        if [[ $line == ExecStart=* ]]; then
            command=${line#*=}
        elif [[ $line =~ ^(Environment=\"?)?[A-Z0-9_]*(ARGS|OPTS|OPTIONS|FLAGS)=([\"\']*(-.*)?)$ ]]; then
            flag_keys "${BASH_REMATCH[3]}"
        # NixOS changes these variables with every update.
        elif [[ ! $line =~ ^(\[|$|Environment=\"(PATH|LOCALE_ARCHIVE|TZDIR)=/nix/store/) ]]; then
            echo ":other $line"
        fi
    done
    flag_keys "$command"
}

is_config_file() { [[ $1 == "$config" || $1 == "$config".d/* ]]; }

# all_keys ROOT
all_keys() {
    local file
    for file in "${changed[@]}"; do
        echo ":file $file"
        if is_config_file "$file"; then
            yaml_lines "$1" "$file" | config_keys
        elif [[ $file == "$registries" ]]; then
            yaml_lines "$1" "$file" | registry_keys
        elif is_kubelet_file "$file"; then
            yaml_lines "$1" "$file" | kubelet_keys
        elif [[ $file == *.toml ]]; then
            content "$1$file" | sed -e 's/^/:containerd /' -e "\$a\\"
        elif ! is_unit_file "$file"; then
            content "$1$file" | logical_lines | assignment_keys
        fi
    done
    unit_lines "$1" | assignment_keys
}

# Prints `< KEY TEXT` for what the edit removed, and `> KEY TEXT` for what it added.
describe_edit() {
    local before after
    before=$(all_keys "$copies")
    after=$(all_keys '')
    { diff <(echo "$before") <(echo "$after") || (($? == 1)); } | sed -n '/^[<>] /p'
}

# is_unknown_key KEY LOG
is_unknown_key() {
    local report="(flag provided but not defined: -|Unknown flag --)"
    [[ $1 != :* ]] || return 1
    [[ $1 != */* ]] || report='unknown flag: --'

    [[ $2 =~ $report"${1#*/}"([^[:alnum:]_-]|$) || ! ${1,,} =~ /|^($flag_families)([-_]|$)|$sensitive_words ]]
}

is_harmless_key() { [[ $1 =~ ^($harmless_keys)$ ]]; }

# names_key ERROR KEY. k3s passes node-label to the kubelet as --node-labels.
names_key() {
    local name=${2#*/} error=${1,,}
    [[ ! $1 =~ ([\ \"\(]--?|invalid\ |for\ flag\ )"$name"s?([^[:alnum:]_-]|$) ]] || return 0

    # The kubelet spells a setting as a field (containerLogMaxFiles) or in words (node labels), or names only its subject.
    case $2 in
    node-taint) [[ $error == *taint* ]] ;;
    kubelet-arg/eviction-*) [[ $error =~ eviction|failed\ to\ run\ kubelet:\ quantities ]] ;;
    kubelet-arg/*-reserved) [[ $error =~ reserv|allocatable ]] ;;
    kubelet-arg/container-log-*) [[ $error =~ container\ ?log ]] ;;
    kubelet-arg/image-gc-*) [[ $error =~ image\ ?gc ]] ;;
    kubelet-arg/*-* | node-label) [[ ${error// /} == *"${name//-/}"* ]] ;;
    *) return 1 ;;
    esac
}

# names_file ERROR FILE. k3s passes a YAML error on without the path. It parses config.yaml before anything else, and
# registries.yaml in the loop that fetches the agent's configuration; older releases exit for that too.
names_file() {
    [[ $1 == *"${2#"$data"/}"* ]] ||
        [[ $2 == "$registries" && $1 =~ (msg=\"|not\ ready:\ )yaml:\  ]] ||
        { is_config_file "$2" && [[ $1 == *'msg="yaml: '* ]]; }
}
