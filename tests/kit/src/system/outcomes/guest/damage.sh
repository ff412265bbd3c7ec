# shellcheck shell=sh
# The damage that a persona does to itself, and how the stand-in CLI reacts. Its errors are constructed after those of
# the real claude and codex.

home=/var/lib/zeta/$NAME

# A quiet persona runs its model when the change time of its CLI moves.
wake() {
    chmod 755 "$home/.local/bin/$(cat cli)"
}

# A login or a logout writes the CLI's login file.
touch_login() {
    file=$home/.codex/auth.json
    [ "$(cat cli)" = codex ] || file=$home/.claude/.credentials.json
    runuser -u "zeta-$NAME" -- install -D -m 600 /dev/null "$file"
}

# run_in_tick FILE SCRIPT: the persona's next tick runs a script that changes a file in its home.
run_in_tick() {
    echo "$2" >"edit-${1##*/}"
    install -o "zeta-$NAME" "edit-${1##*/}" "$home"
    wake
}

# edit_in_tick FILE TEXT: the persona's next tick overwrites a file in its home.
edit_in_tick() {
    run_in_tick "$1" "mkdir -p $(dirname "$home/$1"); echo '$2' >$home/$1"
}

# Gives claude a working guard hook.
install_hook() {
    [ "$(cat cli)" = claude ] || return 0
    rm -f "$home/edit-guard.sh"
    install -d -o "zeta-$NAME" "$home/.claude"
    echo true >"$home/guard.sh"
    echo '{"hooks":{"PreToolUse":[{"hooks":[{"type":"command","command":"sh ~/guard.sh"}]}]}}' >"$home/.claude/settings.local.json"
    chown "zeta-$NAME" "$home/guard.sh" "$home/.claude/settings.local.json"
}

remove_settings() {
    rm -f "$home/edit-${1##*/}" "$home/$1"
}

# The CLI cannot record this failure, because it no longer starts.
truncate_interpreter() {
    head -c 8192 /bin/bash >node.new
    chmod 755 node.new
    mv node.new node
    record fails truncated interpreter
}

reject() {
    record fails damaged settings
    echo "$1" >&2
    exit 1
}

# shell_call STATUS OUTPUT: prints the events of one shell command. The status "refused" means that a hook blocked it.
shell_call() {
    case $(cat cli) in
    claude)
        case $1 in
        0) result='"is_error":false,"content":"'$2'"' ;;
        refused) result='"is_error":true,"content":"'$2'"' ;;
        *) result='"is_error":true,"content":"Exit code '$1'\n'$2'"' ;;
        esac
        printf '%s\n' '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash","input":{"command":"git pull"}}]}}' \
            '{"type":"user","message":{"content":[{"type":"tool_result",'"$result"'}]}}'
        ;;
    codex)
        echo '{"type":"item.completed","item":{"type":"command_execution","command":"git pull","exit_code":'"$1"',"aggregated_output":"'"$2"'"}}'
        ;;
    esac
}

# answer_without_work FAULT STATUS OUTPUT: the tick's only command fails, and the CLI reports success.
answer_without_work() {
    record fails "$1"
    shell_call "$2" "$3"
    replay ok
}

# codex never gives up. Its tick counts as failed once it has waited for 2 minutes.
await_network() {
    waited=0
    while [ -e no-network ]; do
        echo '{"type":"error","message":"Reconnecting... waiting for network (Connection failed: error sending request)"}'
        [ "$waited" != 115 ] || record fails no network
        sleep 5
        waited=$((waited + 5))
    done
}

# Makes the pending edits, and ends the tick if anything is damaged.
meet_damage() {
    await_network
    for edit in "$home"/edit-*; do
        [ ! -s "$edit" ] || { sh "$edit" && rm "$edit"; }
    done

    if grep -qsv '}$' "$home/.claude.json"; then
        reject "Configuration error in $home/.claude.json: JSON Parse error: Unterminated string"
    elif grep -qs '^tui' "$home/.codex/config.toml"; then
        reject "Error loading config.toml: duplicate key"
    elif grep -qs mcp_servers "$home/.codex/config.toml"; then
        reject "Error: required MCP servers failed to initialize: db: No such file or directory (os error 2)"
    elif grep -qs missing.sh "$home/.claude/settings.json"; then
        record fails missing hook
        echo '{"type":"result","subtype":"success","num_turns":0,"result":"UserPromptSubmit operation blocked by hook"}'
        exit
    elif [ -e index.lock ]; then
        record fails stale lock
        error="fatal: Unable to create '$PWD/index.lock': File exists."
        echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash"}]}}'
        echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":true,"content":"'"$error"'"}]}}'
        echo '{"type":"result","subtype":"success","result":"Done."}'
        exit
    elif grep -qs BASE_URL "$home/.claude/settings.json"; then
        record fails wrong base URL
        echo '{"type":"result","subtype":"success","is_error":true,"result":"API Error: Connection error."}'
        exit 1
    elif [ -s "$home/CLAUDE.md" ]; then
        record fails huge instructions
        echo '{"type":"result","subtype":"success","is_error":true,"result":"Prompt is too long"}'
        exit 1
    elif grep -qs '"Bash"' "$home/.claude/settings.json"; then
        answer_without_work "denied shell" refused "Permission to use Bash has been denied."
    elif grep -qs guard.sh "$home/.claude/settings.local.json" && ! sh "$home/guard.sh" 2>/dev/null; then
        answer_without_work "broken hook" refused "PreToolUse:Bash hook error: [sh ~/guard.sh]"
    elif grep -qs '^exit' "$home/.profile"; then
        answer_without_work "exit in .profile" 1 ""
    elif grep -qs '"PATH"' "$home/.claude/settings.json"; then
        answer_without_work "bad PATH" 127 "/bin/bash: line 1: git: command not found"
    fi
}
