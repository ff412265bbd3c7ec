# shellcheck shell=bash
# Shared by the scripts that record an installed release into a directory. Checks their argument, and runs `init`
# with any `init_option`.

[ $# -eq 1 ] || { echo "usage: ${0##*/} NEW_DIR" >&2; exit 2; }
[ ! -e /etc/zeta-bft/node.toml ] || { echo "this node is already configured" >&2; exit 1; }
out=$(realpath "$1")
mkdir "$out" "$out/files"
zeta-bft init --node node-1 ${init_option:+"$init_option"}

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

# store PERSONA: the directory with the copies of its CLI and its settings.
store() { echo "/var/lib/zeta/$1/.zeta-bft-rollback/$1"; }

# cli PERSONA NAME VERSION: installs the script on standard input.
cli() {
    local file=/var/lib/zeta/$1/bin/$2
    install -d -o "zeta-$1" -g "zeta-$1" "/var/lib/zeta/$1" "${file%/*}"
    { printf '#!/bin/sh\n[ "%s" != --version ] || exec echo %s\n' "\$1" "$3" && cat; } >"$file.new"
    chmod +x "$file.new"
    chown "zeta-$1:" "$file.new"
    mv "$file.new" "$file"
}

# answer IS_ERROR [RESULT]: Claude Code's output for a tick with one call of its shell.
answer() {
    cat <<END
{"type":"assistant","session_id":"s","message":{"content":[{"type":"tool_use","id":"t","name":"Bash"}]}}
{"type":"user","message":{"content":[{"type":"tool_result","tool_use_id":"t","content":"${2:-ok}","is_error":$1}]}}
{"type":"assistant","session_id":"s","message":{"content":[{"type":"text","text":"ok"}]}}
{"type":"result","subtype":"success","session_id":"s","is_error":false,"num_turns":1,"stop_reason":"end_turn","result":"ok"}
END
}

# service NAME COMMAND [UNIT_SETTING]
service() {
    printf '[Unit]\n%s\n[Service]\nExecStart=%s\n[Install]\nWantedBy=multi-user.target\n' "${3:-}" "$2" \
        >"/etc/systemd/system/$1.service"
    systemctl enable --now "$1"
}

# Installs `serve` and `pager`. Until the file /etc/pager-up exists, every page stays undelivered.
install_programs() {
    cat >/usr/local/bin/serve <<'END'
#!/usr/bin/perl
# serve PORT: answers every HTTP request with 200.
use IO::Socket::INET;
$SIG{PIPE} = 'IGNORE';
my $listener = IO::Socket::INET->new(LocalAddr => "127.0.0.1:$ARGV[0]", Listen => 128, ReuseAddr => 1) or die $!;
while (my $client = $listener->accept) {
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\n\r\n";
}
END
    cat >/usr/local/bin/pager <<'END'
#!/bin/sh
[ -e /etc/pager-up ] || exit 1
echo "$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_STARTED_AT $1" >>/var/lib/zeta-bft-page/delivered
END
    chmod +x /usr/local/bin/{serve,pager}
}
