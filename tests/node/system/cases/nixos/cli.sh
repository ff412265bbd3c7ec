# shellcheck shell=bash
# A stand-in for claude, codex and agy, with constructed output. `install_clis` puts a shebang before it.
#
# A tick claims the work item that the checkout names, unless another persona has. It then records how it was run, and
# whose claim it saw.
cli=${0##*/}
[[ $1 != --version ]] || exec echo 1.2.0

while [[ -e /tmp/pause-$cli ]]; do sleep 0.2; done

if [[ -e /tmp/logged-out-$cli ]]; then
    echo 'Not logged in · Please run /login' >&2
    exit 1
fi

# record KIND TEXT: replaces the file in one step, because the scenarios read it at any time.
record() { echo "$2" >"$HOME/$cli.$$" && mv "$HOME/$cli.$$" "$HOME/$cli.$1"; }

item=$(<work-item)
mkdir -p /tmp/zeta-bus
ln -s "$cli" "/tmp/zeta-bus/$item" 2>/dev/null
record run "$(id -un):$(id -gn) $PWD $HOME $BUN_INSTALL $PATH ${*: -1}" &&
    record claim "$item $(readlink "/tmp/zeta-bus/$item")"

case $cli in
claude) echo '{"type":"result","subtype":"success","is_error":false,"result":"ok"}' ;;
codex) printf '%s\n' '{"type":"item.completed","item":{"type":"agent_message","text":"ok"}}' '{"type":"turn.completed"}' ;;
agy) echo '{"event":"result","result":{"status":"SUCCESS","response":"ok"}}' ;;
esac
