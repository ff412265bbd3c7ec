# shellcheck shell=bash disable=SC2154 # ../runbook sets the shared variables.
# Restores the token with which k3s was last healthy. Given another one, k3s writes it to server/token and cred/passwd before it
# finds that it cannot decrypt the datastore. It does so again unless the wrong token has left its configuration.

remember() { keep_secret "$data/server/token"; }

# A token is a password, with or without `K10HASH::server:` before it.
password_in() { sed -E 's/^K10[^:]*::[^:]*://' "$1"; }

check() {
    [[ -s $state/token ]] || does_not_apply "there is no copy of the token"
    if ! enter "$data/server" || ! is_regular token || is_blank token; then does_not_apply "the token file is missing or empty"; fi

    wrong=$(password_in token)
    right=$(password_in "$state/token")
    [[ $wrong != "$right" ]] || does_not_apply "the token has not changed"
}

with_right_password() {
    local line
    while IFS= read -r line; do
        [[ $line != "$wrong,"* ]] || line=$right${line#"$wrong"}
        printf '%s\n' "$line"
    done
}

# replace FILE: keeps the old content aside, without a moment in which k3s could find no file and invent a token.
replace() {
    local text
    text=$(cat)
    cp -T --backup=numbered -- "$1" "$1.zeta-bft-aside"
    write "$1" <<<"$text"
    echo "restored $PWD/$1"
}

run() {
    if enter "$data/server/cred" && is_regular passwd; then replace passwd <<<"$(with_right_password <passwd)"; fi
    enter "$data/server"
    replace token <"$state/token"
}

revert() { ! is_regular "$1.zeta-bft-aside" || write "$1" <"$1.zeta-bft-aside"; }

# A token that k3s or the operator has written since the step stays.
undo() {
    if ! enter "$data/server" || ! is_regular token || [[ $(password_in token) != "$(password_in "$state/token")" ]]; then return 0; fi
    ! enter "$data/server/cred" || revert passwd
    enter "$data/server"
    revert token
}
