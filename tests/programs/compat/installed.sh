# shellcheck shell=bash
# Shared by the scripts that record an installed release into a directory. Checks their argument, and runs `init`.

[ $# -eq 1 ] || { echo "usage: ${0##*/} NEW_DIR" >&2; exit 2; }
[ ! -e /etc/zeta-bft/node.toml ] || { echo "this node is already configured" >&2; exit 1; }
out=$(realpath "$1")
mkdir "$out" "$out/files"
zeta-bft init --node node-1

# wait_for COMMAND...
wait_for() {
    local deadline=$((SECONDS + 360))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "timed out waiting for $*" >&2; exit 1; }
        sleep 0.2
    done
}

copy_has() { install -m 644 "$1" "$2" && grep -q "$3" "$2"; }

# keep NAME FILE TEXT: waits until the file contains the text, and saves that version as files/NAME.json.
keep() { wait_for copy_has "$2" "$out/files/$1.json" "$3"; }

# archive NAME PATH...: the POSIX format keeps the nanoseconds of a file's time, by which zeta-bft recognises it.
archive() {
    tar --create --gzip --format=posix --file "$out/$1.tar.gz" --sort=name --directory / "${@:2}"
}
