# shellcheck shell=sh
# The damage that a persona does to itself, and how the stand-in CLI reacts. Its errors are constructed after those of
# the real claude and codex.

home=/var/lib/zeta/$NAME

# edit_in_tick FILE TEXT: the persona's next tick overwrites a file in its home.
edit_in_tick() {
    echo "mkdir -p $(dirname "$home/$1"); echo '$2' >$home/$1" >"edit-${1##*/}"
    install -o "zeta-$NAME" "edit-${1##*/}" "$home"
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

# Makes the pending edits, and ends the tick if anything is damaged.
meet_damage() {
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
    fi
}
