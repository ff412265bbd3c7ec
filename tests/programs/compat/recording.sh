# shellcheck shell=bash disable=SC2154 # The caller sets binary, commit and out.
# Shared by the scripts that record a release under `up`. Creates and enters the directory of the node.

repository=$(realpath "$(dirname "$0")/../../..")
# Some files hold absolute paths. The tests replace this one with their own.
dir=/tmp/zeta-bft-recording
mkdir "$out" "$dir"
up='' etcd='' server=''
clean_up() {
    for pid in $up $etcd $server; do kill "$pid" || true; wait "$pid" || true; done
    rm -rf "$dir"
}
trap clean_up EXIT
cd "$dir" || exit
export PATH=$dir/bin:/usr/bin:/bin:$PATH

zeta() { "$binary" --dir "$dir" "$@"; }
query() { { zeta quorum --json 2>/dev/null || true; } | jq "$1"; }
holds() { [ "$(query "$1")" = true ]; }

# wait_for COMMAND...
wait_for() {
    local deadline=$((SECONDS + 300))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { cat log; echo "timed out waiting for $*"; exit 1; } >&2
        sleep 0.2
    done
}

copy_holds() { install -m 644 "$1" "$2" && jq -e "$3" "$2"; }
# keep NAME FILE CONDITION: waits until the file meets jq's condition, and saves that version as NAME.json.
keep() { wait_for copy_holds "$2" "$out/$1.json" "$3"; }

# start BINARY OPTION...
start() {
    env -i PATH="$dir/bin:/usr/bin:/bin" HOME="$dir/home" "$1" --dir "$dir" up "${@:2}" >>log 2>&1 &
    up=$!
    wait_for holds '.status == "healthy"'
}

stop() {
    kill "$up"
    wait "$up"
    up=
}

record_configurations() {
    git -C "$repository" show "$commit:deploy/node.toml" >"$out/shipped.toml"
    # The same file with its examples enabled, to cover the optional keys.
    sed -E 's/^# (\[|[a-z0-9_]+ = )/\1/' "$out/shipped.toml" | sed -E 's/ *#.*//; /^$/d' >"$out/all-options.toml"
    for file in etc/node.toml shipped.toml all-options.toml; do
        [ -e "$file" ] || cp "$out/$file" .
        policy=$(zeta check-config "$file" | grep -oE '[0-9a-f]{64}')
        echo "$policy $file"
    done >"$out/policy-digests.txt"
}
